"""Decides which operations a register's counterexample must keep, so that no other operation can explain it.

An operation finds the value of the last change before it, its *source*. A change cannot be the source if it began after
the operation's end, or if another change began after it and ended before the operation's call. A set of operations is
*closed* if each of them has all its possible sources in the set, judged only by the changes in the set. Any
linearization of the history then gives one of the set, so a closed set without a linearization is a proof.

An indefinite cas need not have happened. Its sources count only as those of an operation that may have seen its value.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from raftmon.driver.checkers.linearizability.register_models import CasRegister
from raftmon.driver.checkers.zones.observations import CAS, DELETE, MISMATCH, WRITE
from raftmon.driver.histories.history import NEVER
from raftmon.driver.histories.operation import Operation

_ANY_VALUE = object()


class RegisterSources:
    """Finds the closed sets of one register's history."""

    def __init__(self, history: Sequence[Operation], model: CasRegister) -> None:
        self._model = model
        steps = [(operation, step) for operation in history if (step := model.prepare(operation)) is not None]
        calls = [(operation.call_ns, False, operation, step) for operation, step in steps]
        ends = [(operation.end_ns, True, operation, step) for operation, step in steps if operation.end_ns != NEVER]
        self._events = sorted(calls + ends, key=lambda event: event[:2])

    def keep_closed(self, operations: list[Operation]) -> list[Operation]:
        """Return the largest closed set among these operations of the history."""
        kept = set(map(id, operations))
        count = None
        while len(kept) != count:  # a removal may affect a concurrent operation that has ended earlier
            count = len(kept)
            self._remove_unexplained(kept)
        return [operation for operation in operations if id(operation) in kept]

    def _remove_unexplained(self, kept: set[int]) -> None:
        """Remove each operation that lacks a possible source, or the last write of its value, which shows its age."""
        # The latest ends by written value: of changes that are left out, of such writes, and of kept changes.
        missing_ns: dict[Any, float] = {}
        missing_write_ns: defaultdict[Any, float] = defaultdict(lambda: -math.inf)
        written_ns: defaultdict[Any, float] = defaultdict(lambda: -math.inf, {self._model.initial_value: math.inf})
        replaced: defaultdict[Any, set[Any]] = defaultdict(set)  # the expected values of indefinite swaps, by new value
        last_change_ns = -math.inf  # the latest call of a kept change that has ended
        sources_from_ns: dict[int, float] = {}

        for _, is_end, operation, step in self._events:
            kind, saw, wrote = step
            if not is_end:
                sources_from_ns[id(operation)] = last_change_ns
            elif kind != WRITE and id(operation) in kept:
                values = {_ANY_VALUE} if kind in (MISMATCH, DELETE) else _trace_back(saw, replaced)
                missing = values & missing_ns.keys()
                lacks_source = any(missing_ns[value] >= sources_from_ns[id(operation)] for value in missing)
                if lacks_source or (saw in missing and missing_write_ns[saw] >= written_ns[saw]):
                    kept.remove(id(operation))

            if self._model.observes(step):
                continue
            if id(operation) not in kept:
                for value in (wrote, _ANY_VALUE):
                    missing_ns[value] = max(operation.end_ns, missing_ns.get(value, -math.inf))
                if kind == WRITE:
                    missing_write_ns[wrote] = max(operation.end_ns, missing_write_ns[wrote])
            elif is_end:
                last_change_ns = max(last_change_ns, operation.call_ns)
            elif operation.end_ns != NEVER:
                written_ns[wrote] = max(operation.end_ns, written_ns[wrote])
            elif kind == CAS:
                replaced[wrote].add(saw)


def _trace_back(value: Any, replaced: defaultdict[Any, set[Any]]) -> set[Any]:
    """Return a value, and all that a series of indefinite compare-and-sets may have turned into it."""
    values = {value}
    while earlier := set().union(*(replaced[each] for each in values)) - values:
        values |= earlier
    return values
