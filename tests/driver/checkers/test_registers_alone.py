"""Transactions judged register by register first, and then together: the same verdicts as by trying every order."""

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.models import MultiRegister
from raftmon.driver.checkers.registry import linearizable
from raftmon.driver.histories.history import History
from tests.driver.checkers.every_order import explainable, many_registers
from tests.driver.checkers.judging import assert_agrees, cases
from tests.driver.checkers.linearizability.test_search import many_deed, nearly
from tests.driver.checkers.making import op
from tests.driver.checkers.thoroughness import TIMES

TRIES = min(200 * TIMES, 10_000)


@pytest.mark.slow
def test_they_agree_with_every_order():
    made = cases(
        "registers alone",
        TRIES,
        lambda rng: nearly(rng, many_deed, ()),
        lambda operations: explainable(operations, many_registers, ()),
    )
    assert_agrees(linearizable(MultiRegister()), made, least=TRIES // 10)


def test_a_stale_read_of_one_register_is_told_as_that():
    history = History(
        [
            op(0, "txn", [["w", "x", 1], ["w", "y", 1]], 0, 1),
            op(0, "txn", [["r", "y", 1], ["w", "x", 2]], 2, 3),
            op(1, "txn", [["r", "x", 1], ["r", "y", 1]], 4, 5),
        ]
    )
    result = linearizable(MultiRegister()).check(history)
    assert result.valid is Valid.NO
    assert result.sentence.startswith("invalid: of what the transactions did to register 'x' alone: ")
    assert "stale" in result.sentence
    assert result.counterexample.operations == tuple(history.operations)


def test_what_is_wrong_only_between_registers_is_found_by_the_search():
    history = History(
        [
            op(0, "txn", [["w", "x", 1]], 0, 9),
            op(1, "txn", [["w", "y", 1]], 0, 9),
            op(2, "txn", [["r", "x", 1], ["r", "y", None]], 1, 8),
            op(3, "txn", [["r", "x", None], ["r", "y", 1]], 1, 8),
        ]
    )
    result = linearizable(MultiRegister()).check(history)
    assert result.valid is Valid.NO
    assert "alone" not in result.sentence
