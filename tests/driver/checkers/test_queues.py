"""Queues against a brute force that tries every order, and planted faults."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.jepsen_tests import UniqueIds
from raftmon.driver.checkers.queues import Queue
from raftmon.setup.errors import InputError
from tests.driver.checkers.every_order import bag, explainable
from tests.driver.checkers.judging import assert_agrees, cases
from tests.driver.checkers.making import FAIL, INFO, OK, history, op


def _op(f, value, call, end, outcome=OK, error=None):
    return op(call, f, value, call, end if outcome is not INFO else None, outcome=outcome, error=error)


def _random_history(rng):
    """Up to seven operations with random intervals; values enqueued at most once, answers at random."""
    operations, values = [], []
    for number in range(rng.randrange(1, 8)):
        call = rng.randrange(20)
        end = call + 1 + rng.randrange(8)
        call, end = call * 2, end * 2 + 1
        if rng.random() < 0.5:
            values.append(number)
            outcome = INFO if rng.random() < 0.2 else OK
            operations.append(_op("enqueue", number, call, end, outcome))
        else:
            value = rng.choice(values) if values and rng.random() < 0.7 else None
            operations.append(_op("dequeue", value, call, end))
    return sorted(operations, key=lambda one: one.call_ns)


@pytest.mark.slow
def test_the_intervals_agree_with_every_order_tried():
    made = cases(5, 4000, _random_history, lambda operations: explainable(operations, bag, frozenset()))
    assert_agrees(Queue("any"), made)


@pytest.mark.parametrize(
    ("operations", "name"),
    [
        ([_op("dequeue", 1, 0, 1)], "unexpected"),
        ([_op("enqueue", 1, 0, 1), _op("dequeue", 1, 2, 3), _op("dequeue", 1, 4, 5)], "duplicate"),
        ([_op("dequeue", 1, 0, 1), _op("enqueue", 1, 2, 3)], "too-early"),
        ([_op("enqueue", 1, 0, 1), _op("dequeue", None, 2, 3), _op("dequeue", 1, 4, 5)], "empty"),
        ([_op("enqueue", 1, 0, 1), _op("dequeue", None, 2, 3, FAIL, "empty")], "empty"),
        ([_op("enqueue", 1, 0, 1), _op("drain", [1, 1], 2, 3)], "duplicate"),
    ],
)
def test_a_planted_fault_of_an_unordered_queue_is_found_by_its_name(operations, name):
    result = Queue("any").check(history(*operations))
    assert result.valid is Valid.NO
    assert list(result.details["anomalies"]) == [name]


@pytest.mark.parametrize("order", ["fifo", "any"])
def test_a_drain_takes_what_is_there_and_an_empty_queue_is_right_behind_it(order):
    operations = [
        _op("enqueue", 1, 0, 1),
        _op("enqueue", 2, 2, 3),
        _op("drain", [1, 2], 4, 5),
        _op("dequeue", None, 6, 7),
    ]
    assert Queue(order).check(history(*operations)).valid is Valid.YES
    operations[2].value = [1]
    assert Queue(order).check(history(*operations)).valid is Valid.NO


def test_a_drain_that_never_ended_may_have_taken_anything():
    operations = [_op("enqueue", 1, 0, 1), _op("drain", None, 2, 3, INFO), _op("dequeue", None, 6, 7)]
    assert Queue("any").check(history(*operations)).valid is Valid.UNKNOWN


def test_values_enqueued_twice_leave_an_empty_answer_open():
    operations = [_op("enqueue", 1, 0, 1), _op("enqueue", 1, 2, 3), _op("dequeue", None, 6, 7)]
    assert Queue("any").check(history(*operations)).valid is Valid.UNKNOWN


def test_only_the_fifo_order_forbids_the_second_first():
    operations = [_op("enqueue", 1, 0, 1), _op("enqueue", 2, 2, 3), _op("dequeue", 2, 4, 5), _op("dequeue", 1, 6, 7)]
    assert Queue("any").check(history(*operations)).valid is Valid.YES
    assert "FIFO" in Queue("fifo").check(history(*operations)).sentence


def test_an_order_that_no_queue_has_is_bad_input():
    with pytest.raises(InputError, match="no order 'lifo'"):
        Queue("lifo")


def test_an_identifier_given_twice_is_found_and_one_never_answered_is_not():
    given = [_op("generate", 1, 0, 1), _op("generate", 2, 2, 3)]
    assert UniqueIds().check(history(*given)).valid is Valid.YES
    assert UniqueIds().check(history(*given, _op("generate", 1, 4, 5, INFO))).valid is Valid.YES
    assert UniqueIds().check(history(*given, _op("generate", 1, 4, 5))).valid is Valid.NO
    assert UniqueIds().check(history()).valid is Valid.UNKNOWN
