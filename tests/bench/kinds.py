"""Histories of each kind that the checkers judge, right or with one wrong answer, of any size.

``KINDS`` has what clients do; ``made`` a history of it. Where values repeat they are few, so that an answer may come
from many operations; ``unique`` ones come once.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from raftmon.driver.histories.history import History
from raftmon.driver.histories.operation import Operation, Outcome
from raftmon.driver.histories.synthetic import Behaviour, Deed, simulate
from tests.support.register_deeds import register_deeds

_MAX_INSIDE = 30  # values in a container, elements in a set


@dataclass(frozen=True, slots=True)
class Kind:
    """``behaviour`` makes what clients do anew for each history; ``checker`` is the name of who judges it."""

    checker: str
    behaviour: Callable[[], Behaviour]
    initial: Any


def _fresh() -> Callable[[random.Random], int]:
    numbers = iter(range(1, 1 << 62))
    return lambda rng: next(numbers)


def _few(rng: random.Random) -> int:
    return rng.randint(1, 5)


def _shuffled() -> Callable[[random.Random], int]:
    """Each value once, in no order."""
    taken: set[int] = set()

    def value(rng: random.Random) -> int:
        while True:
            one = rng.randrange(10**9)
            if one not in taken:
                taken.add(one)
                return one

    return value


def _few_registers() -> Behaviour:
    """Jepsen's usual test: reads, writes and cas of five values; a cas that fails does not say what it found."""

    def behave(state: Any, rng: random.Random, process: int) -> Deed:
        choice, value = rng.random(), _few(rng)
        if choice < 0.33:
            return Deed("read", state, state)
        if choice < 0.66:
            return Deed("write", value, value)
        expected = _few(rng)
        right = expected == state
        return Deed("cas", [expected, value], value if right else state, None, Outcome.OK if right else Outcome.FAIL)

    return behave


def _texts(put: float, keys: int = 1) -> Behaviour:
    """Gets and appends as in Porcupine's test data, a share ``put`` of the changes being puts."""

    def behave(state: Any, rng: random.Random, process: int) -> Deed:
        key, held = str(rng.randrange(keys)), dict(state)
        if rng.random() < 0.5:
            return Deed("get", held.get(key, ""), state, key)
        text = f"x {process} {rng.randrange(10**6)} y"
        f = "put" if rng.random() < put else "append"
        held[key] = text if f == "put" else held.get(key, "") + text
        return Deed(f, text, tuple(held.items()), key)

    return behave


def _container(put: str, take: str, make: Callable[[], Callable[[random.Random], int]]) -> Callable[[], Behaviour]:
    def behaviour() -> Behaviour:
        value_of = make()

        def behave(state: Any, rng: random.Random, process: int) -> Deed:
            if len(state) < _MAX_INSIDE and rng.random() < 0.5:
                value = value_of(rng)
                return Deed(put, value, tuple(sorted((*state, value))) if put == "insert" else (*state, value))
            if not state:
                return Deed(take, None, state)
            first = put == "enqueue"
            return Deed(take, state[0 if first else -1], state[1:] if first else state[:-1])

        return behave

    return behaviour


def _set(remove: float) -> Behaviour:
    value_of = _fresh()

    def behave(state: Any, rng: random.Random, process: int) -> Deed:
        choice = rng.random()
        if choice < 0.5 or (len(state) >= _MAX_INSIDE and not remove):
            return Deed("read", sorted(state), state)
        if state and (choice < 0.5 + remove or len(state) >= _MAX_INSIDE):
            value = rng.choice(sorted(state))
            return Deed("remove", value, state - {value})
        value = value_of(rng)
        return Deed("add", value, state | {value})

    return behave


def _counter(state: Any, rng: random.Random, process: int) -> Deed:
    if rng.random() < 0.5:
        return Deed("read", state, state)
    amount = rng.randint(1, 5)
    return Deed("add", amount, state + amount)


def _lock(state: Any, rng: random.Random, process: int) -> Deed:
    if state == process:
        return Deed("release", None, None)
    if state is None:
        return Deed("acquire", None, process)
    return Deed("acquire", None, state, None, Outcome.FAIL)


def _transactions(make: Callable[[], Callable[[random.Random], int]]) -> Callable[[], Behaviour]:
    def behaviour() -> Behaviour:
        value_of = make()

        def behave(state: Any, rng: random.Random, process: int) -> Deed:
            held, parts = dict(state), []
            for key in rng.sample(range(5), rng.randint(1, 3)):
                if rng.random() < 0.5:
                    held[key] = value_of(rng)
                    parts.append(["w", key, held[key]])
                else:
                    parts.append(["r", key, held.get(key)])
            return Deed("txn", parts, tuple(sorted(held.items())))

        return behave

    return behaviour


KINDS: dict[str, Kind] = {
    "register, unique values": Kind("register", register_deeds, {}),
    "register, unique values, mute failed cas": Kind("register", lambda: register_deeds(tell=0.0), {}),
    "register, five values": Kind("register", _few_registers, None),
    "texts, get and append": Kind("linearizable-key-value", lambda: _texts(0.0), ()),
    "texts, with puts": Kind("linearizable-key-value", lambda: _texts(0.1), ()),
    "set, add only": Kind("linearizable-set", lambda: _set(0.0), frozenset()),
    "set, with remove": Kind("linearizable-set", lambda: _set(0.2), frozenset()),
    "FIFO queue, unique values": Kind("linearizable-fifo-queue", _container("enqueue", "dequeue", _fresh), ()),
    "FIFO queue, five values": Kind("linearizable-fifo-queue", _container("enqueue", "dequeue", lambda: _few), ()),
    "stack, unique values": Kind("linearizable-stack", _container("push", "pop", _fresh), ()),
    "stack, five values": Kind("linearizable-stack", _container("push", "pop", lambda: _few), ()),
    "priority queue, unique values": Kind(
        "linearizable-priority-queue", _container("insert", "extract-max", _shuffled), ()
    ),
    "priority queue, five values": Kind(
        "linearizable-priority-queue", _container("insert", "extract-max", lambda: _few), ()
    ),
    "counter": Kind("linearizable-counter", lambda: _counter, 0),
    "lock": Kind("linearizable-lock", lambda: _lock, None),
    "transactions, unique values": Kind("linearizable-multi-register", _transactions(_fresh), ()),
    "transactions, five values": Kind("linearizable-multi-register", _transactions(lambda: _few), ()),
}

_ANSWERS = frozenset(("read", "get", "dequeue", "pop", "extract-max"))


def made(
    kind: str, operations: int, clients: int, *, indefinite: float = 0.0, wrong: bool = False, seed: int = 1
) -> History:
    """A history of ``kind``. A wrong one has one answer that another operation, long before, had got."""
    one = KINDS[kind]
    rng = random.Random(f"{kind} {operations} {clients} {indefinite} {seed}")
    history = simulate(one.behaviour(), one.initial, operations, clients, rng, indefinite=indefinite)
    if not wrong:
        return history
    rows = history.operations
    answered = [row for row in rows if row.outcome is Outcome.OK and (row.f in _ANSWERS or row.f == "txn")]
    late = answered[len(answered) * 2 // 3 :]
    for row in late:
        other = _earlier(row, answered[: len(answered) // 3])
        if other is not None:
            row.value = other
            return History(rows)
    if one.checker == "linearizable-lock":  # two holders
        held = [row for row in rows if row.f == "acquire" and row.outcome is Outcome.OK]
        held[len(held) * 2 // 3].process = 10**6
        return History(rows)
    raise ValueError(f"no answer of {kind} to change")


def _earlier(row: Operation, before: list[Operation]) -> Any:
    if row.f == "txn":
        return _transaction_earlier(row, before)
    for other in before:
        if other.f == row.f and other.key == row.key and other.value != row.value and other.value and row.value:
            return other.value
    return None


def _transaction_earlier(row: Operation, before: list[Operation]) -> Any:
    for place, (f, key, value) in enumerate(row.value):
        for other in before if f == "r" else ():
            for kind, register, held in other.value:
                if kind == "r" and register == key and held != value and held is not None:
                    parts = [list(part) for part in row.value]
                    parts[place][2] = held
                    return parts
    return None
