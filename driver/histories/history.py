"""Defines a history in memory: its operations, the problems of its file, and its origin.

A million operations as Python objects take a quarter of a gigabyte and more than a second. A ``History`` therefore
keeps *columns* (numpy arrays) from its reader, and creates ``Operation`` objects on demand. Each form can be converted
to the other.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.operation import NEVER as NEVER
from raftmon.driver.histories.operation import NamedProcess, Operation, Outcome
from raftmon.setup.util.grouping import group_pairs

OUTCOMES = (Outcome.OK, Outcome.FAIL, Outcome.INFO)  # a Columns.outcome is an index into this
OUTCOME_OK, OUTCOME_FAIL, OUTCOME_INFO = range(len(OUTCOMES))
READABLE = "every line is an event"
ONE_IN_FLIGHT = "one operation in flight per process"
MONOTONIC = "a monotonic clock"
TOLD = "the history tells what may have been written"
_OUTCOME_CODE = {outcome: code for code, outcome in enumerate(OUTCOMES)}

Integers = NDArray[np.int64]


@dataclass(frozen=True, slots=True)
class Problem:
    """A problem with a history. ``line`` counts from 1, and is None if the problem concerns the complete file.

    ``breaks`` is the violated assumption (see ``raftmon.driver.checkers.assumptions``), if any.
    """

    line: int | None
    sentence: str
    breaks: str | None = None

    def __str__(self) -> str:
        return self.sentence if self.line is None else f"line {self.line}: {self.sentence}"


@dataclass(slots=True)
class Meta:
    """The origin of a history.

    ``folder`` is the run's folder if the history belongs to a run (with config.json, events.jsonl, monitor.json).
    ``ordered_only`` is true if the format has no times, so that times are line numbers. ``initial`` is the value of
    every register before its first write, or a dict with the value of each key. ``initial_known`` is whether it was
    specified, because None may be such a value. ``read_as`` lists the role of each field, if the fields have other
    names than raftmon's. A history ``is_recorded`` if raftmon's own clients wrote it, so that its values are exact.
    """

    source: Path | None = None
    folder: Path | None = None
    format: str = "memory"
    lines: int = 0
    ordered_only: bool = False
    initial: Any = None
    initial_known: bool = False
    read_as: str = ""
    is_recorded: bool = False


@dataclass(slots=True)
class Values:
    """Maps objects to codes: ``objects[code]``, ``code(object)``. They are compared by ``freeze``: True is not 1."""

    objects: list[Any] = field(default_factory=list)
    _codes: dict[Any, int] = field(default_factory=dict)

    def code(self, value: Any) -> int:
        """Return the index of ``value`` in ``objects``. A new value is appended first."""
        frozen = freeze(value)
        code = self._codes.get(frozen)
        if code is None:
            code = self._codes[frozen] = len(self.objects)
            self.objects.append(value)
        return code

    def codes(self, values: Sequence[Any]) -> Iterable[int]:
        """Return ``code(value)`` for each value. Integers, texts and None take a faster path, in bulk."""
        are_plain = set(map(type, values)) <= {int, str, type(None)}
        if not are_plain:
            return map(self.code, values)

        new_values = list(dict.fromkeys(values))  # without duplicates
        if self._codes:
            new_values = [value for value in new_values if value not in self._codes]
        first_code = len(self.objects)
        new_codes = range(first_code, first_code + len(new_values))
        self._codes.update(zip(new_values, new_codes, strict=True))
        self.objects += new_values
        return map(self._codes.__getitem__, values)

    def __len__(self) -> int:
        return len(self.objects)


def is_pair(value: Any) -> bool:
    """Whether a value is a list of two items: ``[old, new]`` of a cas, or ``[key, value]``."""
    return isinstance(value, list | tuple) and len(value) == 2


def is_number(value: Any) -> bool:
    """Whether a value is a number. Booleans are not."""
    return isinstance(value, int | float) and not isinstance(value, bool)


MAX_DEPTH = 100
"""Maximal nesting of values. Python's own recursion (comparing, pickling, printing) fails for deeper ones."""


def too_deep(value: Any) -> bool:
    """Whether the nesting of lists and dicts in ``value`` exceeds MAX_DEPTH."""
    containers = [value] if isinstance(value, list | dict) else []
    for _ in range(MAX_DEPTH):
        next_level = []
        for container in containers:
            items = container.values() if isinstance(container, dict) else container
            next_level += [item for item in items if isinstance(item, list | dict)]
        if not next_level:
            return False
        containers = next_level
    return True


def freeze(value: Any) -> Any:
    """Return a hashable form of ``value``. It is equal only for JSON values of the same type (1 differs from 1.0)."""
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is list or kind is tuple:
        return ("[]", *map(freeze, value))
    if kind is dict:
        return ("{}", frozenset((freeze(key), freeze(item)) for key, item in value.items()))
    if kind is set or kind is frozenset:
        return ("#{}", frozenset(map(freeze, value)))

    try:
        hash(value)
    except TypeError:
        return (kind.__name__, repr(value))
    return (kind.__name__, value)


@dataclass(slots=True)
class Columns:
    """Operations in order of call, with one array per field. Row i of each array belongs to operation i.

    ``f`` has codes of ``f_names``, ``key`` of ``keys``, and ``outcome`` of ``OUTCOMES``. ``value`` has Python objects.
    ``return_ns`` is NEVER if there is none. ``rare`` maps rows to fields that few operations have (seen, error, extra).
    ``places[place[i]]`` is (node, host). ``clients`` are the processes with names, by their numbers.
    """

    process: Integers
    f: Integers
    f_names: list[str]
    key: Integers
    keys: Values
    value: list[Any]
    call_ns: Integers
    return_ns: Integers
    outcome: NDArray[np.int8]
    index: Integers
    place: Integers
    places: list[tuple[str | None, str | None]]
    rare: dict[int, dict[str, Any]] = field(default_factory=dict)
    clients: dict[int, NamedProcess] = field(default_factory=dict)
    ended_ns: Integers | None = None  # as ``return_ns``, but also for an unknown outcome, if the file has its time

    def __len__(self) -> int:
        return len(self.value)

    def are_of(self, functions: Collection[str]) -> NDArray[np.bool_]:
        """Return a mask of the operations with these functions."""
        mask: NDArray[np.bool_] = np.array([name in functions for name in self.f_names] or [False])[self.f]
        return mask

    def operation(self, row: int) -> Operation:
        """Build the Operation in one row, by looking up the codes of its function, key, outcome, node and host."""
        return_ns = int(self.return_ns[row])
        process = int(self.process[row])
        node, host = self.places[int(self.place[row])]
        operation = Operation(
            self.clients.get(process, process),
            self.f_names[int(self.f[row])],
            self.keys.objects[int(self.key[row])],
            self.value[row],
            int(self.call_ns[row]),
            None if return_ns == NEVER else return_ns,
            OUTCOMES[int(self.outcome[row])],
            int(self.index[row]),
            node,
            host,
        )

        # Fields that few operations have, such as an error, are not stored as columns.
        for name, value in self.rare.get(row, {}).items():
            setattr(operation, name, value)
        return operation

    def operations(self) -> list[Operation]:
        """Return all rows as Operations. It converts by column, which takes a fifth of the time."""
        process = self.process.tolist()
        if self.clients:
            process = [self.clients.get(number, number) for number in process]
        places = [self.places[code] for code in self.place.tolist()]

        operations = list(
            map(
                Operation,
                process,
                [self.f_names[code] for code in self.f.tolist()],
                [self.keys.objects[code] for code in self.key.tolist()],
                self.value,
                self.call_ns.tolist(),
                [None if return_ns == NEVER else return_ns for return_ns in self.return_ns.tolist()],
                [OUTCOMES[code] for code in self.outcome.tolist()],
                self.index.tolist(),
                [node for node, _ in places],
                [host for _, host in places],
            )
        )

        for row, fields in self.rare.items():
            for name, value in fields.items():
                setattr(operations[row], name, value)
        return operations

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> Columns:
        """Return the columns of ``operations``, in their order.

        Functions, keys and (node, host) pairs are stored as indexes into tables of their distinct values. Fields that
        few operations have go into ``rare``, by row.
        """
        rows = list(operations)
        f_names = Values()
        keys = Values()
        places = Values()
        rare: dict[int, dict[str, Any]] = {}
        for row, operation in enumerate(rows):
            if operation.has_seen or operation.error is not None or operation.extra is not None:
                rare[row] = {
                    "seen": operation.seen,
                    "has_seen": operation.has_seen,
                    "error": operation.error,
                    "extra": operation.extra,
                }

        def integers(column: Iterable[int]) -> Integers:
            return np.fromiter(column, np.int64, len(rows))

        return cls(
            process=integers(o.process for o in rows),
            f=integers(f_names.codes([o.f for o in rows])),
            f_names=f_names.objects,
            key=integers(keys.codes([o.key for o in rows])),
            keys=keys,
            value=[o.value for o in rows],
            call_ns=integers(o.call_ns for o in rows),
            return_ns=integers(NEVER if o.return_ns is None else o.return_ns for o in rows),
            outcome=np.fromiter((_OUTCOME_CODE[o.outcome] for o in rows), np.int8, len(rows)),
            index=integers(o.index for o in rows),
            place=integers(places.code((o.node, o.host)) for o in rows),
            places=places.objects,
            rare=rare,
            clients={int(o.process): o.process for o in rows if isinstance(o.process, NamedProcess)},
        )


class History:
    """Operations in order of call, with the problems found in their file, and their origin.

    Create it with ``read_history(path)``, or from operations with ``History(operations)``. Iteration yields Operations.
    ``operations`` and ``columns`` are created once, on demand. ``problems`` are errors in the file, and ``notes`` are
    unusual but harmless.
    """

    def __init__(
        self,
        operations: Iterable[Operation] | None = None,
        *,
        columns: Columns | None = None,
        problems: Iterable[Problem] = (),
        notes: Iterable[Problem] = (),
        meta: Meta | None = None,
    ) -> None:
        self._operations: list[Operation] | None = None
        if columns is None:
            self._operations = sorted(operations or (), key=lambda operation: operation.call_ns)
        self._columns = columns

        self.problems: list[Problem] = list(problems)
        self.notes: list[Problem] = list(notes)
        self.meta = meta or Meta()

    @property
    def operations(self) -> list[Operation]:
        """Return all operations, in order of call. Callers must not modify the list."""
        if self._operations is None:
            assert self._columns is not None
            self._operations = self._columns.operations()
        return self._operations

    @property
    def columns(self) -> Columns:
        """Return all operations as arrays, in order of call. Callers must not modify them."""
        if self._columns is None:
            self._columns = Columns.of(self._operations or ())
        return self._columns

    def with_operations(self, operations: Iterable[Operation]) -> History:
        """Return a history with other operations from the same file."""
        return History(operations, problems=self.problems, notes=self.notes, meta=self.meta)

    def by_key(self) -> dict[Any, list[Operation]]:
        """Return the operations of each key, in order of call. Keys are frozen."""
        return group_pairs((freeze(operation.key), operation) for operation in self.operations)

    def functions(self) -> set[str]:
        """Return the names of all functions that occur."""
        if self._columns is not None:
            return {self._columns.f_names[code] for code in np.flatnonzero(np.bincount(self._columns.f))}
        return {operation.f for operation in self._operations or ()}

    def __len__(self) -> int:
        return len(self._columns) if self._columns is not None else len(self._operations or ())

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.operations)

    def __repr__(self) -> str:
        return f"<History {len(self)} operations, {len(self.problems)} problems, {self.meta.format}>"
