"""The searches made for some models against trying every order; more of it with ``make differential``."""

import itertools
import random

import pytest

from raftmon.driver.checkers.linearizability.limits import Limits
from raftmon.driver.checkers.linearizability.models import (
    ILLEGAL,
    CasRegister,
    FifoQueue,
    KeyValue,
    Lock,
    PriorityQueue,
    Register,
    SetModel,
)
from raftmon.driver.checkers.linearizability.problem import lay_out
from raftmon.driver.checkers.linearizability.search import suited_walk
from raftmon.driver.histories.synthetic import Deed
from tests.driver.checkers import every_order
from tests.driver.checkers.linearizability.test_search import CASES, nearly
from tests.driver.checkers.making import INFO, OK, op
from tests.driver.checkers.thoroughness import TIMES
from tests.driver.checkers.zones.small_registers import small_history

SOME = 60 * TIMES
FRESH = itertools.count(1)


def _texts(token):
    functions = ["get", "get", "append", "append", "append", "put", "delete"]
    return every_order.behaviour(
        every_order.key_value, functions, lambda rng, f: "" if f in ("get", "delete") else token(rng)
    )


def _told(state, rng, process):
    """Appends tell what they found, but for some."""
    f = rng.choice(["get", "append", "append", "append", "put"])
    if f == "get":
        return Deed(f, state, state)
    word = rng.choice(["a", "b", f"{next(FRESH) % 1000} "])
    tells = f == "append" and rng.random() < 0.8
    return Deed(f, word, state + word if f == "append" else word, None, OK, state if tells else None, tells)


def _lists(state, rng, process):
    f = rng.choice(["get", "get", "append", "append", "put"])
    if f == "get":
        return Deed(f, list(state) if state else "", state)
    value = rng.randint(1, 3)
    return Deed(f, value if f == "append" else [value], (*state, value) if f == "append" else (value,))


def _list_or_text(state, f, value, process):
    if f == "get":
        return (list(state) if state else ""), state
    return value, (*state, value) if f == "append" else tuple(value)


def _queue(value_of):
    return every_order.behaviour(every_order.queue, ["enqueue", "dequeue"], lambda rng, f: value_of(rng))


KINDS = {
    **{name: CASES[name] for name in ("register", "cas-register", "key-value", "lock", "fifo-queue", "stack")},
    "texts that begin alike": (KeyValue(), _texts(lambda rng: rng.choice(["a", "ab", "b", "ba"])), ""),
    "texts that come once": (KeyValue(), _texts(lambda rng: f"{next(FRESH) % 1000} "), ""),
    "numbers as texts": (KeyValue(), _texts(lambda rng: str(rng.randrange(1, 40))), ""),
    "texts that begin with some": (KeyValue("ab"), _texts(lambda rng: rng.choice(["a", "ab", "b"])), "ab"),
    "appends that tell the text": (KeyValue(), _told, ""),
    "lists": (KeyValue(), _lists, (), _list_or_text),
    "values that come once": (FifoQueue(), _queue(lambda rng: next(FRESH)), (), every_order.queue),
    "some that come once": (FifoQueue(), _queue(lambda rng: rng.choice([1, next(FRESH)])), (), every_order.queue),
}


def _is_linearization(problem, order, model):
    """Whether ``order`` holds all definite operations, keeps who ended before whom began, and answers as the model."""
    state, begun = model.initial(), -(10**18)
    for number in order:
        state = model.step(state, problem.steps.operations[problem.steps.kinds[number]])
        if state is ILLEGAL or (number < problem.definite and problem.returns[number] < begun):
            return False
        begun = max(begun, problem.calls[number])
    return set(range(problem.definite)) <= set(order) and len(set(order)) == len(order)


@pytest.mark.parametrize("name", KINDS)
def test_the_verdict_is_that_of_every_order_and_the_order_found_is_a_linearization(name):
    model, deed, initial, *specification = KINDS[name]
    specification = specification[0] if specification else every_order.key_value
    rng = random.Random(name)
    verdicts = [0, 0]
    for _ in range(SOME):
        operations = nearly(rng, deed, initial, most=9, processes=5, latency_ns=12)
        problem = lay_out(operations, model)
        found, order, _, reason, _ = suited_walk(model)(problem, Limits())
        right = every_order.explainable(operations, specification, initial)
        assert (found, reason) == (right, ""), operations
        assert not found or _is_linearization(problem, order, model), (operations, order)
        verdicts[right] += 1
    assert min(verdicts) > SOME / 30


def test_registers_with_failed_cas_that_do_not_say_what_they_found():
    rng, model = random.Random(1), CasRegister()
    for _ in range(5 * SOME):
        operations = small_history(rng, tell=rng.choice([0.0, 1.0]), delete=rng.choice([0, 0.2]), size=(3, 9))
        problem = lay_out(operations, model)
        found, order, *_ = suited_walk(model)(problem, Limits())
        assert found == every_order.explainable(operations, every_order.register, None), operations
        assert not found or _is_linearization(problem, order, model), (operations, order)


def test_a_model_whose_steps_are_its_own_has_no_search_that_was_made_for_another():
    class Forgetful(CasRegister):
        def step(self, state, operation):
            return state

    class Lazy(FifoQueue):
        def prepare(self, operation):
            return None

    class Renamed(Lock):
        name = "mutex"

    assert suited_walk(Forgetful()) is None
    assert suited_walk(Lazy()) is None
    assert suited_walk(SetModel()) is None
    assert suited_walk(PriorityQueue()) is None
    assert suited_walk(Register()) is not None


def _walked(model, *operations):
    found, _, _, reason, entered = suited_walk(model)(lay_out(operations, model), Limits())
    return found, reason, entered


@pytest.mark.parametrize("clients", [10, 40])
def test_operations_that_all_happen_at_once_cost_no_more_than_others(clients):
    """Factorially many orders, and the answers tell which."""
    together = [op(n, "enqueue", n, n, 100 + n) for n in range(clients)]
    taken = [op(0, "dequeue", n, 300 - 2 * n, 301 - 2 * n) for n in range(clients)]
    never = op(99, "dequeue", None, 200, None, outcome=INFO)
    found, reason, entered = _walked(FifoQueue(), *together, never, *taken)
    assert (found, reason) == (True, "")
    assert entered < 3 * clients
    texts = [op(n, "append", f"{n};", n, 100 + n) for n in range(clients)]
    said = "".join(f"{n};" for n in reversed(range(clients)))
    more = [op(0, "get", said, 200, 201), op(0, "put", "z", 202, 203)]
    found, reason, entered = _walked(KeyValue(), *texts, *more)
    assert (found, reason) == (True, "")
    assert entered < 3 * clients
    more[0].value = said.replace("3;", "")
    assert _walked(KeyValue(), *texts, *more)[0] is False
