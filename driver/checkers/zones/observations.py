"""A register's history as arrays: what each operation wrote and what it saw.

Only this module defines the operations' names and the meaning of a failed cas:

- ``read``: if it succeeded, it saw its value. If it failed or never ended, it proves nothing.
- ``write``: if it failed, it did not happen. If it is indefinite, it may have happened at any time after its call.
- ``cas``: if it succeeded, it saw ``expected`` and wrote ``new``. If it failed and reports what it saw, it is a read of
  that value. Otherwise it did not happen and proves nothing, because a node may refuse every operation. Only if it has
  the field ``mismatch`` (true), it is a *mismatch*: at some time in its interval, the value was not ``expected``.
- ``delete``: it restores the initial value. If it reports that it found nothing, it is a read of the initial value.
- ``exists``: it is a read of the initial value, or a mismatch with it.

Several deletes write the same value, and a read of *nothing* does not show which delete it saw. etcd's revision does:
reads from revision r on saw the delete at revision r, until the next delete. So each delete gets its own value, and the
``extra.revision`` of a read (the store's revision in the response) selects one. Values are then unique, and the
polynomial check applies.
"""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.functions import VOCABULARY
from raftmon.driver.histories.history import (
    NEVER,
    OUTCOME_FAIL,
    OUTCOME_INFO,
    OUTCOME_OK,
    Columns,
    Integers,
    Values,
    is_pair,
)
from raftmon.driver.histories.operation import Operation, was_there

SKIP, READ, WRITE, CAS, DELETE, MISMATCH, EXISTS = range(7)
NO_VALUE = -1
"""The code in ``saw`` and ``wrote`` of an operation that saw, or wrote, nothing."""

_KINDS = {"read": READ, "write": WRITE, "swap": CAS, "delete": DELETE, "exists": EXISTS}
FUNCTIONS = {name: _KINDS[function.does] for name, function in VOCABULARY.items() if function.does in _KINDS}

Bytes = NDArray[np.int8]


@dataclass(slots=True)
class Observations:
    """The observations, one row per operation of the history (row i is ``columns.operation(i)``).

    ``kind`` is SKIP, READ, …. ``saw`` and ``wrote`` are codes of ``values`` (-1: nothing). ``return_ns`` is NEVER for
    indefinite operations. ``initial`` is the code of the initial value. ``strange`` are rows that were left out because
    registers have no such function or value.
    """

    kind: Bytes
    key: Integers
    saw: Integers
    wrote: Integers
    call_ns: Integers
    return_ns: Integers
    indefinite: NDArray[np.bool_]
    values: list[Any]
    initial: int
    strange: Integers


def is_mismatch(operation: Operation) -> bool:
    """Whether an operation failed because of the current value, without reporting that value."""
    return operation.failed and not operation.has_seen and bool((operation.extra or {}).get("mismatch"))


def observe(columns: Columns, initial: Any = None) -> Observations:
    """Return what each operation on a register saw and wrote, as arrays of codes.

    Values are compared as JSON values: 1, 1.0 and true differ. Operations that prove nothing get the kind SKIP.
    """
    kind = np.array([FUNCTIONS.get(name, SKIP) for name in columns.f_names] or [SKIP], np.int8)[columns.f]
    not_understood = ~columns.are_of(FUNCTIONS)
    kind[((kind == READ) | (kind == EXISTS)) & (columns.outcome != OUTCOME_OK)] = SKIP
    kind[(kind != CAS) & (columns.outcome == OUTCOME_FAIL)] = SKIP

    size = len(columns)
    values = columns.value
    simple_rows = np.flatnonzero((kind == READ) | (kind == WRITE))
    simple = values if len(simple_rows) == size else [values[row] for row in simple_rows.tolist()]
    cas_rows, expected, new = _classify_cas(columns, kind, not_understood)

    codebook = Values()

    def encode(items: list[Any]) -> Integers:
        return np.fromiter(codebook.codes(items), np.int64, len(items))

    # Fill in both arrays, and then clear what does not apply to an operation's kind.
    saw = np.full(size, NO_VALUE, np.int64)
    wrote = np.full(size, NO_VALUE, np.int64)
    saw[simple_rows] = wrote[simple_rows] = encode(simple)
    saw[cas_rows] = encode(expected)
    wrote[cas_rows] = encode(new)
    initial_code = codebook.code(initial)
    saw[(kind == WRITE) | (kind == SKIP)] = NO_VALUE
    wrote[(kind == READ) | (kind == MISMATCH) | (kind == SKIP)] = NO_VALUE
    wrote[kind == DELETE] = initial_code

    # Finding a key absent is a read of the initial value. An exists that finds it present saw any other value.
    for row in np.flatnonzero((kind == EXISTS) | ((kind == DELETE) & (columns.outcome == OUTCOME_OK))).tolist():
        was_present = was_there(columns.rare.get(row, {}).get("extra"))
        if was_present is False or (was_present and kind[row] == EXISTS):
            kind[row] = MISMATCH if was_present else READ
            saw[row] = initial_code
            wrote[row] = NO_VALUE
        elif kind[row] == EXISTS:
            kind[row] = SKIP
            not_understood[row] = True

    indefinite = columns.outcome == OUTCOME_INFO
    return Observations(
        kind=kind,
        key=columns.key,
        saw=saw,
        wrote=wrote,
        call_ns=columns.call_ns,
        return_ns=np.where(indefinite, NEVER, columns.return_ns),
        indefinite=indefinite,
        values=codebook.objects,
        initial=initial_code,
        strange=np.flatnonzero(not_understood),
    )


def _classify_cas(columns: Columns, kind: Bytes, malformed: NDArray[np.bool_]) -> tuple[Integers, list[Any], list[Any]]:
    """Return the rows of the compare-and-sets, their expected values, and their new values.

    ``kind`` and ``malformed`` are updated in place. A failed cas is a READ if it reports the value that it found, a
    MISMATCH if it only reports that the value differed, and is otherwise skipped.
    """
    cas_rows = np.flatnonzero(kind == CAS)
    expected: list[Any] = []
    new: list[Any] = []
    kept: list[int] = []
    for row, outcome in zip(cas_rows.tolist(), columns.outcome[cas_rows].tolist(), strict=True):
        rare = columns.rare.get(row)
        value = columns.value[row]
        pair = value if is_pair(value) else None
        if outcome == OUTCOME_FAIL and rare is not None and rare.get("has_seen"):
            kind[row] = READ
            pair = (rare.get("seen"), None)
        elif pair is None:
            kind[row] = SKIP
            malformed[row] = True
            continue
        elif outcome == OUTCOME_FAIL:
            kind[row] = MISMATCH if is_mismatch(columns.operation(row)) else SKIP
        expected.append(pair[0])
        new.append(pair[1])
        kept.append(row)
    return np.array(kept, np.int64), expected, new


def distinguish_deletes(seen: Observations, columns: Columns) -> tuple[Observations, set[int]]:
    """Return observations in which each delete writes its own value, and the keys for which that is impossible.

    It is impossible if a relevant response has no revision, if the outcome of a delete is unknown, if a delete does not
    report whether it removed anything, or if two deletes of a key have the same revision.
    """
    deletes = np.flatnonzero(seen.kind == DELETE)
    if not len(deletes):
        return seen, set()

    seen = replace(seen, kind=seen.kind.copy(), saw=seen.saw.copy(), wrote=seen.wrote.copy(), values=list(seen.values))
    ambiguous_keys: set[int] = set()
    for key in np.unique(seen.key[deletes]).tolist():
        of_key = deletes[seen.key[deletes] == key]
        if not _distinguish_deletes_of_key(seen, columns, key, of_key):
            seen.kind[of_key] = DELETE
            seen.saw[of_key] = NO_VALUE
            seen.wrote[of_key] = seen.initial
            ambiguous_keys.add(key)
    return seen, ambiguous_keys


def _integer_field(columns: Columns, row: int, name: str) -> int | None:
    number = (columns.rare.get(row, {}).get("extra") or {}).get(name)
    return int(number) if isinstance(number, int) else None


def _distinguish_deletes_of_key(seen: Observations, columns: Columns, key: int, deletes: Integers) -> bool:
    """Give each delete of a key its own value in ``seen``. Return False if the revisions do not suffice for that.

    A read of the missing key is then a read of the value of the last delete up to the read's revision.
    """
    removed = [was_there(columns.rare.get(row, {}).get("extra")) for row in deletes.tolist()]
    if seen.indefinite[deletes].any() or None in removed:
        return False
    reported = [(_integer_field(columns, row, "revision"), row) for row in deletes.tolist()]
    known = sorted((revision, row) for revision, row in reported if revision is not None)
    revisions = [revision for revision, _ in known]
    if len(known) < len(reported) or len(set(revisions)) < len(revisions):
        return False

    empty_reads = np.flatnonzero((seen.key == key) & (seen.saw == seen.initial) & np.isin(seen.kind, (READ, CAS)))
    first_code = len(seen.values)  # the deletes get the next free codes, in the order of their revisions
    changes = []
    for row in empty_reads.tolist():
        revision = _integer_field(columns, row, "revision")
        if revision is None or seen.indefinite[row]:
            return False
        # A successful cas created a revision itself. What it saw is older.
        seen_revision = revision - 1 if seen.kind[row] == CAS else revision
        deletes_before = bisect_right(revisions, seen_revision)
        if deletes_before:
            changes.append((row, first_code + deletes_before - 1))

    for row, code in changes:
        seen.saw[row] = code
    for number, (revision, row) in enumerate(known):
        seen.kind[row] = WRITE
        seen.wrote[row] = first_code + number
        seen.values.append(f"nothing since revision {revision}")
    return True
