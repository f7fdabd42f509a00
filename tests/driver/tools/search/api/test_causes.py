"""What a finding needs names it, and further programs avoid it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from random import Random

import pytest

from raftmon.driver.analysis.anomalies.known_bugs import Symptoms, recognize
from raftmon.driver.testing.server_features.api_findings import Failure, FailureSignature, FindingKind
from raftmon.driver.tools.search.api.causes import Recurrence, cause_of, known_faults, rank_suspects
from raftmon.driver.tools.search.api.generator import ProgramGenerator
from raftmon.driver.tools.search.api.program import FaultStep, Program, RequestStep, program_of
from raftmon.driver.tools.search.api.scenario_file import read_stored_failure
from raftmon.driver.tools.search.api.spec_loader import declared_api
from tests.driver.tools.search.api.lossy import LossyApi, LossyCluster


def known_as(cause, known) -> str | None:
    matches = recognize(Symptoms("any", case=cause), rank_suspects(cause, known))
    return matches[0].name if matches else None


def test_a_cause_is_avoided_by_the_value_that_it_needs_or_by_its_request(tmp_path: Path) -> None:
    api = declared_api("etcd")
    lease = next(one for one in known_faults("etcd") if one.name == "etcd-12535")
    cause = cause_of(api, lease.program, lease.kind)
    grant = RequestStep("grant", {"slot": 1, "ttl_s": 60, "negative": True})
    drawn = Program((grant, RequestStep("put", {"key": "a", "size": 0, "lease": 1}), FaultStep("restart")))
    left = [cause.avoided(api, drawn, Random(seed)).steps[:-1] for seed in range(20)]
    put = drawn.steps[1]
    positive = replace(grant, arguments={**grant.arguments, "negative": False})
    without_lease = replace(put, arguments={**put.arguments, "lease": None})
    assert set(map(str, left)) == {str((put,)), str((positive, put)), str((grant, without_lease))}


def test_a_known_bug_is_known_by_what_it_needs(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))

    def cause(*requests: str, colour: str = "red"):
        steps = [{"request": name, "arguments": {"key": "a"}} for name in requests]
        program = program_of({"steps": [*steps, {"fault": "kill"}], "objects": [{"colour": colour}]})
        return cause_of(api, program, FindingKind.LOST)

    known = {"plain": cause("put"), "deleted": cause("put", "delete"), "blue": cause("put", colour="blue")}
    assert known_as(cause("put", "delete", "get"), known.items()) == "deleted"
    assert known_as(cause("put", "get", colour="blue"), known.items()) == "blue"
    assert known_as(cause("put"), [("deleted", known["deleted"])]) is None
    assert known_as(replace(known["deleted"], kind=FindingKind.BACK), known.items()) == "deleted"
    assert known_as(replace(known["deleted"], kind=FindingKind.GONE), known.items()) is None
    large = replace(known["blue"], unusual_arguments=frozenset({("put", "size")}))
    assert not large.covers(known["blue"])
    assert large.covers(replace(large, requests=frozenset({"get"})))


def test_each_object_lacks_one_thing_that_a_finding_needs(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))
    put, delete, kill = RequestStep("put", {"key": "a"}), RequestStep("delete", {"key": "a"}), FaultStep("kill")
    cause = cause_of(api, Program((put, delete, kill), ({"colour": "blue"},)), FindingKind.LOST)
    steps = [replace(step, object=index) for index in range(8) for step in (put, delete)]
    program = Program((*steps, kill), ({"colour": "blue"},) * 7 + ({"colour": "red"},))
    left = cause.avoided(api, program, Random(1))
    assert not any(
        cause.covers(cause_of(api, left.with_single_object(index, 1), FindingKind.LOST)) for index in range(8)
    )
    deleting = {step.object for step in left.steps if isinstance(step, RequestStep) and step.request == "delete"}
    blue = {index for index, shape in enumerate(left.objects) if shape["colour"] == "blue"}
    assert (7 in deleting, deleting & blue, deleting | blue) == (True, set(), set(range(8)))


def test_a_wrong_response_that_needs_a_trait_leaves_other_programs_with_the_same_requests() -> None:
    api, known = declared_api("etcd"), {one.name: one for one in reversed(list(known_faults("etcd")))}
    endless, plain = known["etcd-22445"].program, known["etcd-18089"].program
    cause = cause_of(api, endless, FindingKind.RESPONSE)
    both = replace(plain, steps=(endless.steps[0], *plain.steps))
    assert all(cause.plain.avoided(api, both, Random(seed)) == plain for seed in range(20))


def test_a_known_fault_with_a_restart_explains_a_program_that_replaces_a_member() -> None:
    api = declared_api("etcd")
    restarts, replaces = (
        cause_of(api, Program((RequestStep("delete", {"range": ["a", ""]}), FaultStep(kind)), ({},)), FindingKind.LOST)
        for kind in ("restart", "replace")
    )
    assert (restarts.covers(replaces), replaces.covers(restarts)) == (True, False)


@pytest.mark.slow
def test_a_cause_is_avoided_inside_transactions_too() -> None:
    api, random = declared_api("etcd"), Random(1)
    fault = next(one for one in known_faults("etcd") if one.name == "etcd-22209")  # a read of names alone
    cause, had = cause_of(api, fault.program, fault.kind), 0

    def has(program: Program) -> bool:
        causes = [
            cause_of(api, program.with_single_object(index, 1), fault.kind) for index in range(len(program.objects))
        ]
        return any(cause.covers(one) and cause.unusual_arguments <= one.unusual_arguments for one in causes)

    for _ in range(100):
        program = ProgramGenerator(api, random).program({})
        had += has(program)
        assert not has(cause.avoided(api, program, random))
    assert had > 30


def test_every_known_program_names_what_its_control_lacks() -> None:
    for system in ("etcd", "nats", "kafka"):
        known = list(known_faults(system))
        assert known
        for fault in known:
            program_of(fault.program.to_json(), declared_api(system).requests)
            assert fault.without or fault.program.other, fault.name  # else the control is another release


def test_another_wrong_response_is_another_finding() -> None:
    def response(text: str) -> Failure:
        return read_stored_failure(
            FindingKind.RESPONSE, f"put {{'key': 'a'}} returned {text}; the documentation says []"
        )

    lease = response("['no', 'requested lease not found']")
    old, older = response("[223, [['a', '3.']]]"), response("[7, []]")
    assert old.signature.fits(older)
    assert not old.signature.fits(lease)
    assert FailureSignature(FindingKind.RESPONSE).fits(lease)
    one, lost = (
        read_stored_failure(FindingKind.DIFFER, "1 cell differs on n1 and n2"),
        Failure(FindingKind.LOST, "1 of 2 cells"),
    )
    several = read_stored_failure(FindingKind.DIFFER, "3 cells differ on n1 and n2")
    assert (several.signature.fits(lost), several.signature.fits(one)) == (True, True)
    assert (one.signature.fits(lost), one.signature.fits(several)) == (False, False)


def test_any_setting_that_a_new_topic_inherits_is_the_known_bug() -> None:
    api = declared_api("kafka")
    known = [(one.name, cause_of(api, one.program, one.kind)) for one in known_faults("kafka")]

    def name(*steps: RequestStep) -> str | None:
        program = Program((*steps, FaultStep("restart-all")), ({"index_interval_bytes": 0},))
        return known_as(cause_of(api, program, FindingKind.OTHER), known)

    assert name(RequestStep("recreate", {"index_interval_bytes": None})) == "kafka-old-retention"
    assert name(RequestStep("send")) is None


def test_a_cause_is_avoided_as_often_as_it_shows_in_the_programs_that_have_its_requests(tmp_path: Path) -> None:
    api = LossyApi(LossyCluster(tmp_path))
    deletes, gets = (Program((RequestStep(name, {"key": "a"}),), ({"colour": "red"},)) for name in ("delete", "get"))
    seldom, often = (cause_of(api, one, FindingKind.LOST) for one in (deletes, gets))
    recurrence = Recurrence(api)
    assert recurrence.tolerated(seldom) <= 0.1
    for number in range(100):
        recurrence.add(deletes, [FindingKind.RESPONSE, FindingKind.ALARM] if number else [FindingKind.LOST])
        recurrence.add(gets, [FindingKind.BACK] * (number % 2))
    assert recurrence.tolerated(seldom) == 1
    assert 0.03 < recurrence.tolerated(often) < 0.05
