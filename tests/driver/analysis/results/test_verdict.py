from __future__ import annotations

from types import SimpleNamespace

from raftmon.driver.analysis.account.record import RaftAccount, TermStart
from raftmon.driver.analysis.results.statistics import measure_latency, operation_table, outages, with_terms
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import LAST_READS, Operation, Outcome
from raftmon.driver.storage.results import RunFacts
from tests.driver.analysis.results.test_outages import list_outages
from tests.support.faults import make_fault

MS = 1_000_000
TIMEOUT = {"op_timeout_s": 2.0}


def read(call_ms: int, return_ms: int | None, outcome: Outcome = Outcome.OK) -> Operation:
    return Operation(0, "read", "k", 1, call_ms * MS, None if return_ms is None else return_ms * MS, outcome)


def test_an_outage_is_a_span_of_half_a_second_without_any_success():
    history = History([read(0, 10), read(20, 30), read(40, 600, Outcome.FAIL), read(700, 710), read(720, 730)])
    assert outages(history, 0, 800 * MS) == [{"start_s": 0.03, "ms": 680.0}]


def test_before_the_first_success_and_after_the_last_there_may_be_one_too():
    history = History([read(600, 610)])
    assert outages(history, 0, 1200 * MS) == [{"start_s": 0.0, "ms": 610.0}, {"start_s": 0.61, "ms": 590.0}]
    assert outages(history, None, None) == []


def test_operations_are_counted_by_kind_and_outcome():
    history = History([read(0, 10), read(0, 20, Outcome.FAIL), read(0, None, Outcome.INFO)])
    table = operation_table(history)
    assert (table["read"].ok, table["read"].fail, table["read"].info) == (1, 1, 1)
    assert table["read"].latency_ms["max"] == 10.0


def test_counts_and_latencies_leave_out_the_final_reads_but_not_the_calls_of_a_test():
    workload = [Operation(process, "write", "x", 1, 0, 50 * MS, Outcome.OK) for process in (0, LAST_READS.stop)]
    final_reads = [Operation(process, "read", "x", 1, 60 * MS, 61 * MS, Outcome.OK) for process in LAST_READS[:9]]
    history = History([*workload, *final_reads])
    assert {name: row.ok for name, row in operation_table(history).items()} == {"write": 2}
    assert measure_latency(history) == {"p50": 50, "p99": 50, "max": 50}


def test_compare_and_sets_that_lost_a_race_are_counted():
    lost = Operation(1, "cas", "x", [1, 2], 0, 10, Outcome.FAIL, 0, seen=3, has_seen=True)
    refused = Operation(1, "cas", "x", [1, 2], 0, 10, Outcome.FAIL, 1)
    (row,) = operation_table(History([lost, refused])).values()
    assert (row.fail, row.lost_races) == (2, 1)


def test_faults_have_the_newest_terms_of_their_beginning_and_their_end():
    starts = [TermStart(2, 10 * MS, 10 * MS), TermStart(5, 30 * MS, 30 * MS), TermStart(7, 38 * MS, 50 * MS)]
    raft = RaftAccount(terms=starts)
    cut = {"name": "cut", "did": "cut", "start_ns": 20 * MS, "stop_ns": 40 * MS}
    # The last was due long before it acted: the terms of its wait are not of its doing.
    late = {**cut, "start_ns": 11 * MS, "in_force_ns": 35 * MS, "stop_ns": 55 * MS}
    rows = [cut, {**cut, "stop_ns": None}, {**cut, "start_ns": 5 * MS}, {**cut, "did": None}, late]
    rows = [make_fault(**row) for row in rows]
    found = with_terms(rows, raft, 60 * MS)
    assert [row.terms for row in found] == [(2, 5), (2, 7), None, None, (5, 7)]
    assert [row.terms_at_least for row in found[:2]] == [True, False]
    assert [row.terms for row in with_terms(rows[:1], RaftAccount(), 60 * MS)] == [None]


def test_an_election_after_a_pause_of_the_rules_is_not_told_with_their_cut():
    leaders = [SimpleNamespace(term=2, latest_ns=10 * MS), SimpleNamespace(term=3, latest_ns=50 * MS)]
    raft = SimpleNamespace(group="", leaders=leaders, find_newest_term=lambda _: 0, find_possible_term=lambda _: 0)
    cut = {"name": "cut", "did": "cut", "start_ns": 20 * MS, "stop_ns": 60 * MS}
    for stop_ns, terms in ((30 * MS, (2, 2)), (60 * MS, (2, 3))):
        (row,) = with_terms([make_fault(**cut)], raft, 60 * MS, [make_fault(**cut | {"stop_ns": stop_ns})])
        assert row.leader_terms == terms


def test_an_outage_of_rare_requests_lasts_only_while_they_wait():
    rare = History([read(0, 10), read(5000, 7000, Outcome.FAIL), read(10_200, 10_210)])
    outages = list_outages(rare, {"duration_s": 10}, RunFacts(began_ns=0, ended_ns=10_000 * MS))
    assert outages == [{"start_s": 5.0, "ms": 2000.0, "at_least": True}]


def test_a_time_in_which_nobody_asked_is_no_outage():
    idle = History([read(0, 10), read(2000, 2010)])
    assert list_outages(idle, TIMEOUT, RunFacts(began_ns=0, ended_ns=2020 * MS)) == []
    refused = History([read(0, 10), read(100, 110, Outcome.FAIL), read(2000, 2010)])
    assert len(list_outages(refused, TIMEOUT, RunFacts(began_ns=0, ended_ns=2020 * MS))) == 1


def test_an_operation_without_an_answer_was_waited_for_until_its_time_out():
    lost = History([read(0, 10), read(15, None, Outcome.INFO), read(1600, 1610)])
    (found,) = list_outages(lost, TIMEOUT, RunFacts(began_ns=0, ended_ns=1620 * MS))
    assert found == {"start_s": 0.015, "ms": 1595.0, "at_least": False}


def test_a_request_from_before_the_last_success_makes_no_outage():
    for later in ([], [read(1600, 1610)]):
        history = History([read(0, 10), read(5, None, Outcome.INFO), *later])
        assert list_outages(history, TIMEOUT, RunFacts(began_ns=0, ended_ns=1620 * MS)) == []
