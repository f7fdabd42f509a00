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
from raftmon.driver.histories.history import NEVER, OUTCOME_FAIL, Columns, History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

_USUAL_DEFAULTS = frozenset(map(freeze, (0, 0.0, False, "", "0", [], {})))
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
            is_per_key = isinstance(initial, dict) and initial
            held = ", ".join(f"{k}: {value_text(v)}" for k, v in initial.items()) if is_per_key else value_text(initial)
            return (
                f"{held} was there before anything was written, and if registers hold that at first nothing is "
                f"wrong: say so with {initial_option(initial)}, or with --initial null if they hold nothing"
            )
        return None


def starting_at(history: History, initial: Any) -> History:
    """Return ``history`` with ``initial`` as the initial value of its registers."""
    meta = replace(history.meta, initial=initial, initial_known=True)
    return History(columns=history.columns, problems=history.problems, notes=history.notes, meta=meta)


def check_with_initial_values(checker: Checker, history: History, beginnings: Beginnings | None) -> Result:
    """Return the checker's result. If registers have different initial values, they are checked in groups."""
    initial = history.meta.initial
    if beginnings is None or not beginnings.by_key or not isinstance(initial, dict) or not initial:
        return checker.check(history)
    if not {str(key) for key in history.columns.keys.objects if key is not None}.issuperset(map(str, initial)):
        return checker.check(history)  # the initial value is a map
    if hasattr(checker, "level"):  # only linearizability can be checked for each key separately
        sentence = "unknown: --initial with a value for each register is for --level linearizable; give one for all"
        return Result(Valid.UNKNOWN, checker.name, sentence)

    initial_by_key = {str(key): value for key, value in initial.items()}
    groups: dict[Any, list[Operation]] = {}
    for operation in history.operations:
        groups.setdefault(freeze(initial_by_key.get(str(operation.key))), []).append(operation)
    results = [
        checker.check(starting_at(history.with_operations(group), initial_by_key.get(str(group[0].key))))
        for group in groups.values()
    ]

    worst = min(results, key=lambda result: BY_GRAVITY.index(result.valid))
    for name in ("operations", "keys", "indefinite"):
        if name in worst.details:
            worst.details[name] = sum(result.details.get(name, 0) for result in results)
    if worst.valid is Valid.YES:
        worst.sentence = f"valid: {len(history)} operations are right, given what each register held at first"
    return worst


def _failed_write_times(columns: Columns) -> dict[tuple[int, Any], int]:
    """Return when each value was first given to a write that certainly failed: (code of the key, value) -> call."""
    writes = [FUNCTIONS.get(name) in (WRITE, CAS) for name in columns.f_names]
    rows = [row for row in np.flatnonzero(columns.outcome == OUTCOME_FAIL).tolist() if writes[columns.f[row]]]
    values = ((row, freeze(written_value(columns.operation(row)))) for row in reversed(rows))
    return {(int(columns.key[row]), value): int(columns.call_ns[row]) for row, value in values}


def _find_early_reads(seen: Observations) -> tuple[dict[int, list[tuple[int, int]]], set[int]]:
    """Return the reads that may have seen an initial value, and the keys that were certainly empty initially.

    The reads are pairs of return time and value code, by key.
    """

    def earliest(kinds: tuple[int, ...], times: Any) -> Any:
        """Return for each row the least of these times, of the operations of these kinds on its key."""
        rows = np.flatnonzero(np.isin(seen.kind, kinds))
        least = np.full(int(seen.key.max(initial=-1)) + 1, NEVER, np.int64)
        np.minimum.at(least, seen.key[rows], times[rows])
        return least[seen.key]

    changes = (WRITE, CAS, DELETE)
    is_read = (seen.saw >= 0) & np.isin(seen.kind, (READ, CAS)) & ~seen.indefinite
    # after a delete, a key may have its initial value again
    usual = (
        [code for code, value in enumerate(seen.values) if freeze(value) in _USUAL_DEFAULTS]
        if DELETE in seen.kind
        else []
    )
    reappeared = (
        np.isin(seen.saw, usual) & ~np.isin(seen.saw, seen.wrote) & (seen.return_ns > earliest((DELETE,), seen.call_ns))
    )
    rows = np.flatnonzero(is_read & ((seen.call_ns <= earliest(changes, seen.return_ns)) | reappeared))
    empty = (seen.saw[rows] == seen.initial) & (seen.return_ns[rows] < earliest(changes, seen.call_ns)[rows])

    early_reads: dict[int, list[tuple[int, int]]] = {}
    for row in rows[np.argsort(seen.return_ns[rows], kind="stable")].tolist():
        early_reads.setdefault(int(seen.key[row]), []).append((int(seen.return_ns[row]), int(seen.saw[row])))
    return early_reads, set(seen.key[rows[empty]].tolist())


def _guess_register_values(history: History) -> Iterator[Any]:
    """Yield initial values for all registers, then a dict with the value of each."""
    seen = observe(history.columns, None)
    early_reads, empty_keys = _find_early_reads(seen)
    first_seen_ns = {
        key: {value: end for end, value in reversed(reads) if value != seen.initial}
        for key, reads in early_reads.items()
        if key not in empty_keys
    }

    refused = _failed_write_times(history.columns)
    rows = np.flatnonzero(np.isin(seen.kind, (WRITE, CAS)))[::-1]  # so that the first write of a value is kept
    wrote = zip(seen.key[rows].tolist(), seen.wrote[rows].tolist(), strict=True)
    first_write_ns = dict(zip(wrote, seen.call_ns[rows].tolist(), strict=True))
    values_repeat = len(first_write_ns) < len(rows)

    candidates: dict[int, list[int]] = {}
    for key, values in first_seen_ns.items():
        ranked = []
        for value, end in values.items():
            pair = (key, freeze(seen.values[value]))
            written = first_write_ns.get((key, value), NEVER) <= end
            # a value can only come from a failed write, unless it is usual, or values are written repeatedly
            aborted = (
                refused.get(pair, NEVER) <= end and not written and not values_repeat and pair[1] not in _USUAL_DEFAULTS
            )
            if not aborted:
                ranked.append((written, end, value))  # values that no client can have written by then come first
        if ranked:
            candidates[key] = [value for _, _, value in sorted(ranked)]

    if not empty_keys:
        common = Counter(value for values in candidates.values() for value in values)
        yield from (seen.values[value] for value, _ in common.most_common(_MOST_TRIED))
    by_key = {history.columns.keys.objects[key]: seen.values[values[0]] for key, values in candidates.items()}
    if (
        0 < len(by_key) <= _MOST_NAMED
        and None not in by_key
        and (empty_keys or len(set(map(freeze, by_key.values()))) > 1)
    ):
        yield by_key


def _guess_from_early_reads(history: History) -> Iterator[Any]:
    """Yield the values that were read before the first change: one for all keys, or a dict if they differ."""
    initial_by_key: dict[Any, Any] = {}
    for operations in history.by_key().values():
        first_change_ns = min(
            (operation.call_ns for operation in operations if operation.f not in READS), default=NEVER
        )
        for operation in operations:
            if (
                operation.f in READS
                and operation.ok
                and operation.return_ns is not None
                and operation.return_ns < first_change_ns
            ):
                initial_by_key[operation.key] = operation.value
                break
        else:
            counter_start = _infer_counter_start(operations)
            if counter_start is not None:
                initial_by_key[operations[0].key] = counter_start

    if any(initial_by_key.values()):
        if len(set(map(freeze, initial_by_key.values()))) == 1:
            yield next(iter(initial_by_key.values()))
        elif len(initial_by_key) <= _MOST_NAMED:
            yield initial_by_key


def _infer_counter_start(operations: list[Operation]) -> int | None:
    """Return a counter's initial value by the first changes that returned a value. None if it may have been set."""
    first_change_ns = min((operation.end_ns for operation in operations if operation.f not in READS), default=NEVER)
    counts_down = operations[0].f.startswith("dec")
    previous_values = [
        operation.value[1] + (operation.value[0] if operation.f.startswith("dec") else -operation.value[0])
        for operation in operations
        if operation.f.endswith(AND_GET) and operation.ok and operation.call_ns <= first_change_ns
        if is_pair(operation.value) and set(map(type, operation.value)) == {int}
    ]
    return (max if counts_down else min)(previous_values, default=None)


REGISTERS = Beginnings(_guess_register_values, by_key=True)
TRANSACTIONS = Beginnings(
    lambda history: _guess_register_values(History(part for one in history.operations for part in parts_of(one)))
)
COUNTERS = STORES = Beginnings(_guess_from_early_reads, by_key=True)
