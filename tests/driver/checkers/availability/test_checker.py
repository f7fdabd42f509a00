"""Availability and CAP's verdict, on made histories whose answer is known."""

from dataclasses import replace

import pytest

from raftmon.driver.checkers.availability.checker import (
    Availability,
    Label,
    answered,
    measure,
)
from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.runner import check_safely
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.storage.fault_record import FaultRecord
from tests.driver.checkers.making import FAIL, INFO, OK, history, op

MS = 1_000_000
CUT = FaultRecord("cut n1", 1000 * MS, 2000 * MS, nodes=("n1",), links=("n1->n2", "n2->n1"))
GOOD = Result(Valid.YES, "register", "linearizable")
UNSURE = Result(Valid.UNKNOWN, "register", "the limit was met")


def wrong(at_ms):
    stale = op(1, "read", 1, at_ms * MS - 1, at_ms * MS, key="k", node="n1")
    found = Counterexample((stale,), "n1 served an old value", "k", at_ms * MS)
    return Result(Valid.NO, "register", "stale", {"anomalies": {"stale-read": 1}}, found)


def run(serves, *, reads=lambda node, ms: True):
    """Three nodes asked every 10 ms for 3 s, a write and a read; ``serves(node, ms)`` says who answers."""
    operations = []
    for node in ("n1", "n2", "n3"):
        for ms in range(0, 3000, 10):
            good = serves(node, ms)
            operations.append(
                op(
                    0,
                    "write",
                    1,
                    ms * MS,
                    (ms + 2) * MS if good else None,
                    node=node,
                    **({} if good else {"outcome": INFO}),
                )
            )
            good = serves(node, ms) and reads(node, ms)
            operations.append(
                op(
                    0,
                    "read",
                    1,
                    (ms + 5) * MS,
                    (ms + 7) * MS,
                    node=node,
                    **({} if good else {"outcome": FAIL, "error": "no leader"}),
                )
            )
    return history(*operations)


def cut_off(node, ms):
    return not (node == "n1" and 1000 <= ms < 2050)


def label(result):
    return result.details["label"]


def row(result, node, window):
    return next(one for one in result.details["served"] if (one["node"], one["window"]) == (node, window))


def test_shares_gaps_and_first_times_are_right():
    result = Availability([CUT], [GOOD]).check(run(cut_off))
    one = row(result, "n1", "cut n1")
    assert (one["operations"], one["answered"], one["share"]) == (200, 0, 0)
    assert one["longest_gap_ms"] == pytest.approx(1000, abs=50)
    assert one["first_failure_ms"] == pytest.approx(0, abs=50)
    assert one["first_success_ms"] == pytest.approx(52, abs=1)
    other = row(result, "n2", "cut n1")
    assert other["share"] == 1
    assert other["first_failure_ms"] is None
    assert other["longest_gap_ms"] <= 10
    assert row(result, "n1", "")["share"] == pytest.approx(1, abs=0.05)


def test_a_response_after_the_heal_is_none_during_the_fault():
    """Two reads that the cut interrupted, and two writes that waited for the heal: none was answered in time."""
    usual = [op(0, "write", 1, ms * MS, (ms + 5) * MS, node="n1") for ms in (100, 500, 900, 2500)]
    reads = [op(one, "read", None, 990 * MS, 1800 * MS, node="n1", outcome=FAIL, error="timeout") for one in (1, 2)]
    late = [op(one, "write", one, 1200 * MS, 2300 * MS, node="n1") for one in (3, 4)]
    result = Availability([CUT], [GOOD]).check(history(*usual, *reads, *late))
    assert result.details["how"] == "During cut n1, n1 answered 0 of 4 requests."
    assert row(result, "n1", "")["operations"] == len(usual)
    assert row(result, "n1", "cut n1")["first_failure_ms"] == 0


def test_one_request_under_way_at_the_heal_makes_no_node_unavailable():
    """Each takes 300 ms: two are answered during the cut, and the third right after it."""
    slow = [op(0, "write", ms, ms * MS, (ms + 300) * MS, node="n1") for ms in range(0, 3000, 300)]
    result = Availability([CUT], [GOOD]).check(history(*slow))
    assert (row(result, "n1", "cut n1")["answered"], row(result, "n1", "cut n1")["operations"]) == (2, 3)
    assert label(result) == Label.UNHURT


def test_consistent_and_unavailable_where_cut():
    result = Availability([CUT], [GOOD]).check(run(cut_off))
    assert label(result) == Label.CP
    assert result.details["how"] == "During cut n1, n1 answered 0 of 200 requests (0%)."
    assert result.valid is Valid.YES


def test_available_and_inconsistent_says_which_anomaly_node_and_window():
    result = Availability([CUT], [wrong(1500)]).check(run(lambda node, ms: True))
    assert label(result) == Label.AP
    assert result.details["how"] == "register: stale-read, seen at n1, during cut n1."
    assert "n1 served an old value" not in result.sentence  # the register's own result says so, once


def test_stale_reads_alone_are_an_inconsistent_answer_though_writes_fail():
    """As etcd with serializable reads: the cut-off node answers reads from its own store, and no writes."""
    listed = run(lambda node, ms: True).operations
    for operation in listed:
        if operation.f == "write" and operation.node == "n1" and 1000 * MS <= operation.call_ns < 2000 * MS:
            operation.outcome, operation.return_ns = INFO, None
    result = Availability([CUT], [wrong(1500)]).check(history(*listed))
    assert label(result) == Label.AP
    assert "reads or updates" in result.details["sentence"]
    assert "During cut n1, n1 answered 100 of 200 requests (50%)" in result.details["how"]


def test_a_share_is_rounded_to_all_or_none_only_if_it_is():
    """One answer in 400 requests, between long silences, is neither."""
    listed = run(cut_off).operations
    inside = [one for one in listed if one.node == "n1" and 1000 * MS <= one.call_ns < 2000 * MS]
    inside[0].outcome, inside[0].return_ns = OK, inside[0].call_ns + MS
    more = [replace(one, process=one.process + 100) for one in inside[1:]]
    result = Availability([CUT], [GOOD]).check(history(*listed, *more))
    assert "n1 answered 1 of 399 requests (1%)" in result.details["how"]


def test_an_anomaly_after_healing_is_told_as_such():
    result = Availability([CUT], [wrong(2500)]).check(run(lambda node, ms: True))
    assert "after cut n1 had healed" in result.details["how"]


def test_neither():
    assert label(Availability([CUT], [wrong(1500)]).check(run(cut_off))) == Label.NEITHER
    assert label(Availability([], [wrong(1500)]).check(run(lambda node, ms: True))) == Label.NEITHER
    assert label(Availability([], [GOOD]).check(run(lambda node, ms: ms % 30 == 0))) == Label.NEITHER


@pytest.mark.parametrize(("windows", "words"), [([CUT], "during a partition."), ([], "though no fault was injected.")])
def test_neither_says_only_the_half_that_applies(windows, words):
    assert Availability(windows, [wrong(1500)]).check(run(cut_off)).details["sentence"].endswith(words)


def test_both_only_without_faults():
    assert label(Availability([], [GOOD]).check(run(lambda node, ms: True))) == Label.BOTH


def test_a_single_request_that_the_runs_end_cut_off_makes_no_node_unavailable():
    open_writes = [op(one, "write", 1, one * MS, None, node="n2", outcome=INFO) for one in range(2)]
    answer = op(2, "write", 1, 0, MS, node="n1")
    assert label(Availability([], [GOOD]).check(history(answer, open_writes[0]))) == Label.BOTH
    assert label(Availability([], [GOOD]).check(history(answer, *open_writes))) == Label.NEITHER


def test_a_cut_that_nobody_felt_is_not_called_a_choice():
    assert label(Availability([CUT], [GOOD]).check(run(lambda node, ms: True))) == Label.UNHURT


def test_a_killed_node_need_not_answer():
    kill = FaultRecord("kill n1", 1000 * MS, 2000 * MS, nodes=("n1",), links=())
    result = Availability([kill], [GOOD]).check(run(cut_off))
    assert label(result) == Label.UNHURT
    assert row(result, "n1", "kill n1")["failed_itself"]


def test_unknown_consistency_is_an_unknown_verdict():
    result = Availability([CUT], [UNSURE]).check(run(cut_off))
    assert label(result) == Label.UNKNOWN
    assert result.sentence.startswith("Whether it was consistent is unknown. During cut n1, n1 answered")
    assert "the limit was met" not in result.sentence, "the checker itself says why"
    calm = Availability([], [UNSURE]).check(run(lambda node, ms: True))
    assert calm.sentence == "Whether it was consistent is unknown."
    assert label(Availability([], []).check(run(lambda node, ms: True))) == Label.UNKNOWN
    assert Availability([CUT], [GOOD]).check(history()).valid is Valid.UNKNOWN


def test_a_fault_that_never_heals_lasts_to_the_end():
    forever = FaultRecord("cut n1", 1000 * MS, None, nodes=("n1",), links=("n1->n2",))
    result = Availability([forever], [GOOD]).check(run(lambda node, ms: node != "n1" or ms < 1000))
    assert row(result, "n1", "cut n1")["first_success_ms"] is None
    assert row(result, "n1", "cut n1")["longest_gap_ms"] == pytest.approx(1997, abs=50)


@pytest.mark.parametrize(
    ("operation", "truth"),
    [
        (op(0, "read", 1, 0, 1), True),
        (replace(op(0, "cas", [1, 2], 0, 1, outcome=FAIL), seen=3, has_seen=True), True),
        (op(0, "cas", [1, 2], 0, 1, outcome=FAIL, mismatch=True), True),
        (op(0, "cas", [1, 2], 0, 1, outcome=FAIL, error="the value was not 1"), None),
        (op(0, "txn", [["append", 1, 2]], 0, 1, outcome=FAIL, error="deadlock"), None),
        (op(0, "txn", [["r", 1, None]], 0, 1, outcome=FAIL, error="deadlock"), False),
        (op(0, "read", None, 0, 1, outcome=FAIL, error="503: Quorum not available"), False),
        (op(0, "write", 1, 0, 1, outcome=FAIL, error="Connection refused"), False),
        (op(0, "write", 1, 0, 1, outcome=FAIL, error="etcdserver: no leader"), False),
        (op(0, "write", 1, 0, None, outcome=INFO), False),
    ],
)
def test_a_failure_is_an_answer_if_it_returns_what_was_found_whatever_its_text(operation, truth):
    assert answered(operation) is truth


def test_refusals_without_a_finding_make_a_node_unserved_by_its_silence():
    """Compare-and-sets alone: a refusal may come from the data, but no answer for the whole cut does not."""

    def tried(node, ms):
        one = op(0, "cas", [1, 2], ms * MS, (ms + 2) * MS, node=node, outcome=FAIL, error="not now")
        return replace(one, seen=3, has_seen=cut_off(node, ms))

    listed = [tried(node, ms) for node in ("n1", "n2", "n3") for ms in range(0, 3000, 10)]
    result = Availability([CUT], [GOOD]).check(history(*listed))
    assert label(result) == Label.CP
    assert "During cut n1, n1 refused all of its 100 requests" in result.details["how"]
    assert row(result, "n1", "cut n1")["undecided"] == 100


def test_a_client_that_waits_makes_a_silence_count_by_its_length():
    """One client, answered five times, then hanging for nearly the whole cut: by share alone it would look served."""
    operations = [op(0, "read", 1, ms * MS, (ms + 5) * MS, node="n1") for ms in range(0, 1050, 10)]
    operations.append(op(0, "read", None, 1050 * MS, None, node="n1", outcome=INFO))
    operations += [op(1, "read", 1, ms * MS, (ms + 5) * MS, node="n1") for ms in range(2050, 3000, 10)]
    result = Availability([CUT], [GOOD]).check(history(*operations))
    assert row(result, "n1", "cut n1")["share"] > 0.8
    assert label(result) == Label.CP


def test_two_faults_of_one_name_are_told_apart():
    again = FaultRecord("cut n1", 2500 * MS, 2600 * MS, nodes=("n1",), links=("n1->n2",))
    result = Availability([CUT, again], [GOOD]).check(run(cut_off))
    assert row(result, "n1", "cut n1")["operations"] == 200
    assert row(result, "n1", "cut n1 #2")["operations"] == 20


@pytest.mark.parametrize(("return_ns", "label"), [(110, Label.UNHURT), (900, Label.CP)])
def test_a_gap_is_unavailability_only_if_a_client_waited(return_ns, label):
    write = Operation(0, "write", "k", 1, 100, return_ns, Outcome.OK, node="n1")
    cut = FaultRecord("cut", 0, 1000, nodes=("n1",), links=("n1->n2",))
    assert Availability([cut], [GOOD]).check(history(write)).details["label"] == label


def test_a_node_whose_watches_end_by_the_clients_clock_has_not_answered():
    refused = [Operation(0, "read", "k", None, at, at + 1, Outcome.FAIL, node="n1") for at in (110, 120)]
    watches = [Operation(1, "watch", None, [], at, at + 1, Outcome.OK, node="n1") for at in range(100, 200, 5)]
    _, during = measure([*refused, *watches], [FaultRecord("cut", 100, 200, nodes=("n1",), links=("n1->n2",))])
    assert (during.requests, during.answered) == (2, 0)


@pytest.mark.slow
def test_a_long_run_with_many_faults_is_measured_within_the_time_limit():
    """A walk over all operations for each fault would take 300 million steps."""
    calls = (op(0, "write", 1, ms * MS, ms * MS + 1, key="k", node="n1") for ms in range(100_000))
    windows = [FaultRecord("cut", ms * MS, (ms + 10) * MS) for ms in range(0, 100_000, 100)]

    result = check_safely(Availability(windows, [GOOD]), history(*calls))

    assert [period["answered"] for period in result.details["served"]] == [90_000] + [10] * 1000
