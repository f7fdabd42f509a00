"""The named cause precedes the anomaly, and is its origin and not its consequence."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from raftmon.driver.analysis.anomalies.collect import collect
from raftmon.driver.analysis.anomalies.evidence import NodeRestart, ViolatingMessage
from raftmon.driver.analysis.anomalies.explain import explain
from raftmon.driver.analysis.anomalies.origins import find_origin
from raftmon.driver.analysis.anomalies.suspicions import UNKNOWN
from raftmon.driver.histories.history import History
from raftmon.driver.storage.older_runs.messages import add_senders
from raftmon.driver.testing.outcomes import Ending
from raftmon.driver.testing.reporting.reports import summarize
from raftmon.setup.util.run_log import RunLog
from tests.driver.analysis.anomalies import test_collect
from tests.driver.analysis.anomalies.test_collect import entry, message, wrong
from tests.driver.analysis.anomalies.test_judge import READ_LATER, WRITTEN, S, evidence, operation
from tests.support.results import make_results

wire = test_collect.wire

DISPLACED = "a client got the result of the entry that replaced its own"


def witnesses(first, second):
    """Two messages as older recordings have them, with the sender and the term only in the sentence."""
    stored = [{"time_ns": 2 * S, "sentence": first}, {"time_ns": 6 * S, "sentence": second}]
    rows = json.loads(add_senders(json.dumps(stored), ""))
    return tuple(
        ViolatingMessage(row["time_ns"], packet, row["sentence"], row.get("source"), row.get("term", 0))
        for packet, row in enumerate(rows, 1)
    )


LOST = evidence(rule="leader_completeness", messages=witnesses("MsgApp n1->n2 term 1", "MsgApp n2->n1 term 2"))


@pytest.mark.parametrize("anomaly", [evidence(WRITTEN, READ_LATER), LOST], ids=["read", "rule"])
@pytest.mark.parametrize(("up_s", "is_blamed"), [(4, True), (7, False)])
def test_a_node_that_was_still_down_is_not_blamed(anomaly, up_s, is_blamed):
    restart = NodeRestart("n2", 3 * S, up_s * S, term_before=3, term_after=1)
    assert ("the disk forgot" in explain(replace(anomaly, restarts=(restart,))).blame) == is_blamed


def test_entries_that_a_fault_removed_are_blamed_on_the_fault():
    assert "a fault changed the stored data of n2" in explain(replace(LOST, changed_data=((3 * S, "n2"),))).blame
    explanation = explain(replace(LOST, changed_data=((7 * S, "n2"),)))
    assert explanation.rule_only
    older_blame = "a server broke a rule of Raft, leader_completeness"
    (older,) = make_results({"explanations": [{"blame": older_blame}]}).explanations
    assert older.rule_only


def test_the_first_violation_is_the_one_that_was_complete_first(wire):
    for rule, times in (("no_stale_append", (9, 1)), ("vote_own", (2, 5))):
        cited = json.dumps([{"time_ns": time_ns} for time_ns in times])
        wire.execute("INSERT INTO violations VALUES (NULL, ?, '', ?, '', ?)", (times[-1], rule, cited))
    assert collect(wrong(), History([]), wire, RunLog(), {}, 0).first_violation == (5, "vote_own")


def test_only_an_earlier_broken_rule_is_mentioned():
    assert (
        "the first broken property was one_vote" in explain(evidence(READ_LATER, first_violation=(S, "one_vote"))).blame
    )
    assert explain(evidence(READ_LATER, first_violation=(9 * S, "one_vote"))).blame == UNKNOWN


@pytest.mark.parametrize(
    ("function", "value", "return_s", "is_named"),
    [
        ("write", 1, 5, True),
        ("write", 7, 5, True),  # its entry never left the node
        ("read", 75, 5, True),
        ("write", 1, 3, False),  # acknowledged before the replacement
        ("write", 2, 5, False),  # forwarded to the new leader
        ("read", 2, 5, False),
    ],
)
def test_a_client_that_waits_at_a_deposed_leader(wire, function, value, return_s, is_named):
    message(wire, 0, "MsgHeartbeat", "n1", "n2")
    entry(wire, message(wire, 2 * S, "MsgApp", "n1", "n2", index=3, entries=1, delivered=0), 4, b"1", key="k")
    entry(wire, message(wire, 4 * S, "MsgApp", "n2", "n1", term=2, index=3, entries=1), 4, b"2", key="k", term=2)
    message(wire, 4 * S, "MsgAppResp", "n1", "n2", term=2, index=4)

    waited = operation(function, value, 1, return_s)
    assert (DISPLACED in explain(collect(wrong(waited), History([waited]), wire, RunLog(), {}, 0)).blame) == is_named


def test_a_second_leader_that_asked_for_no_vote_was_deposed(wire):
    leaders = witnesses("MsgApp n2->n3 term 2", "MsgApp n1->n3 term 2")
    message(wire, 0, "MsgApp", "n1", "n2")
    message(wire, S, "MsgVote", "n2", "n3", term=2)
    assert "n1 led term 1, asked for no vote in term 2" in find_origin(wire, "election_safety", leaders)

    message(wire, S, "MsgVote", "n1", "n3", term=2)
    assert not find_origin(wire, "election_safety", leaders)


@pytest.mark.parametrize(
    ("rule", "between", "text"),
    [
        ("leader_majority", ("MsgVoteResp", "n2", "n1", 1), "n1 counted a vote of term 1"),
        ("vote_own", ("MsgAppResp", "n1", "n2", 2), "n1 forgot its vote within term 2"),
    ],
)
def test_an_origin_lies_between_the_contradicting_messages(wire, rule, between, text):
    contradicting = witnesses("MsgVote n1->n2 term 2", "MsgVoteResp n1->n3 term 2")
    message(wire, 7 * S, *between)
    assert not find_origin(wire, rule, contradicting)

    message(wire, 3 * S, *between)
    assert text in find_origin(wire, rule, contradicting)


@pytest.mark.parametrize(("own_ending", "by_verdict"), [(Ending.NOT_SET_UP, True), (Ending.FAILED, False)])
def test_an_invalid_run_is_not_attributed_to_the_rule_of_its_test(own_ending, by_verdict):
    phases = [{"ending": own_ending, "is_verdict": False}, {"ending": Ending.FAILED, "is_verdict": True}]
    reports = [
        SimpleNamespace(failed=False, raftmon={**phase, "message": "", "notes": [], "run": ""}) for phase in phases
    ]
    assert summarize(reports).fails_by_verdict == by_verdict


def test_a_broken_rule_does_not_imply_a_later_leader():
    lost = evidence(first_violation=(S, "log_matching"), anomalies=frozenset({"acked-not-committed"}))

    assert explain(lost).blame.startswith(
        "the entry may have been overwritten: a server broke the property log_matching"
    )
