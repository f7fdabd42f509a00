"""Finds initial values that registers may have had before the first write (``--initial``).

A history does not contain them. Jepsen's registers begin with 0, columns with a default, and stores with the data
loaded into them. A history may be wrong for empty registers, and right if they initially had the values that were seen
before the first write. Only the user knows which is true. ``Beginnings.tries`` yields possible initial values.

A value that was seen after its write had certainly failed is an aborted read, and not an initial value. The exceptions
are usual initial values, and histories that write the same few values repeatedly.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from raftmon.driver.checkers.base import BY_GRAVITY, Checker, Result, Valid
from raftmon.driver.checkers.formatting import initial_option, value_text
from raftmon.driver.checkers.register import parts_of
from raftmon.driver.checkers.wire.checker import written_value
from raftmon.driver.checkers.zones.observations import CAS, DELETE, FUNCTIONS, READ, WRITE, Observations, observe
from raftmon.driver.histories.functions import AND_GET, READS
from raftmon.driver.histories.history import NEVER, Columns, History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

_FAIL = 1  # code of Columns.outcome
_USUAL = frozenset(map(freeze, (0, 0.0, False, "", "0", [], {})))
_MOST_TRIED = 3
_MOST_NAMED = 20  # registers whose own initial values are reported


@dataclass(frozen=True, slots=True)
class Beginnings:
    """Finds possible initial values of a kind of register.

    ``tries`` yields them, the most likely first: one value for all registers, or a dict with the value of each. With
    ``by_key``, a register is an operation's key, and independent of the others.
    """

    tries: Callable[[History], Iterator[Any]]
    by_key: bool = False

    def doubt(self, check: Callable[[History], Result], history: History) -> str | None:
        """Return why a wrong ``history`` may be right, and which option decides. None if it is always wrong."""
        if history.meta.initial is not None or history.meta.initial_known:
            return None
        for initial in self.tries(history):
            if check(starting_at(history, initial)).valid is not Valid.YES:
                continue
            each = isinstance(initial, dict) and initial
            held = ", ".join(f"{k}: {value_text(v)}" for k, v in initial.items()) if each else value_text(initial)
            return (
                f"{held} was there before anything was written, and if registers hold that at first nothing is "
                f"wrong: say so with {initial_option(initial)}, or with --initial null if they hold nothing"
            )
        return None


def starting_at(history: History, initial: Any) -> History:
    """Return ``history`` with ``initial`` as the initial value of its registers."""
    meta = replace(history.meta, initial=initial, initial_known=True)
    return History(columns=history.columns, problems=history.problems, notes=history.notes, meta=meta)


def checked(checker: Checker, history: History, beginnings: Beginnings | None) -> Result:
    """Return the checker's result. If registers have different initial values, they are checked in groups."""
    initial = history.meta.initial
    if beginnings is None or not beginnings.by_key or not isinstance(initial, dict) or not initial:
        return checker.check(history)
    if not {str(key) for key in history.columns.keys.objects if key is not None}.issuperset(map(str, initial)):
        return checker.check(history)  # the initial value is a map
    if hasattr(checker, "level"):  # only linearizability can be checked for each key separately
        sentence = "unknown: --initial with a value for each register is for --level linearizable; give one for all"
        return Result(Valid.UNKNOWN, checker.name, sentence)
    held = {str(key): value for key, value in initial.items()}
    groups: dict[Any, list[Operation]] = {}
    for one in history.operations:
        groups.setdefault(freeze(held.get(str(one.key))), []).append(one)
    results = [
        checker.check(starting_at(history.with_operations(some), held.get(str(some[0].key))))
        for some in groups.values()
    ]
    worst = min(results, key=lambda result: BY_GRAVITY.index(result.valid))
    for name in ("operations", "keys", "indefinite"):
        if name in worst.details:
            worst.details[name] = sum(result.details.get(name, 0) for result in results)
    if worst.valid is Valid.YES:
        worst.sentence = f"valid: {len(history)} operations are right, given what each register held at first"
    return worst


def _refused(columns: Columns) -> dict[tuple[int, Any], int]:
    """Return when each value was first given to a write that certainly failed: (code of the key, value) -> call."""
    writes = [FUNCTIONS.get(name) in (WRITE, CAS) for name in columns.f_names]
    rows = [row for row in np.flatnonzero(columns.outcome == _FAIL).tolist() if writes[columns.f[row]]]
    values = ((row, freeze(written_value(columns.operation(row)))) for row in reversed(rows))
    return {(int(columns.key[row]), value): int(columns.call_ns[row]) for row, value in values}


def _first_looks(seen: Observations) -> tuple[dict[int, list[tuple[int, int]]], set[int]]:
    """Return (key -> (return time, value) of reads before it had certainly changed, keys that were certainly empty)."""

    def first(kinds: tuple[int, ...], times: Any) -> Any:
        """Return for each row the least of these times, of the operations of these kinds on its key."""
        rows = np.flatnonzero(np.isin(seen.kind, kinds))
        least = np.full(int(seen.key.max(initial=-1)) + 1, NEVER, np.int64)
        np.minimum.at(least, seen.key[rows], times[rows])
        return least[seen.key]

    changes = (WRITE, CAS, DELETE)
    looks = (seen.saw >= 0) & np.isin(seen.kind, (READ, CAS)) & ~seen.indefinite
    # after a delete, a key may have its initial value again
    usual = [code for code, value in enumerate(seen.values) if freeze(value) in _USUAL] if DELETE in seen.kind else []
    back = np.isin(seen.saw, usual) & ~np.isin(seen.saw, seen.wrote) & (seen.return_ns > first((DELETE,), seen.call_ns))
    rows = np.flatnonzero(looks & ((seen.call_ns <= first(changes, seen.return_ns)) | back))
    empty = (seen.saw[rows] == seen.initial) & (seen.return_ns[rows] < first(changes, seen.call_ns)[rows])
    found: dict[int, list[tuple[int, int]]] = {}
    for row in rows[np.argsort(seen.return_ns[rows], kind="stable")].tolist():
        found.setdefault(int(seen.key[row]), []).append((int(seen.return_ns[row]), int(seen.saw[row])))
    return found, set(seen.key[rows[empty]].tolist())


def _of_registers(history: History) -> Iterator[Any]:
    """Yield initial values for all registers, then a dict with the value of each."""
    seen = observe(history.columns, None)
    looks, empty = _first_looks(seen)
    first = {
        key: {value: end for end, value in reversed(some) if value != seen.initial}
        for key, some in looks.items()
        if key not in empty
    }
    refused = _refused(history.columns)
    rows = np.flatnonzero(np.isin(seen.kind, (WRITE, CAS)))[::-1]  # so that the first write of a value is kept
    wrote = zip(seen.key[rows].tolist(), seen.wrote[rows].tolist(), strict=True)
    perhaps = dict(zip(wrote, seen.call_ns[rows].tolist(), strict=True))
    again = len(perhaps) < len(rows)
    likely: dict[int, list[int]] = {}
    for key, values in first.items():
        ranked = []
        for value, end in values.items():
            pair = (key, freeze(seen.values[value]))
            written = perhaps.get((key, value), NEVER) <= end
            # a value can only come from a failed write, unless it is usual, or values are written repeatedly
            aborted = refused.get(pair, NEVER) <= end and not written and not again and pair[1] not in _USUAL
            if not aborted:
                ranked.append((written, end, value))  # values that no client can have written by then come first
        if ranked:
            likely[key] = [value for _, _, value in sorted(ranked)]
    if not empty:
        common = Counter(value for values in likely.values() for value in values)
        yield from (seen.values[value] for value, _ in common.most_common(_MOST_TRIED))
    names = {history.columns.keys.objects[key]: seen.values[values[0]] for key, values in likely.items()}
    if 0 < len(names) <= _MOST_NAMED and None not in names and (empty or len(set(map(freeze, names.values()))) > 1):
        yield names


def _of_untouched(history: History) -> Iterator[Any]:
    """Yield the values that were read before the first change: one for all keys, or a dict if they differ."""
    held: dict[Any, Any] = {}
    for operations in history.by_key().values():
        begun = min((one.call_ns for one in operations if one.f not in READS), default=NEVER)
        for one in operations:
            if one.f in READS and one.ok and one.return_ns is not None and one.return_ns < begun:
                held[one.key] = one.value
                break
        else:
            found = _before_the_first(operations)
            if found is not None:
                held[operations[0].key] = found
    if any(held.values()):
        if len(set(map(freeze, held.values()))) == 1:
            yield next(iter(held.values()))
        elif len(held) <= _MOST_NAMED:
            yield held


def _before_the_first(operations: list[Operation]) -> int | None:
    """Return a counter's initial value by the first changes that returned a value. None if it may have been set."""
    changed = min((one.end_ns for one in operations if one.f not in READS), default=NEVER)
    falls = operations[0].f.startswith("dec")
    seen = [
        one.value[1] + (one.value[0] if one.f.startswith("dec") else -one.value[0])
        for one in operations
        if one.f.endswith(AND_GET) and one.ok and one.call_ns <= changed
        if is_pair(one.value) and set(map(type, one.value)) == {int}
    ]
    return (max if falls else min)(seen, default=None)


REGISTERS = Beginnings(_of_registers, by_key=True)
TRANSACTIONS = Beginnings(
    lambda history: _of_registers(History(part for one in history.operations for part in parts_of(one)))
)
COUNTERS = STORES = Beginnings(_of_untouched, by_key=True)
