"""The labelled lines of a verdict are made of fields, and say no more than was checked."""

from __future__ import annotations

import pytest

from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.analysis.results.verdict_lines import format_conclusions
from raftmon.driver.checkers.availability.checker import Availability
from raftmon.driver.checkers.availability.plain_summary import describe_service
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.checkers.coverage import Extent, with_extent
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.histories.outage import Outage
from raftmon.driver.storage.fault_record import FaultRecord
from tests.support.results import make_results

S = 10**9
CUT = FaultRecord("halves", 2 * S, 5 * S, nodes=("n3",), links=("n1->n3", "n2->n3"))
LINEARIZABLE = Result(Valid.YES, "register", "valid: 16,128 operations on 5 keys are linearizable")
RAFT = {"messages": 92279, "never_at_stake": ["one_vote", "vote_log"], "applicable_rules": 32}
HEALTHY = [
    Result(Valid.YES, "assumptions", "valid: all hold"),
    with_extent(LINEARIZABLE, Extent(16128, 3, 0)),
    Result(Valid.YES, "invariants", "any wording", RAFT),
    Result(Valid.YES, "wire", "any wording", {"entries": 5555}),
    Result(Valid.YES, "stores-agree", "any wording", {"stores": {"n1": 1, "n2": 1, "n3": 1}}),
]


def measure(fails, windows=(CUT,)):
    """Three nodes get a write every 100 ms for 8 s. ``fails(node, seconds)`` is whether it gets no response."""
    operations = []
    for tick in range(80):
        for process, node in enumerate(("n1", "n2", "n3")):
            outcome = Outcome.FAIL if fails(node, tick / 10) else Outcome.OK
            call_ns = tick * S // 10
            operations.append(Operation(process, "write", "k", tick, call_ns, call_ns + 1000, outcome, node=node))
    return Availability(windows, [LINEARIZABLE]).check(History(operations))


def lines(valid, results, **fields):
    checkers = {result.checker: result.as_json() for result in results}
    return format_conclusions(list_conclusions(make_results({"valid": valid, "checkers": checkers, **fields})))


def test_a_valid_run_has_four_labels():
    availability = measure(lambda node, at_s: node == "n3" and 2 <= at_s < 5)
    assert lines("valid", [availability, *HEALTHY], ended_ns=8 * S) == [
        "history       16,128 operations on 5 keys are linearizable",
        "Raft          no violation in 92,279 messages",
        "replicas      n1, n2 and n3 hold the same data",
        "              the log's 5,555 committed writes and the history agree",
        "availability  n3 answered 0 of 30 requests during halves",
    ]


def test_a_measurement_that_ran_out_of_time_is_named():
    late = Result(Valid.UNKNOWN, "availability", "unknown: the checker availability was not done after 60 s")
    assert lines("valid", [late]) == ["availability  the checker availability was not done after 60 s"]


def test_many_replicas_are_counted_if_all_agree_and_else_named_in_order():
    stores = Result(Valid.YES, "stores-agree", "", {"stores": dict.fromkeys(("n1", "n10", "n2", "n3"))})
    assert lines("valid", [stores], config={"nodes": 4}) == ["replicas  all 4 nodes hold the same data"]
    assert lines("valid", [stores], config={"nodes": 10}) == ["replicas  n1, n2, n3 and n10 hold the same data"]


def test_a_valid_line_keeps_what_was_not_checked():
    raft = Result(Valid.YES, "invariants", "", {"messages": 9, "caveats": ["3 of 23 rules were not asked"]})
    log = Result(Valid.YES, "wire", "", {"entries": 4, "truncated": 2})
    unsaid = Result(Valid.YES, "wire", "nothing else was compared", {"entries": 4, "unsaid": ["txn"]})
    assert lines("valid", [with_extent(raft, Extent(9, 0, 1200)), log]) == [
        "Raft      no violation in 9 messages; 1,200 bytes could not be decoded; 3 of 23 rules were not asked",
        "replicas  the log's 4 committed writes and the history agree; "
        "of 2 long values, only the beginning was compared",
    ]
    assert lines("valid", [unsaid]) == ["replicas  nothing else was compared"]


def test_a_broken_rule_comes_first_and_each_explanation_follows_its_checker():
    results = [Result(Valid.NO, "register", "the same"), Result(Valid.NO, "invariants", "the same"), HEALTHY[-1]]
    explanations = [{"checker": name, "blame": f"cause of {name}"} for name in ("register", "invariants")]
    assert lines("invalid", results, explanations=explanations) == [
        "Raft      the same",
        "          why: cause of invariants",
        "history   the same",
        "          why: cause of register",
        "replicas  n1, n2 and n3 hold the same data",
    ]


@pytest.mark.parametrize(("test", "violation"), [({"rule": "one_vote"}, "other violation"), ({}, "violation")])
def test_the_line_about_messages_does_not_deny_a_rule_that_the_test_found_broken(test, violation):
    raft = Result(Valid.YES, "invariants", "", {"messages": 9})
    assert lines("invalid", [raft], test=test) == [f"Raft  no {violation} in 9 messages"]


def test_an_unknown_run_begins_with_why_and_doubts_its_anomalies():
    results = [Result(Valid.NO, "register", "a stale read"), Result(Valid.UNKNOWN, "assumptions", "two clusters")]
    explanations = [{"checker": "register", "blame": "the server"}]
    assert lines("unknown", results, reasons=["interrupted"], explanations=explanations) == [
        "run          interrupted",
        "assumptions  two clusters",
        "history      doubtful: a stale read",
    ]


@pytest.mark.parametrize(
    ("fails", "windows", "outages_ms", "sentence"),
    [
        (lambda node, at_s: False, [CUT], [], "clients were served throughout"),
        (lambda node, at_s: False, [CUT], None, "no node was found unavailable"),
        (lambda node, at_s: True, [CUT], [], "no request was answered"),
        (
            lambda node, at_s: node == "n2" and 2 <= at_s < 5,
            [CUT],
            [],
            "n2 answered 0 of 30 requests during halves",
        ),
        (
            lambda node, at_s: node == "n3" and 2 <= at_s < 4,
            [CUT],
            [],
            "n3 answered 10 of 30 requests during halves",
        ),
        (lambda node, at_s: node == "n2" and at_s < 4, [], [], "n2 answered 40 of 80 requests"),
        (
            lambda node, at_s: False,
            [],
            [600, 1300],
            None,
        ),
    ],
)
def test_availability_is_a_plain_sentence(fails, windows, outages_ms, sentence):
    outages = None if outages_ms is None else [Outage(None, 0, ms / 1000) for ms in outages_ms]
    assert describe_service(measure(fails, windows).details, outages) == ([sentence] if sentence else [])


def test_a_note_does_not_repeat_its_label():
    note = {"topic": "final reads", "text": "final reads: n2 answered 0 of 5"}
    (line,) = list_conclusions(make_results({"valid": "valid", "checkers": {}, "notes": [note]}))
    assert (line.label, line.text) == ("final reads", "n2 answered 0 of 5")


def test_the_line_about_messages_is_labelled_with_the_systems_protocol():
    checkers = {"invariants": Result(Valid.YES, "invariants", "", {"messages": 9}).as_json()}
    labels = [
        list_conclusions(make_results({"valid": "valid", "checkers": checkers, "config": {"system": system}}))[0].label
        for system in ("etcd", "zookeeper")
    ]
    assert labels == ["Raft", "Zab"]


def test_the_line_of_a_failed_directed_test_keeps_its_caveats():
    result = Result(Valid.YES, "invariants", "any wording", {**RAFT, "caveats": ["no vote was decoded"]})
    results = {"valid": "invalid", "checkers": {"invariants": result.as_json()}, "test": {"rule": "vote_log"}}
    texts = [conclusion.text for conclusion in list_conclusions(make_results(results))]
    assert "no other violation in 92,279 messages; no vote was decoded" in texts
