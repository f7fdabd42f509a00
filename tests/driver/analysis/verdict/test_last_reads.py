"""Nothing is valid that nobody looked at after the last heal."""

from __future__ import annotations

import pytest

from raftmon.driver.analysis.verdict.final_reads import check_final_reads, describe_partial_reads
from raftmon.driver.checkers.base import Valid
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Operation, Outcome
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.storage.older_runs.results import upgrade_facts
from raftmon.driver.storage.results import NO_FINAL_READS, FinalReads, RunFacts
from tests.support.counters import make_counters
from tests.support.recordings import make_recording

MS = 1_000_000
HEALED = [FaultRecord("power-cut", stop_ns=50 * MS, did="cut the power of all nodes")]


def read(process, at_ms, outcome=Outcome.OK, node="n1"):
    returned = None if outcome is Outcome.INFO else (at_ms + 1) * MS
    return Operation(process, "read", "k", 1, at_ms * MS, returned, outcome, node=node)


def judged(final, operations=(), faults=HEALED, **facts):
    facts = RunFacts(final_reads=final, faults=list(faults), **facts)
    return check_final_reads(make_recording(facts, history=History(list(operations))))


def test_a_cluster_that_never_came_back_is_unknown_with_the_first_error():
    (result,) = judged(FinalReads(64, 0, 64, {"n1": 0, "n2": 0}, "ConnectionRefusedError: refused"))
    assert result.valid is Valid.UNKNOWN
    assert "no node answered any of the 64 final reads" in result.sentence
    assert "refused" in result.sentence
    assert "What to do: " in result.sentence


def test_a_rule_that_was_in_force_to_the_end_is_named_where_no_node_answered():
    window = {"name": "r1", "rule": "MsgVote drop", "start_ns": 1, "stop_ns": None, "hits": 7, "links": []}
    over = {**window, "name": "r2", "stop_ns": 20 * MS}
    final = FinalReads(5, 0, 5, {"n1": 0}, "no leader")
    facts = RunFacts(final_reads=final, ended_ns=90 * MS, faults=list(HEALED))
    counters = make_counters({"rule_windows": [window, over]})
    (result,) = check_final_reads(make_recording(facts, counters=counters))
    assert "earlier, for example with @0s..8s (rule r1: MsgVote drop (acted on 7)); else see why" in result.sentence


def test_one_node_that_answers_everything_is_enough():
    final = FinalReads(5, 0, 0, {"n1": 5, "n2": 0}, "TimeoutError: timed out")
    assert judged(final) == []
    assert describe_partial_reads(final) == "final reads: n2 answered 0 of 5 (TimeoutError: timed out)"


def test_a_key_that_no_node_read_after_the_heal_is_unknown():
    (result,) = judged(FinalReads(5, 3, 1, {"n1": 4, "n2": 3}, "TimeoutError: timed out"))
    assert "1 of the 5 final reads after the last heal got no response from any node" in result.sentence


def test_a_sample_says_enough_only_where_nothing_was_done_to_the_cluster():
    sample = FinalReads(100_000, 9_000, 73_000, {"n1": 9_000, "n2": 9_000, "n3": 9_000})
    (result,) = judged(sample)
    assert "only 27,000 of 100,000 keys could be read after the last heal before time ran out" in result.sentence
    assert "fewer --keys" in result.sentence
    assert judged(sample, faults=[]) == []
    assert describe_partial_reads(sample).startswith("final reads: a sample, 9,000 of 100,000")


@pytest.mark.parametrize(("answers", "unread"), [((True, True), 0), ((True, False), 1), ((False, False), 2)])
def test_runs_of_versions_that_did_not_count_are_judged_by_their_history(answers, unread):
    """Their ``made`` counts attempts that failed, too: 2 of 2, though nothing was answered."""
    first = LAST_READS.start
    operations = [
        read(first + number, 100 + 10 * place, Outcome.OK if good and node == "n2" else Outcome.FAIL, node)
        for number, node in enumerate(("n1", "n2"))
        for place, good in enumerate(answers)
    ]
    history = History([read(0, 10), *operations])
    facts = upgrade_facts({"final_reads": {"wanted": 2, "made": 2}}, lambda: history)
    results = judged(FinalReads(**facts["final_reads"]), history)
    assert [one.details["unread"] for one in results] == ([unread] if unread else [])


@pytest.mark.parametrize(
    ("late", "health_after", "said"), [(None, False, True), (60, False, False), (None, True, False)]
)
def test_a_workload_without_last_reads_needs_somebody_served_after_the_heal_or_a_quorum(late, health_after, said):
    operations = [read(0, 10), *([read(0, late)] if late else [])]
    assert bool(judged(NO_FINAL_READS, operations, health_after=health_after)) is said
