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
from raftmon.driver.checkers.zones.observations import CAS, DELETE, FUNCTIONS, READ, WRITE, Observations, observe
from raftmon.driver.histories.functions import AND_GET, READS
from raftmon.driver.histories.history import NEVER, OUTCOME_FAIL, Columns, History, freeze, is_pair
from raftmon.driver.histories.operation import Operation

_USUAL_DEFAULTS = frozenset(map(freeze, (0, 0.0, False, "", "0", [], {})))
_MAX_TRIED = 3
_MAX_NAMED = 20  # registers whose own initial values are reported


@dataclass(frozen=True, slots=True)
class Beginnings:
    """Finds possible initial values of a kind of register.

    ``tries`` yields them, the most likely first: one value for all registers, or a dict with the value of each. With
    ``by_key``, a register is an operation's key, and independent of the others.
    """

    tries: Callable[[History], Iterator[Any]]
    by_key: bool = False

    def doubt(self, check: Callable[[History], Result], history: History) -> str | None:
        """Recheck an invalid history with guessed initial values. Return advice if one makes it valid, else None."""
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

    # Keys with the same initial value are checked together.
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
        worst.sentence = f"valid: {len(history):,} operations are right, given what each register held at first"
    return worst


def _name_key(key: Any) -> Any:
    """Return a key as ``--initial`` names it. A list or a map cannot be the key of a dict."""
    return str(key) if isinstance(key, list | dict) else key


def _failed_write_times(columns: Columns) -> dict[tuple[int, Any], int]:
    """Return when each value was first given to a write that certainly failed: (code of the key, value) -> call."""
    is_write = [FUNCTIONS.get(name) in (WRITE, CAS) for name in columns.f_names]
    first_call_ns: dict[tuple[int, Any], int] = {}
    for row in np.flatnonzero(columns.outcome == OUTCOME_FAIL).tolist():
        if is_write[columns.f[row]]:
            from raftmon.driver.checkers.wire.checker import written_value

            value = freeze(written_value(columns.operation(row)))
            first_call_ns.setdefault((int(columns.key[row]), value), int(columns.call_ns[row]))
    return first_call_ns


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
    may_precede_changes = seen.call_ns <= earliest(changes, seen.return_ns)
    surely_precedes_changes = seen.return_ns < earliest(changes, seen.call_ns)

    # After a delete, a key may have its initial value again, if that is a usual default such as 0.
    defaults = []
    if DELETE in seen.kind:
        defaults = [code for code, value in enumerate(seen.values) if freeze(value) in _USUAL_DEFAULTS]
    saw_unwritten_default = np.isin(seen.saw, defaults) & ~np.isin(seen.saw, seen.wrote)
    may_follow_delete = seen.return_ns > earliest((DELETE,), seen.call_ns)

    rows = np.flatnonzero(is_read & (may_precede_changes | (saw_unwritten_default & may_follow_delete)))
    empty = (seen.saw[rows] == seen.initial) & surely_precedes_changes[rows]

    early_reads: dict[int, list[tuple[int, int]]] = {}
    for row in rows[np.argsort(seen.return_ns[rows], kind="stable")].tolist():
        early_reads.setdefault(int(seen.key[row]), []).append((int(seen.return_ns[row]), int(seen.saw[row])))
    return early_reads, set(seen.key[rows[empty]].tolist())


def _guess_register_values(history: History) -> Iterator[Any]:
    """Yield guesses from the earliest reads: values that all registers may have begun with, then a dict by key."""
    seen = observe(history.columns, None)
    early_reads, empty_keys = _find_early_reads(seen)
    reads_by_key = {key: reads for key, reads in early_reads.items() if key not in empty_keys}
    candidates = _rank_initial_values(history.columns, seen, reads_by_key)

    if not empty_keys:
        common = Counter(code for codes in candidates.values() for code in codes)
        yield from (seen.values[code] for code, _ in common.most_common(_MAX_TRIED))

    keys = history.columns.keys.objects
    by_key = {_name_key(keys[key]): seen.values[codes[0]] for key, codes in candidates.items()}
    fits_in_option = 0 < len(by_key) <= _MAX_NAMED and None not in by_key
    keys_differ = empty_keys or len(set(map(freeze, by_key.values()))) > 1
    if fits_in_option and keys_differ:
        yield by_key


def _rank_initial_values(
    columns: Columns, seen: Observations, early_reads: dict[int, list[tuple[int, int]]]
) -> dict[int, list[int]]:
    """Return the codes of each key's possible initial values, the most likely first.

    ``early_reads`` has (return time, value code) by key. Values that no client can have written by then rank highest.
    """
    refused_ns = _failed_write_times(columns)
    rows = np.flatnonzero(np.isin(seen.kind, (WRITE, CAS)))[::-1]  # so that the first write of a value is kept
    wrote = zip(seen.key[rows].tolist(), seen.wrote[rows].tolist(), strict=True)
    first_write_ns = dict(zip(wrote, seen.call_ns[rows].tolist(), strict=True))
    values_are_unique = len(first_write_ns) == len(rows)

    candidates: dict[int, list[int]] = {}
    for key, reads in early_reads.items():
        first_read_ns = {code: read_ns for read_ns, code in reversed(reads) if code != seen.initial}
        ranked = []
        for code, read_ns in first_read_ns.items():
            value = freeze(seen.values[code])
            was_written = first_write_ns.get((key, code), NEVER) <= read_ns
            only_refused = refused_ns.get((key, value), NEVER) <= read_ns and not was_written
            is_aborted_read = only_refused and values_are_unique and value not in _USUAL_DEFAULTS
            if not is_aborted_read:
                ranked.append((was_written, read_ns, code))
        if ranked:
            candidates[key] = [code for _, _, code in sorted(ranked)]
    return candidates


def _guess_from_early_reads(history: History) -> Iterator[Any]:
    """Yield the values that were read before the first change: one for all keys, or a dict if they differ."""
    initial_by_key: dict[Any, Any] = {}
    for operations in history.by_key().values():
        first_change_ns = min(
            (operation.call_ns for operation in operations if operation.f not in READS), default=NEVER
        )
        reads = (operation for operation in operations if operation.f in READS and operation.ok)
        early_read = next((read for read in reads if read.end_ns < first_change_ns), None)
        if early_read is not None:
            initial_by_key[_name_key(early_read.key)] = early_read.value
        else:
            counter_start = _infer_counter_start(operations)
            if counter_start is not None:
                initial_by_key[_name_key(operations[0].key)] = counter_start

    if any(initial_by_key.values()):
        if len(set(map(freeze, initial_by_key.values()))) == 1:
            yield next(iter(initial_by_key.values()))
        elif len(initial_by_key) <= _MAX_NAMED:
            yield initial_by_key


def _infer_counter_start(operations: list[Operation]) -> int | None:
    """Return a counter's initial value by undoing its first change: adding 2 gave 7, so it was 5. None if unknown."""
    first_change_ns = min((operation.end_ns for operation in operations if operation.f not in READS), default=NEVER)
    previous_values: list[int] = []
    for operation in operations:
        may_be_first = operation.ok and operation.call_ns <= first_change_ns
        if not may_be_first or not operation.f.endswith(AND_GET) or not is_pair(operation.value):
            continue
        amount, result = operation.value
        if type(amount) is int and type(result) is int:
            previous_values.append(result + amount if operation.f.startswith("dec") else result - amount)

    counts_down = operations[0].f.startswith("dec")
    return max(previous_values, default=None) if counts_down else min(previous_values, default=None)


REGISTERS = Beginnings(_guess_register_values, by_key=True)
TRANSACTIONS = Beginnings(
    lambda history: _guess_register_values(
        History(part for transaction in history.operations for part in parts_of(transaction))
    )
)
COUNTERS = STORES = Beginnings(_guess_from_early_reads, by_key=True)
