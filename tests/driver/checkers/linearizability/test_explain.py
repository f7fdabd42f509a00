"""Counterexamples are wrong by themselves, no larger than they must be, and drawn."""

import itertools
import random
from dataclasses import replace
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.formatting import Scale, timeline
from raftmon.driver.checkers.linearizability.explain import explain, may_have_happened, shrink
from raftmon.driver.checkers.linearizability.linearizable import scale_of
from raftmon.driver.checkers.linearizability.models import CasRegister, Counter, KeyValue, SetModel
from raftmon.driver.checkers.linearizability.search import search
from raftmon.driver.histories.history import History, Meta
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.histories.synthetic import simulate
from tests.driver.checkers.linearizability.test_search import CASES, spoil
from tests.driver.checkers.making import FAIL, INFO, op, steps


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_what_remains_is_wrong_part_of_the_history_and_minimal(name):
    model, deed, initial, _ = CASES[name]
    rng = random.Random(name)
    shrunk = smaller = 0
    while shrunk < 60:
        made = simulate(deed, initial, rng.randint(4, 25), 3, rng, latency_ns=50).operations
        operations = [replace(operation) for operation in made]
        for _ in range(3):
            spoil(operations, rng)
        if search(operations, model).valid is Valid.YES:
            continue
        shrunk += 1
        small, minimal, unfinished = shrink(operations, model, timeout_s=30)
        prepared = list(map(model.prepare, small))
        assert not unfinished
        assert minimal or any(prepared.count(step) > 1 for step in prepared)
        assert search(small, model).valid is Valid.NO
        assert all(any(kept is operation for operation in operations) for kept in small)
        smaller += len(small) < len(operations)
        beside = may_have_happened(small, operations, model)
        for place, operation in enumerate(small):
            if operation.outcome is Outcome.OK and model.observes(model.prepare(operation)):
                rest = small[:place] + small[place + 1 :]
                assert search([*rest, *beside], model).valid is Valid.YES, "an observation that was not needed was kept"
    assert smaller > 30


def test_a_value_written_again_before_anybody_looked_is_left_out():
    operations = [
        op(0, "write", 2, 0, 1),
        op(0, "write", 2, 2, 3),
        op(0, "write", 1, 4, 5),
        op(1, "read", 1, 6, 7),
        op(1, "read", 2, 8, 9),
    ]
    small, minimal, _ = shrink(operations, CasRegister())
    assert small == [operations[1], operations[2], operations[4]]
    assert minimal


def test_appends_that_nobody_saw_are_left_out():
    operations = [
        op(0, "append", "a", 0, 1),
        op(1, "append", "b", 0, 9),
        op(0, "get", "a", 2, 3),
        op(0, "append", "c", 4, 5),
        op(0, "get", "a", 6, 7),
    ]
    small, _, _ = shrink(operations, KeyValue())
    assert small == [operations[0], operations[3], operations[4]]


def test_a_lost_element_of_a_set_is_told_with_two_operations():
    operations = [op(n, "add", n, 2 * n, 2 * n + 1) for n in range(9)] + [
        op(9, "read", [0, 1, 2, 3, 4, 5, 6, 7], 50, 51)
    ]
    found = explain(operations, SetModel(), Scale())
    assert operations[8] in found.operations
    assert "no order explains" in found.sentence


def test_without_time_what_there_is_comes_back_unproved():
    operations = [op(0, "write", 1, 0, 1), op(0, "read", 2, 2, 3)]
    reduction = shrink(operations, CasRegister(), timeout_s=0.0)
    assert reduction in ((operations, False, True), ([operations[1]], True, False))


@pytest.mark.parametrize("decided_searches", [0, 1, 4, 1000])
def test_the_sentence_says_if_the_time_ran_out(decided_searches, monkeypatch):
    searches = itertools.count()

    def search_until_timeout(*arguments):
        result = search(*arguments)
        return result if next(searches) < decided_searches else replace(result, valid=Valid.UNKNOWN)

    monkeypatch.setattr("raftmon.driver.checkers.linearizability.explain.search", search_until_timeout)
    found = explain(steps("0 write 1; 0 write 1; 0 read 1; 0 write 2; 0 read 1"), CasRegister(), Scale(), timeout_s=60)

    assert ("--explain" not in found.sentence) == found.minimal == (decided_searches == 1000)


def test_repeated_changes_that_could_not_be_left_out_are_not_minimal():
    needless = steps('0 put "a"; 0 put "a"; 0 put "b"; 0 get "a"')
    needed = steps("0 add 1; 0 add 1; 0 read 1")

    assert shrink(needless, KeyValue(), timeout_s=60) == (needless, False, False)
    assert shrink(needed, Counter(), timeout_s=60) == (needed, True, False)


@pytest.mark.parametrize(("unit", "span"), [(1, "(91205 to 91206)"), (1000, "(91.204 to 91.205 ms)")])
def test_the_numbers_of_steps_are_shown_as_they_are(unit, span):
    writes = [op(0, "write", step, step * unit, (step + 1) * unit) for step in (1, 1201, 1203)]
    read = op(1, "read", 1201, 91205 * unit, 91206 * unit)

    assert scale_of(History([*writes, read])).words(read).endswith(span)


@pytest.mark.parametrize(
    ("meta", "start_ms", "span"),
    [
        (Meta(source=Path("history.edn")), 200, "22042.000 to 22043.000 ms"),
        (Meta(source=Path("history.edn")), 10**12, "21842.000 to 21843.000 ms"),
        (Meta(source=Path("run/history.jsonl"), folder=Path("run")), 200, "21842.000 to 21843.000 ms"),
    ],
)
def test_a_file_keeps_its_times_if_they_count_from_the_start_of_its_test(meta, start_ms, span):
    write, read = (op(0, "write", 1, at_ms * 10**6, (at_ms + 1) * 10**6) for at_ms in (start_ms, start_ms + 21842))
    assert scale_of(History([write, read], meta=meta)).span(read) == span


def test_the_timeline_keeps_the_order_of_calls_and_returns():
    operations = [
        op(0, "write", 1, 1_000_000, 3_000_000),
        op(12, "cas", [1, 2], 2_000_000, None, outcome=INFO),
        replace(op(3, "cas", [9, 4], 4_000_000, 5_000_000, outcome=FAIL), seen=2, has_seen=True),
    ]
    lines = timeline(operations, Scale(1_000_000)).splitlines()
    assert [line.split("|")[0].rstrip() for line in lines] == [
        "process 0   write 1",
        "process 12  cas 1 -> 2",
        "process 3   failed cas 9 -> 4, saw 2",
    ]
    starts = [line.index("|") for line in lines]
    assert starts == sorted(starts)
    assert lines[0].rindex("|") < starts[2]
    assert lines[0].rindex("|") > starts[1]
    assert lines[1].endswith("1.000 ms on")
    assert lines[2].endswith("3.000 to 4.000 ms")
