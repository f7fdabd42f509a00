"""A failure that saw a value is an answer, wherever outages are measured."""

from __future__ import annotations

import pytest

from raftmon.driver.analysis.report.timeline import _bin_operations
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import NEVER, Operation, Outcome
from raftmon.driver.histories.outages import answer_times, read_requests
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.tools.compare.published import successes
from tests.driver.analysis.results.test_outages import list_outages

STEP_NS = 200_000_000


@pytest.mark.parametrize(
    ("fields", "is_answer"),
    [
        ({"seen": None, "has_seen": True}, True),
        ({"extra": {"mismatch": True}}, True),
        ({"extra": {"conflict": True}}, True),
        ({"error": "no leader"}, False),
    ],
    ids=["saw a value", "mismatch", "conflict", "refused"],
)
def test_compare_and_sets_that_lose_a_race_are_no_outage(fields, is_answer):
    rows = [Operation(0, "write", "k", 1, 0, 1, Outcome.OK, node="n1")]
    rows += [
        Operation(0, "cas", "k", [0, step], step * STEP_NS, step * STEP_NS + 1, Outcome.FAIL, node="n1", **fields)
        for step in range(1, 10)
    ]
    history = History(rows)
    outages = list_outages(history, {}, RunFacts(began_ns=0, ended_ns=10 * STEP_NS))
    assert outages == (
        [] if is_answer else [{"start_s": 0.2, "ms": 1600.0, "at_least": True}]
    )  # until the last operation

    answers = 10 if is_answer else 1
    assert len(successes(history)["n1"]) == answers
    service = _bin_operations(history.columns, 0)
    assert sum(service["counts"][0]) + sum(service["conflicts"]) == answers


def test_watches_that_end_by_the_clients_clock_neither_end_an_outage_nor_make_one():
    watches = [Operation(1, "watch", None, [], step * STEP_NS, (step + 1) * STEP_NS, Outcome.OK) for step in range(10)]
    waiting = Operation(0, "write", "k", 1, 0, 9 * STEP_NS, Outcome.OK)
    facts = RunFacts(began_ns=0, ended_ns=10 * STEP_NS)
    assert list_outages(History([waiting, *watches]), {}, facts) == [{"start_s": 0, "ms": 1800, "at_least": False}]
    assert list_outages(History(watches), {}, facts) == []


def play(letters):
    """Return a history with a call to n1 every 200 ms: ``w`` succeeds, ``c`` finds another value, ``e`` fails."""
    kinds = {
        "w": ("write", Outcome.OK, {}),
        "c": ("cas", Outcome.FAIL, {"extra": {"conflict": True}}),
        "e": ("write", Outcome.FAIL, {"error": "no leader"}),
    }
    rows = []
    for step, letter in enumerate(letters):
        f, outcome, fields = kinds[letter]
        call_ns = step * STEP_NS
        rows.append(Operation(step, f, "k", [0, 1], call_ns, call_ns + 1, outcome, node="n1", **fields))
    return History(rows)


@pytest.mark.parametrize(
    ("letters", "lengths_ms"),
    [
        ("weeeceeeceeew", [2200]),
        ("wcececececew", [1800]),  # no part is long enough by itself
        ("weeecccw", [600]),  # the node has recovered at its first refusal
        ("weeecwceeew", [600, 600]),
        ("weee" + "c" * 20 + "eeew", [600, 600]),
        ("wccccccecw", []),
    ],
)
def test_a_refusal_by_a_node_that_goes_on_failing_does_not_split_an_outage(letters, lengths_ms):
    facts = RunFacts(began_ns=0, ended_ns=len(letters) * STEP_NS)
    assert [each["ms"] for each in list_outages(play(letters), {}, facts)] == lengths_ms


def test_such_a_refusal_ends_no_silence_in_the_comparison_of_runs():
    assert sorted(answer_times(play("wececw")) // STEP_NS) == [0, 4, 5]


def test_a_refusal_between_local_reads_ends_no_outage():
    def make(process, f, call_ms, outcome=Outcome.OK, **fields):
        call_ns = call_ms * 1_000_000
        return_ns = NEVER if outcome is Outcome.INFO else call_ns + 1_000_000
        times = {"call_ns": call_ns, "return_ns": return_ns}
        return Operation(index=call_ms, process=process, f=f, key="k", outcome=outcome, node="n1", **times, **fields)

    operations = [make(0, "write", 0, value=1), make(0, "write", 5000, value=2)]
    for second in range(5):  # the node has no quorum, and answers from its own store
        operations += [
            make(1, "cas", 1000 * second + 100, Outcome.FAIL, value=[7, 8], seen=1, has_seen=True),
            make(1, "read", 1000 * second + 110, value=1),
            make(2 + second, "write", 1000 * second + 120, Outcome.INFO, value=3),
        ]

    cluster, _ = read_requests(History(operations), 1_000_000_000, None, local_reads=["read"])
    assert [(outage.start_s, outage.end_s) for outage in cluster.find_outages(0, 500)] == [(0.12, 5.001)]
