"""The generator of legal runs: what it draws, and how it resumes."""

import json

import pytest

from raftmon.adapters.capabilities import Members
from raftmon.adapters.registry import system
from tests.tools.soak_verdicts import __main__ as soak
from tests.tools.soak_verdicts.plans import (
    ETCD_RELEASES,
    FAULTS,
    MEMBER_FAULTS,
    NULL_KEYS,
    OTHER_SYSTEMS,
    RULES,
    WITH_FIXED_MEMBERS,
    Plan,
    draw_plan,
)
from tests.tools.soak_verdicts.trial import Failure, Trial

PLANS = [draw_plan(seed) for seed in range(500)]


def test_a_seed_draws_one_plan_which_comes_back_from_its_json():
    for plan in PLANS[:20]:
        assert draw_plan(plan.seed) == plan == Plan.from_json(json.loads(json.dumps(plan.to_json())))


def test_five_hundred_seeds_draw_every_server_and_effect_and_other_systems_in_a_tenth():
    assert {plan.server for plan in PLANS} == {*ETCD_RELEASES, *OTHER_SYSTEMS}
    assert 35 <= sum(plan.server in OTHER_SYSTEMS for plan in PLANS[13:]) <= 65
    drawn = {each.effect for plan in PLANS for each in (*plan.faults, *plan.rules)}
    assert drawn == {template.effect for template in (*FAULTS, *MEMBER_FAULTS, *RULES)}
    assert {rule.function for plan in PLANS for rule in plan.rules} == {"", "packet", "message"}
    assert NULL_KEYS in {plan.workload for plan in PLANS}


@pytest.mark.slow
def test_no_change_of_members_is_drawn_for_a_system_that_cannot_make_one():
    assert set(WITH_FIXED_MEMBERS) == {name for name in OTHER_SYSTEMS if not isinstance(system(name), Members)}
    plan = draw_plan(15024)
    assert (plan.server, [fault.name for fault in plan.faults]) == ("redis", ["deaf", "chain"])


def test_a_series_begins_with_the_default_run_of_each_system():
    plans = [draw_plan(seed) for seed in range(7000, 7013)]
    assert [plan.server.partition("@")[0] for plan in plans] == ["etcd", *OTHER_SYSTEMS]
    assert {plan.list_arguments()[-1] for plan in plans} == {"partial-partition@6.6s..10s,kill-leader@16s..18s"}


def test_a_second_call_runs_only_the_missing_seeds_and_groups_all_failures(tmp_path, monkeypatch, capsys):
    tried = []

    def fail_odd_seeds(_raftmon, plan, _store, **_options):
        tried.append(plan.seed)
        return Trial(plan.seed, "valid", [Failure("causes", "a wrong cause", "why")] * (plan.seed % 2), 1.0)

    monkeypatch.setattr(soak, "try_plan", fail_odd_seeds)
    monkeypatch.setattr(soak, "identify_code", lambda _checkout: "one commit")
    assert soak.main(["--store", str(tmp_path), "--seed", "2"]) == 0
    with (tmp_path / "trials.jsonl").open("a") as notes:
        notes.write('\n{"code": "one commit", "seed": 3, "verd')
    assert soak.main(["--store", str(tmp_path), "--runs", "3"]) == 1
    assert soak.main(["--store", str(tmp_path), "--runs", "3"]) == 1
    assert sorted(tried) == [1, 2, 3]

    printed = capsys.readouterr().out
    assert "causes: a wrong cause (seeds 1, 3)" in printed
    assert "repeat: python -m tests.tools.soak_verdicts --again --seed " in printed
    assert printed.endswith("2 of 3 runs had a wrong statement\n")

    monkeypatch.setattr(soak, "identify_code", lambda _checkout: "another commit")
    soak.main(["--store", str(tmp_path), "--seed", "2"])
    assert tried[3:] == [2]
