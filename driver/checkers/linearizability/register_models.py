"""Models of registers: one register, or several at once."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

from raftmon.driver.checkers.linearizability.model import (
    ILLEGAL,
    NOT,
    Effect,
    Model,
    ModelOfValue,
    compare,
    look,
    other,
    put,
)
from raftmon.driver.checkers.zones.observations import (
    CAS,
    DELETE,
    EXISTS,
    FUNCTIONS,
    MISMATCH,
    READ,
    WRITE,
    is_mismatch,
)
from raftmon.driver.histories.history import freeze
from raftmon.driver.histories.operation import Operation, was_there


class CasRegister(ModelOfValue):
    """Read, write, cas and delete of one value. After ``prepare``, DELETE is a delete that found a value."""

    name = "cas-register"
    kinds = frozenset((READ, WRITE, CAS, DELETE, EXISTS))
    functions = frozenset(FUNCTIONS)

    def prepare(self, operation: Operation) -> tuple[int, Any, Any] | None:
        """Return (kind, value seen, value written), or None if the operation proves nothing.

        The kind MISMATCH means that the register had any value except the one given as seen.
        """
        kind = FUNCTIONS.get(operation.f)
        if kind not in self.kinds:
            return None

        failed = operation.failed
        value = operation.value
        if kind == READ:
            return (READ, freeze(value), None) if operation.ok else None
        if kind == CAS:
            if failed and operation.has_seen:
                return (READ, freeze(operation.seen), None)
            if not isinstance(value, list | tuple) or len(value) != 2:
                return None
            expected, new = value
            if failed:
                return (MISMATCH, freeze(expected), None) if is_mismatch(operation) else None
            return (CAS, freeze(expected), freeze(new))

        if failed:
            return None
        if kind == WRITE:
            return (WRITE, None, freeze(value))

        # What remains are delete and exists. A missing key has the initial value.
        was_present = was_there(operation.extra) if operation.ok else None
        if was_present is False:
            return (READ, self.initial_value, None)
        if kind == EXISTS:
            return (MISMATCH, self.initial_value, None) if was_present else None
        if was_present:
            return (DELETE, self.initial_value, self.initial_value)
        return (WRITE, None, self.initial_value)

    def observes(self, operation: tuple[int, Any, Any]) -> bool:
        """Whether the operation is a read, a failed cas, or a cas of a value to itself."""
        kind, saw, wrote = operation
        return kind in (READ, MISMATCH) or (kind == CAS and saw == wrote)

    def unnoticed(self, operation: tuple[int, Any, Any], others: Sequence[tuple[int, Any, Any]]) -> bool:
        """Whether no other operation depends on the written value, so that the next change is a write."""
        wrote = operation[2]
        return all(kind not in _NEEDING_ANOTHER_VALUE and (kind == WRITE or saw != wrote) for kind, saw, _ in others)

    def prune(self, definite: Sequence[tuple[int, Any, Any]], optional: Sequence[tuple[int, Any, Any]]) -> list[bool]:
        """Return whether to keep each operation of unknown outcome: true if its write may have been observed."""
        if any(kind in _NEEDING_ANOTHER_VALUE for kind, _, _ in definite):
            # An operation such as a failed cas may have seen any value.
            return [True] * len(optional)

        seen = {saw for kind, saw, _ in definite if kind != WRITE}
        # An indefinite cas whose new value is needed makes its expected value needed too.
        waiting = [(saw, wrote) for kind, saw, wrote in optional if kind == CAS]
        while True:
            further = {saw for saw, wrote in waiting if wrote in seen} - seen
            if not further:
                return [wrote in seen for _, _, wrote in optional]
            seen |= further

    def effects(self, definite: Sequence[Any], optional: Sequence[Any]) -> list[Effect]:
        """Return the effects on the register's value."""
        return [_EFFECTS[kind](saw, wrote) for kind, saw, wrote in (*definite, *optional)]

    def step(self, state: Any, operation: tuple[int, Any, Any]) -> Any:
        """Return the register's value after an operation, or ILLEGAL if the operation cannot have found ``state``."""
        kind, saw, wrote = operation
        if kind == WRITE:
            return wrote
        if kind in _NEEDING_ANOTHER_VALUE:
            # A failed cas, or a delete that removed something. Here ``saw`` is the value that was not there.
            if saw == state:
                return ILLEGAL
            return state if kind == MISMATCH else wrote
        if saw != state:
            return ILLEGAL
        return wrote if kind == CAS else state


_NEEDING_ANOTHER_VALUE = (MISMATCH, DELETE)
"""The kinds that are possible at any value except the one that they name."""
_EFFECTS: dict[int, Callable[[Any, Any], Effect]] = {
    READ: lambda saw, _: look(saw),
    MISMATCH: lambda saw, _: other(saw),
    DELETE: lambda saw, wrote: Effect({saw: NOT}, wrote),
    WRITE: lambda _, wrote: put(wrote),
    CAS: compare,
}


class Register(CasRegister):
    """Read and write of one value. The same value may be written more than once."""

    name = "register"
    kinds = frozenset((READ, WRITE))
    functions = frozenset(name for name, kind in FUNCTIONS.items() if kind in (READ, WRITE))


_Parts = tuple[tuple[tuple[int, Any], ...], tuple[tuple[int, Any], ...]]
_IMPOSSIBLE_VALUE = ("never",)
"""A value that no register ever holds. It marks a transaction that did not read its own write."""


class MultiRegister(Model):
    """Several registers that are read and written at once by a list of ``[f, key, value]``, where f is r or w.

    A state has the value of each register, in the order in which ``prepare`` first saw them.
    """

    name = "multi-register"

    def __init__(self, initial_values: Any = None) -> None:
        """Start with a dict of each register's value, or one value for all. Registers are numbered as they occur."""
        is_per_key = isinstance(initial_values, dict)
        self._initial_by_key = {freeze(k): freeze(v) for k, v in initial_values.items()} if is_per_key else {}
        self._default_initial = None if is_per_key else freeze(initial_values)
        self._positions: dict[Any, int] = {}
        self._initial_state: list[Any] = []  # the initial value of the register at each place

    def starting_at(self, value: Any) -> MultiRegister:
        """Return the same registers with other initial values: a dict by register, or one value for all."""
        if isinstance(value, dict):
            # The keys of JSON are texts, but the registers may be named by numbers.
            numbers = {int(key): held for key, held in value.items() if isinstance(key, str) and key.isdecimal()}
            return MultiRegister({**value, **numbers})
        return MultiRegister(value)

    def initial(self) -> Hashable:
        """Return the initial values."""
        return tuple(self._initial_state)

    def at_first(self, key: Any) -> Any:
        """Return the initial value of a register."""
        return self._initial_by_key.get(key, self._default_initial)

    def partition(self, operation: Operation) -> Hashable:
        """Return None: there is one partition, because every operation may use every register."""
        return None

    def prepare(self, operation: Operation) -> _Parts | None:
        """Reduce a transaction to what it read from others and what it wrote, each as pairs (register's index, value).

        Return None if it failed, is malformed, or did neither.
        """
        parts = operation.value
        if operation.failed or not isinstance(parts, list | tuple):
            return None
        if not all(isinstance(part, list | tuple) and len(part) == 3 for part in parts):
            return None

        saw: list[tuple[int, Any]] = []
        wrote: dict[int, Any] = {}
        for f, name, value in parts:
            key = freeze(name)
            value = freeze(value)
            if key not in self._positions:
                self._positions[key] = len(self._initial_state)
                self._initial_state.append(self.at_first(key))
            index = self._positions[key]

            if FUNCTIONS.get(f) != READ:
                wrote[index] = value
            elif operation.ok and index not in wrote:
                saw.append((index, value))
            elif operation.ok and wrote[index] != value:
                saw.append((index, _IMPOSSIBLE_VALUE))  # it missed its own write, so no state may accept it
        return (tuple(saw), tuple(wrote.items())) if saw or wrote else None

    def observes(self, operation: _Parts) -> bool:
        """Whether the operation only reads."""
        return not operation[1]

    def step(self, state: tuple[Any, ...], operation: _Parts) -> Any:
        """Return all registers' values after a transaction, or ILLEGAL if it read other values than ``state`` has."""
        if len(state) < len(self._initial_state):
            # Further registers have become known since this state was made.
            state = (*state, *self._initial_state[len(state) :])
        saw, wrote = operation
        for index, value in saw:
            if state[index] != value:
                return ILLEGAL

        if not wrote:
            return state
        values = list(state)
        for index, value in wrote:
            values[index] = value
        return tuple(values)
