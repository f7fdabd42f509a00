import pytest

from raftmon.driver.run.faults.registry import make_fault
from tests.bench.diagnosis.generated.plans import PEER_PORTS, SITUATIONS, WEIGHTS, Plan, draw_plan
from tests.bench.diagnosis.generated.record import add_truth, record
from tests.bench.diagnosis.generated.score import explain_all, list_cases
from tests.bench.diagnosis.generated.truth import Kind, load_truth


@pytest.mark.slow
def test_the_seeds_cover_all_systems_situations_and_mechanisms():
    plans = [draw_plan(seed) for seed in range(400)]
    assert plans[7] == draw_plan(7)
    assert len({(plan.nodes, plan.has_tls, len(plan.faults)) for plan in plans if not plan.situation}) == 8
    assert {plan.situation for plan in plans} == {"", *SITUATIONS}
    assert {plan.system for plan in plans} == set(PEER_PORTS)

    names = {fault.partition("@")[0].partition("(")[0] for plan in plans for fault in plan.faults}
    nodes = ("n1", "n2", "n3", "n4", "n5")
    assert {make_fault(name, {}, nodes).mechanisms[0] for name in names} == set(WEIGHTS)


@pytest.mark.servers
@pytest.mark.sandbox
@pytest.mark.root
@pytest.mark.programs("tcpdump")
def test_a_run_yields_its_truth_and_a_capture_of_each_member(tmp_path):
    plan = Plan(1, 3, has_tls=False, faults=("cut(links=n2->n3)@0s..4s",), capture_s=(0, 4), duration_s=4)
    record(plan, tmp_path / "1", tmp_path)
    add_truth(tmp_path / "1")

    truth = load_truth(tmp_path / "1")
    assert [(trouble.kind, trouble.ends) for trouble in truth.troubles] == [(Kind.CUT, ("n2", "n3"))]
    assert "leader" in {status.role for status in truth.statuses}
    cases = list(list_cases(tmp_path))
    assert [case.name for case in cases] == ["1/n1", "1/n2", "1/n3"]

    (answer,) = explain_all(cases[:1])
    assert answer["members"] == ["n1", "n2", "n3"]
    # The answer need not count from the very first packet, since a capture may begin in the middle of a message.
    first_s, last_s = truth.captures["n1"]
    assert first_s - 0.01 <= (answer["zero_ns"] - truth.zero_ns) / 1e9 < last_s
