"""The walk, interpreted and compiled: its bit sets of several words, and its calls of the model."""

import random
from dataclasses import replace

import pytest

from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.models import ILLEGAL, Counter, KeyValue, Model
from raftmon.driver.checkers.linearizability.problem import lay_out
from raftmon.driver.checkers.linearizability.walk import LOST, Walker
from raftmon.driver.histories.synthetic import Deed, simulate
from raftmon.setup.speedups.loader import twin
from tests.driver.checkers import every_order
from tests.driver.checkers.linearizability.test_search import CASES, hard, nearly, spoil
from tests.driver.checkers.making import INFO, op
from tests.support.machine import needs_compiler


def walk(problem, limits):
    return Walker(problem).run(limits)


def compiled(problem, limits):
    return twin("raftmon.driver.checkers.linearizability._walk").Walker(problem).run(limits)


BOTH = [walk, pytest.param(compiled, marks=needs_compiler)]


@needs_compiler
@pytest.mark.parametrize("name", CASES)
@pytest.mark.parametrize("clients", [3, 8])
def test_both_walks_are_the_same(name, clients):
    model, deed, initial, _ = CASES[name]
    rng = random.Random(f"{name} {clients}")
    for _ in range(150):
        made = simulate(deed, initial, rng.randint(3, 20), clients, rng, indefinite=rng.choice([0, 0.3])).operations
        operations = [replace(operation) for operation in made]
        for _ in range(rng.choice([0, 1, 3])):
            spoil(operations, rng)
        limits = Limits(memory_mb=None)
        assert compiled(lay_out(operations, model), limits) == walk(lay_out(operations, model), limits)


@needs_compiler
def test_both_walks_are_the_same_where_one_operation_lasts_beside_hundreds():
    rng = random.Random(1)
    for length in (29, 30, 31, 59, 60, 61, 400):
        operations = [op(0, "add", 1000, 0, 10 * length + 20)]
        total = 0
        for number in range(length):
            total += number % 3
            f, value = ("add", number % 3) if rng.random() < 0.7 else ("read", total - number % 3)
            total -= number % 3 if f == "read" else 0
            operations.append(op(1 + number % 2, f, value, 10 * number + 5, 10 * number + 12))
        problem = lay_out(operations, Counter())
        assert compiled(problem, Limits()) == walk(lay_out(operations, Counter()), Limits())


class _WithPings(Model):
    """Another model with a further operation, which is always legal and changes nothing."""

    def __init__(self, model):
        self._model = model

    def initial(self):
        return self._model.initial()

    def prepare(self, operation):
        return "ping" if operation.f == "ping" else self._model.prepare(operation)

    def observes(self, operation):
        return operation == "ping" or self._model.observes(operation)

    def step(self, state, operation):
        return state if operation == "ping" else self._model.step(state, operation)


@pytest.mark.slow
@pytest.mark.parametrize("one", BOTH)
@pytest.mark.parametrize("name", ["cas-register", "stack"])
def test_candidates_that_are_several_words_apart_get_the_verdict_of_every_order(name, one):
    model, deed, initial, specification = CASES[name]
    rng, verdicts = random.Random(name), [0, 0]
    for _ in range(400):
        operations = nearly(rng, deed, initial, processes=6)
        right = every_order.explainable(operations, specification, initial)
        verdicts[right] += 1
        spread = []
        for operation in operations:
            ping = op(9, "ping", None, operation.call_ns, operation.call_ns)
            spread += [operation, *[ping] * rng.choice([0, 14, 28, 29, 30, 59])]
        assert one(lay_out(spread, _WithPings(model)), Limits())[0] == right, operations
    assert min(verdicts) > 20


def test_a_walk_that_was_given_up_restarts_like_a_new_one():
    operations = [*hard(6), op(7, "add", 3**7, 0, None, outcome=INFO)]
    walker = Walker(lay_out(operations, Counter()))
    assert walker.run(Limits(), patience=1)[3] == LOST
    walker.restart()
    assert walker.run(Limits()) == walk(lay_out(operations, Counter()), Limits())


def append_deed(state, rng, process):
    if rng.random() < 0.5:
        return Deed("get", state, state)
    text = f"x{process} {rng.randrange(10**6)}y"
    return Deed("append", text, state + text)


class _Blind(KeyValue):
    """A model that knows of no barren states."""

    def barren(self, definite, optional):
        return None


@pytest.mark.slow
def test_barren_states_change_no_answer():
    rng, wrong = random.Random(3), 0
    for _ in range(400):
        made = simulate(append_deed, "", rng.randint(4, 16), 4, rng, indefinite=rng.choice([0, 0.2])).operations
        operations = [replace(operation) for operation in made]
        for _ in range(rng.choice([0, 1, 2])):
            spoil(operations, rng)
        found, blind = (walk(lay_out(operations, model), Limits()) for model in (KeyValue(), _Blind()))
        assert found[0] == blind[0]
        wrong += not found[0]
    assert 40 < wrong < 360


@pytest.mark.parametrize("one", BOTH)
def test_a_model_is_asked_once_for_each_state_and_kind_of_operation(one):
    asked = []

    class Counting(Model):
        def initial(self):
            return 0

        def prepare(self, operation):
            return (operation.f, operation.value)

        def step(self, state, operation):
            asked.append((state, operation))
            return state + 1 if operation[0] == "up" else ILLEGAL

    operations = [op(n, "up" if n < 6 else "down", None, 0, 100) for n in range(8)]
    assert not one(lay_out(operations, Counting()), Limits())[0]
    assert len(asked) == len(set(asked)) > 6


@pytest.mark.parametrize("one", BOTH)
def test_what_a_model_raises_comes_out_of_the_walk(one):
    class Broken(Counter):
        def step(self, state, operation):
            raise ZeroDivisionError("the model's own")

    with pytest.raises(ZeroDivisionError, match="own"):
        one(lay_out([op(0, "add", 1, 0, 1)], Broken()), Limits())
