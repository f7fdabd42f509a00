"""Prepares a history for the search: operations and states become small integers."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from raftmon.driver.checkers.linearizability.model import ILLEGAL, Model
from raftmon.driver.histories.operation import Operation


class Steps:
    """The states reached so far, numbered from 0 (the initial one), and the model's steps between them.

    Operations of the same kind (equal when prepared, and printed alike) have the same results.
    """

    def __init__(self, model: Model, prepared: Sequence[Any], barren: Callable[[Any], bool] | None) -> None:
        """Number the distinct operations and the initial state, so that the search can work with small integers.

        ``barren`` tests whether a state is a dead end.
        """
        self._step = model.step
        self._is_barren = barren
        self.operations: list[Any] = []  # one of each kind
        self.states: list[Any] = []
        self.barren: list[bool] = []  # by state: whether no remaining observation can become legal (``Model.barren``)
        self._numbers: dict[Any, int] = {}
        kinds: dict[Hashable, int] = {}
        self.kinds = [self._kind(operation, kinds) for operation in prepared]
        self._number(model.initial())

    def _kind(self, prepared: Any, kinds: dict[Hashable, int]) -> int:
        """Return a number that all equal operations share. The first is added to ``kinds`` and ``operations``."""
        next_number = len(self.operations)
        if isinstance(prepared, tuple):  # anything else is a kind of its own
            try:
                number = kinds.setdefault((prepared, repr(prepared)), next_number)  # 1 and True are equal, not the same
            except TypeError:  # it is not hashable
                number = next_number
            if number != next_number:
                return number
        self.operations.append(prepared)
        return next_number

    def _number(self, state: Any) -> int:
        """Return the number of a state. A new state gets the next one."""
        next_number = len(self.states)
        number = self._numbers.setdefault(state, next_number)
        if number == next_number:
            self.states.append(state)
            self.barren.append(self._is_barren is not None and self._is_barren(state))
        return number

    def step(self, state: int, kind: int) -> int:
        """Return the state after an operation of ``kind``, or -1 if it is illegal. Raises what the model raises."""
        after = self._step(self.states[state], self.operations[kind])
        return -1 if after is ILLEGAL else self._number(after)


@dataclass(slots=True)
class SearchProblem:
    """Definite operations in order of their calls, then optional ones by class. Those of a class have equal effects."""

    operations: list[Operation]
    steps: Steps
    definite: int
    calls: list[int]
    returns: list[int]
    observes: list[bool]
    classes: list[range]


def lay_out(operations: Sequence[Operation], model: Model) -> SearchProblem:
    """Return the search problem for ``operations`` under ``model``.

    Definite operations come first, in order of call. Those of unknown outcome are optional, and follow in classes of
    equal effect.
    """
    definite: list[tuple[Operation, Any]] = []
    optional: dict[Hashable, list[tuple[Operation, Any]]] = {}
    for operation in sorted(operations, key=lambda operation: operation.call_ns):
        prepared = model.prepare(operation)
        if prepared is None:
            continue
        if operation.indefinite or operation.return_ns is None:
            optional.setdefault(model.signature(operation), []).append((operation, prepared))
        else:
            definite.append((operation, prepared))
    _prune(model, definite, optional)

    ordered = definite + [pair for group in optional.values() for pair in group]
    classes = []
    start = len(definite)
    for group in optional.values():
        classes.append(range(start, start + len(group)))
        start += len(group)

    prepared_all = [prepared for _, prepared in ordered]
    barren = model.barren(prepared_all[: len(definite)], prepared_all[len(definite) :])
    return SearchProblem(
        operations=[operation for operation, _ in ordered],
        steps=Steps(model, prepared_all, barren),
        definite=len(definite),
        calls=[operation.call_ns for operation, _ in ordered],
        returns=[operation.end_ns for operation, _ in definite],
        observes=[model.observes(prepared) for _, prepared in definite],
        classes=classes,
    )


def _prune(
    model: Model, definite: list[tuple[Operation, Any]], optional: dict[Hashable, list[tuple[Operation, Any]]]
) -> None:
    """Remove the optional operations that cannot help any other, according to the model."""
    pairs = [pair for group in optional.values() for pair in group]
    # The model returns one flag per optional operation, in the order in which the loop below visits them.
    keep = iter(model.prune([prepared for _, prepared in definite], [prepared for _, prepared in pairs]))
    for signature, group in list(optional.items()):
        optional[signature] = [pair for pair in group if next(keep)]
