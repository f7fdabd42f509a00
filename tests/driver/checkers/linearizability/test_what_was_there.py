"""Adds, removes, deletes and looks that say whether something was there, against trying every order."""

import random
from dataclasses import replace

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.checkers.linearizability.linearizable import Linearizable
from raftmon.driver.checkers.linearizability.models import SetModel
from raftmon.driver.checkers.register import RegisterChecker
from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Outcome
from tests.driver.checkers import every_order
from tests.driver.checkers.linearizability.test_search import nearly
from tests.driver.checkers.thoroughness import TIMES


def _set(state, f, value, process):
    """Of what was done to an element the value is (element, whether it was there)."""
    if f == "read":
        return sorted(state), state
    after = state | {value[0]} if f == "add" else state - {value[0]} if f == "remove" else state
    return (value[0], value[0] in state), after


def _register(state, f, value, process):
    if f == "read":
        return state, state
    if f == "write":
        return value, value
    return (None, state is not None), None if f == "delete" else state


def _as_recorded(operation):
    if not isinstance(operation.value, tuple):
        return replace(operation)
    value, there = operation.value
    return replace(operation, value=value, extra={"found": there} if operation.outcome is Outcome.OK else None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("checker", "specification", "functions", "initial"),
    [
        (Linearizable(SetModel()), _set, ["add", "add", "remove", "contains", "read"], frozenset()),
        (RegisterChecker(), _register, ["write", "write", "delete", "exists", "read"], None),
    ],
    ids=["set", "register"],
)
@pytest.mark.parametrize("unique", [False, True])
def test_the_verdict_is_that_of_every_order(checker, specification, functions, initial, unique):
    rng, written, verdicts = random.Random(unique), iter(range(10**9)), [0, 0]

    def value_of(rng, f):
        value = next(written) if unique and f == "write" else rng.randint(1, 2)
        return value if f == "write" else (value, None)

    deed = every_order.behaviour(specification, functions, value_of)
    for _ in range(300 * TIMES):
        operations = nearly(rng, deed, initial, most=8, processes=4, latency_ns=9)
        right = every_order.explainable(operations, specification, initial)
        found = checker.check(History(map(_as_recorded, operations)))
        assert found.valid is (Valid.YES if right else Valid.NO), (operations, found.sentence)
        verdicts[right] += 1
    assert min(verdicts) > 20 * TIMES
