"""Checks registers: with zones if values are unique, and with a search for the other keys.

Most keys of most histories are decided by ``zones`` in O(n log n). The search (``search.py``, within its limits) checks
keys in which a value was written twice, a delete cannot be distinguished from another by its revision, or a failed cas
did not report what it found, and is not explained by the zones (``binding_mismatches``).

Values may come with versions, as jepsen.etcd's register test writes them: a write is invoked with ``[nil, value]``, a
cas with ``[nil, [old, new]]``, and completed with the version in place of the nil; a read returns ``[version, value]``.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import numpy as np

from raftmon.driver.checkers.base import Counterexample, Result, Valid
from raftmon.driver.checkers.formatting import timeline, value_text
from raftmon.driver.checkers.linearizability.explain import (
    EXPLAIN_S,
    SearchingChecker,
    describe_violation,
    find_offender,
    name_violation,
    shrink,
)
from raftmon.driver.checkers.linearizability.linearizable import Linearizable, SearchWrapper, scale_of
from raftmon.driver.checkers.linearizability.register_models import CasRegister
from raftmon.driver.checkers.unique_values import originals
from raftmon.driver.checkers.zones.observations import (
    CAS,
    FUNCTIONS,
    MISMATCH,
    READ,
    SKIP,
    WRITE,
    Observations,
    distinguish_deletes,
    observe,
)
from raftmon.driver.checkers.zones.zones import Conflict, ZoneConflict, binding_mismatches, find_violations
from raftmon.driver.histories.history import History, Integers, freeze, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.driver.quantities import counted


def _is_versioned(operation: Operation) -> bool:
    """Whether an operation fits jepsen.etcd's notation ``[version, value]``. Writes and cas have no version yet."""
    kind = FUNCTIONS.get(operation.f)
    value = operation.value
    if kind == WRITE:
        return is_pair(value) and value[0] is None
    if kind == CAS:
        return is_pair(value) and value[0] is None and is_pair(value[1])
    if kind == READ and operation.ok:
        return is_pair(value) and (value[0] is None or (isinstance(value[0], int) and not isinstance(value[0], bool)))
    return True


def without_versions(history: History) -> History | None:
    """Return the history with ``value`` for each ``[version, value]``, or None unless all operations have that form."""
    columns = history.columns
    is_change = [FUNCTIONS.get(name) in (WRITE, CAS) for name in columns.f_names]
    first = next((row for row, f in enumerate(columns.f.tolist()) if is_change[f]), None)
    if first is None or not _is_versioned(columns.operation(first)):
        return None  # decided without creating all operations

    operations = history.operations
    has_writes = any(FUNCTIONS.get(operation.f) == WRITE for operation in operations)
    if not has_writes or not all(map(_is_versioned, operations)):
        return None

    plain = []
    for operation in operations:
        has_version = operation.f in FUNCTIONS and is_pair(operation.value)
        plain.append(replace(operation, value=operation.value[1]) if has_version else operation)
    return history.with_operations(plain)


def version_conflict(history: History) -> tuple[Operation, Operation] | None:
    """Return two reads of a key with the same version and different values, or None. The history must have versions."""
    first: dict[Any, Operation] = {}
    for operation in history.operations:
        if FUNCTIONS.get(operation.f) != READ or not operation.ok:
            continue
        version, value = operation.value
        if version is not None:
            before = first.setdefault((freeze(operation.key), version), operation)
            _, value_before = before.value
            if freeze(value_before) != freeze(value):
                return before, operation
    return None


_MAX_SUPPORT = 300  # operations in the proof of a violation; a longer chain of cas is not proved again


@dataclass(frozen=True, slots=True)
class RegisterChecker(SearchingChecker):
    """Checks that the registers of a history, one per key, are linearizable.

    ``observations.py`` describes the operations, and the meaning of failures. The initial value is
    ``history.meta.initial``. ``details``: ``operations``, ``keys``, ``indefinite`` (number of operations),
    ``searched_keys`` with the reason, ``left_out`` (number of operations with unknown functions or values).
    """

    name: str = "register"
    timeout_s: float | None = None
    memory_mb: float | None = None
    explain_s: float = EXPLAIN_S
    stops_by_itself: ClassVar[bool] = True

    def check(self, history: History) -> Result:
        """Check every key. The earliest violation is explained."""
        unversioned = without_versions(history)
        if unversioned is None:
            return self._check(history)

        # The values have the form [version, value]. Versions and values are checked separately.
        conflict = version_conflict(history)
        if conflict is not None:
            scale = scale_of(history)
            first, second = conflict
            sentence = f"{scale.words(first)} and {scale.words(second)} give one version two values"
            counterexample = Counterexample(conflict, sentence, first.key, second.call_ns, timeline(conflict, scale))
            return Result(Valid.NO, self.name, f"invalid: {sentence}", {"versions": True}, counterexample)

        result = self._check(unversioned)
        result.details["versions"] = True
        result.text += " (values judged; of versions only that each has one value)"
        return result

    def _check(self, history: History) -> Result:
        """Check keys with unique values by the fast algorithm ("zones"), and leave the other keys to the search."""
        columns = history.columns
        original = observe(columns, history.meta.initial)
        seen, ambiguous_deletes = distinguish_deletes(original, columns)
        keys_to_search = _repeated_keys(seen)
        keys_to_search.update(dict.fromkeys(ambiguous_deletes, "deletes that no revision tells apart"))
        details = _details(history, original)

        in_zones = ~np.isin(seen.key, np.array(sorted(keys_to_search), np.int64))
        rows = np.flatnonzero(in_zones)
        violations = find_violations(seen, rows)
        has_notation = violations and not history.meta.is_recorded
        doubt = _find_notation_doubt(violations[0], original) if has_notation else None
        if doubt is not None:
            key = columns.keys.objects[violations[0].key]
            description = describe_violation(violations[0], columns, scale_of(history), key)
            sentence = f"unknown: {doubt}. As a register's it would be: {description}"
            return Result(Valid.UNKNOWN, self.name, sentence, details)
        if violations:
            counterexample = _explain_zones(history, original, seen, violations[0], self.explain_s / 2)
            return Result(Valid.NO, self.name, f"invalid: {counterexample.sentence}", details, counterexample)

        # The fast algorithm ignores failed cas without a result. A key needs the search if one may contradict it.
        mismatches = rows[seen.kind[rows] == MISMATCH]
        for key, of_key in _rows_by_key(seen.key, rows, set(seen.key[mismatches].tolist())).items():
            if len(binding_mismatches(seen, of_key)):
                keys_to_search[key] = "failed cas that did not say what they found"
        return self._search(history, keys_to_search, details)

    def _search(self, history: History, searched: dict[int, str], details: dict[str, Any]) -> Result:
        """Search for a linearization of the keys in ``searched``, which maps their codes to why they need it."""
        columns = history.columns
        keys = details["keys"]
        if searched:
            names = {str(columns.keys.objects[key]): why for key, why in searched.items()}
            rows = np.flatnonzero(np.isin(columns.key, list(searched))).tolist()
            part = history if len(rows) == len(columns) else history.with_operations(map(columns.operation, rows))
            limits = self.timeout_s, self.memory_mb, self.explain_s
            result = Linearizable(CasRegister(), self.name, *limits).check(part)
            details["searched_keys"] = names
            result.details |= details
            if result.valid is Valid.UNKNOWN:
                reasons = " and ".join(dict.fromkeys(names.values()))
                result.text += f" (keys with {reasons} had to be searched)"
            if result.valid is not Valid.YES:
                return result

        sentence = f"valid: {len(history):,} operations on {counted(keys, 'key')} are linearizable"
        return Result(Valid.YES, self.name, sentence, details)


_COLLECTIONS = (tuple, list, dict, set, frozenset)


def _find_notation_doubt(violation: ZoneConflict, seen: Observations) -> str | None:
    """Return why a value that was never written may be due to the history's notation. None if it is not."""
    if violation.conflict is not Conflict.NEVER_WRITTEN:
        return None

    read = seen.values[int(seen.saw[violation.rows[0]])]
    wrote = [seen.values[code] for code in np.unique(seen.wrote[seen.wrote >= 0]).tolist()]
    if isinstance(read, _COLLECTIONS) and not any(isinstance(value, _COLLECTIONS) for value in wrote):
        return "lists or maps were read and none was ever written, so these are not reads of a register"
    if any(isinstance(value, str) is not isinstance(read, str) and str(value) == str(read) for value in wrote):
        return f"{read!r} was read and what looks like it was written as another type (a number, a text)"
    return None


def _repeated_keys(seen: Observations) -> dict[int, str]:
    """Return the keys on which a value was written repeatedly, or the initial value was written: key code -> reason."""
    rows = np.flatnonzero(np.isin(seen.kind, (WRITE, CAS)))
    if not len(rows):
        return {}
    # One number for each pair of key and value.
    pairs = np.sort(seen.key[rows] * len(seen.values) + seen.wrote[rows])
    repeated = pairs[1:][pairs[1:] == pairs[:-1]]
    searched = dict.fromkeys(np.unique(repeated // len(seen.values)).tolist(), "values written more than once")
    initial_writes = rows[seen.wrote[rows] == seen.initial]
    searched.update(dict.fromkeys(np.unique(seen.key[initial_writes]).tolist(), "writes of the initial value"))
    return searched


def _rows_by_key(keys: Integers, rows: Integers, wanted: set[int]) -> dict[int, Integers]:
    """Group ``rows`` by their entry in ``keys``, for the ``wanted`` keys only."""
    rows = rows[np.isin(keys[rows], np.array(sorted(wanted), np.int64))]
    rows = rows[np.argsort(keys[rows], kind="stable")]
    starts = np.flatnonzero(np.diff(keys[rows])) + 1
    return {int(keys[part[0]]): part for part in np.split(rows, starts) if len(part)}


def _details(history: History, seen: Observations) -> dict[str, Any]:
    """Return the counts for a result: operations, keys, indefinite operations, and those that were not understood."""
    columns = history.columns
    details: dict[str, Any] = {
        "operations": len(history),
        "keys": int(np.count_nonzero(np.bincount(seen.key))),
        "indefinite": int(np.count_nonzero(seen.indefinite & (seen.kind != SKIP))),
    }
    if len(seen.strange):
        functions = {columns.f_names[f] for f in np.unique(columns.f[seen.strange]).tolist()}
        details |= {"left_out": len(seen.strange), "left_out_functions": sorted(functions)}
    return details


def _explain_zones(
    history: History, plain: Observations, seen: Observations, violation: ZoneConflict, explain_s: float
) -> Counterexample:
    """Return a counterexample for a violation that the fast algorithm found.

    ``seen`` differs from ``plain`` if deletes were distinguished by their revisions. The search cannot do that, so the
    counterexample is then not shrunk.
    """
    columns = history.columns
    scale = scale_of(history)
    key = columns.keys.objects[violation.key]
    operations = list(map(columns.operation, _supporting_rows(seen, violation)))
    sentence = describe_violation(violation, columns, scale, key)
    minimal = False
    if seen is plain:
        reduction = shrink(operations, CasRegister(history.meta.initial), explain_s)
        operations, minimal = reduction.operations, reduction.is_minimal
        sentence += reduction.remark if explain_s else ""
    operations.sort(key=lambda operation: operation.call_ns)
    picture = timeline(operations[:60], scale)
    anomaly = name_violation(violation, columns)
    offender = find_offender(violation, columns)
    return Counterexample(tuple(operations), sentence, key, violation.at_ns, picture, minimal, anomaly, offender)


def _supporting_rows(seen: Observations, violation: ZoneConflict) -> list[int]:
    """Return the rows that prove a violation on their own.

    Starting with the violation's rows, add the writer of each value that was seen, and for each write of unknown
    outcome a read which proves that it happened.
    """
    of_key = np.flatnonzero((seen.key == violation.key) & np.isin(seen.kind, (READ, WRITE, CAS)))
    writer = {int(seen.wrote[row]): row for row in of_key[seen.wrote[of_key] >= 0].tolist()}
    readers = of_key[seen.saw[of_key] >= 0]
    # Definite readers are preferred, then early ones. The best comes last, so that it stays in the dict.
    readers = readers[np.lexsort((seen.return_ns[readers], seen.indefinite[readers]))][::-1]
    first_reader = dict(zip(seen.saw[readers].tolist(), readers.tolist(), strict=True))

    needed = set(violation.rows)
    waiting = list(violation.rows)
    while waiting and len(needed) < _MAX_SUPPORT:
        row = waiting.pop()
        related = {
            writer.get(int(seen.saw[row])),
            first_reader.get(int(seen.wrote[row])) if seen.indefinite[row] else None,
        }
        fresh = [other for other in related - needed if other is not None]
        needed.update(fresh)
        waiting += fresh
    return sorted(needed)


_SINGLE_REGISTER_S = 1.0  # maximum, and at most a quarter of the search's limit


class RegistersAlone(SearchWrapper):
    """Checks transactions on registers: first each register separately, then all together by ``search``.

    If no order explains the operations on one register, no order explains all of them (linearizability is local:
    Herlihy and Wing, 1990, theorem 1). A single register is checked in milliseconds, and gives a small counterexample.
    The search through all registers can take minutes.
    """

    def check(self, history: History) -> Result:
        """Return the violation of a single register if there is one, else the result of the search."""
        if isinstance(history.meta.initial, dict):  # each register has its own initial value
            return self.search.check(history)

        limit_s = _SINGLE_REGISTER_S
        if self.search.timeout_s:
            limit_s = min(limit_s, self.search.timeout_s / 4)
        register_checker = RegisterChecker(self.name, limit_s, self.search.memory_mb, self.search.explain_s)
        parts = [part for operation in history.operations for part in parts_of(operation)]
        result = register_checker.check(history.with_operations(parts))
        counterexample = result.counterexample
        if result.valid is not Valid.NO or counterexample is None:
            return self.search.check(history)

        transactions = tuple(originals(counterexample.operations, history.operations))
        sentence = (
            f"of what the transactions did to register {value_text(counterexample.key)} alone: "
            f"{counterexample.sentence}"
        )
        details = {"model": self.search.model.name, "operations": len(history), "decided_by": "register"}
        counterexample = replace(counterexample, operations=transactions, sentence=sentence)
        return Result(Valid.NO, self.name, f"invalid: {sentence}", details, counterexample)


def parts_of(operation: Operation) -> Iterator[Operation]:
    """Yield a transaction's read, write or cas of each register, without reads of its own writes."""
    parts = operation.value if isinstance(operation.value, list | tuple) else ()
    if not all(isinstance(part, list | tuple) and len(part) == 3 for part in parts):
        return

    saw: dict[Any, Any] = {}
    wrote: dict[Any, Any] = {}
    for f, name, value in parts:
        key = freeze(name)
        if FUNCTIONS.get(f) != READ:
            wrote[key] = value
        elif key not in wrote and operation.ok:
            saw.setdefault(key, value)

    for key in {**saw, **wrote}:
        if key in saw and key in wrote:
            yield replace(operation, f="cas", key=key, value=[saw[key], wrote[key]])
        elif key in wrote:
            yield replace(operation, f="write", key=key, value=wrote[key])
        else:
            yield replace(operation, f="read", key=key, value=saw[key])
