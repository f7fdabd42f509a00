"""Checks the linearizability of registers with unique written values, in O(n log n).

Gibbons and Korach, "Testing Shared Memories", SIAM J. Computing 26(4), 1997: if it is known which write each read saw
(as with unique values), a register's history can be checked in polynomial time. Operations are grouped by value.
Successful cas join values into *blocks* with a fixed inner order, because nothing can come between a value and the cas
that replaces it. That is impossible, and a violation, if a value was never written, two cas replaced the same value, or
cas form a cycle.

A block's *zone* is between its earliest return ``f`` and its latest call ``s``: *forward* if f < s, else *backward*.
Block A must come before block B exactly if A.f < B.s. The blocks have no order exactly if two of them must each come
before the other: two forward zones overlap, or a backward zone is inside a forward one. Intervals are closed, as in
Porcupine: an operation that returns at the time of another's call is concurrent with it.

All keys are checked at once. Arrays are int64 nanoseconds.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from raftmon.driver.checkers.zones.observations import CAS, MISMATCH, READ, WRITE, Observations
from raftmon.driver.histories.history import NEVER, Integers

Flags = NDArray[np.bool_]
LONG_AGO = int(np.iinfo(np.int64).min)


class Conflict(enum.Enum):
    """The ways in which a register's history can be invalid."""

    NEVER_WRITTEN = "never written"
    FUTURE_READ = "future read"
    DOUBLE_CAS = "double cas"
    CAS_CYCLE = "cas cycle"
    CHAIN_ORDER = "chain order"
    ZONES = "zones"
    INITIAL = "initial"


@dataclass(frozen=True, slots=True)
class ZoneConflict:
    """A contradiction: its kind, the rows of the operations in its sentence, and its approximate time.

    For ZONES, the rows are (a1, b2, b1, a2): a1 ended before b2 began, and b1 ended before a2 began, where a1 and a2
    belong to one block, b1 and b2 to another. INITIAL has only b1 and a2.
    """

    conflict: Conflict
    rows: tuple[int, ...]
    key: int
    at_ns: int


@dataclass(slots=True)
class Zones:
    """Values (groups of operations) and their blocks.

    A group is one value of one key. ``producer`` is the row that wrote it, -1 if none. ``root`` is the first group of
    its block, ``depth`` its position in the block. ``rows`` and ``group`` are the operations that count, and their
    groups.
    """

    seen: Observations
    rows: Integers
    group: Integers
    group_key: Integers
    group_value: Integers
    group_initial: Flags
    producer: Integers
    parent: Integers
    root: Integers
    depth: Integers

    def earliest_return(self) -> Integers:
        """Return the earliest return of each group."""
        result = np.full(len(self.group_key), NEVER, np.int64)
        np.minimum.at(result, self.group, self.seen.return_ns[self.rows])
        return result

    def latest_call(self) -> Integers:
        """Return the latest call of each group."""
        result = np.full(len(self.group_key), LONG_AGO, np.int64)
        np.maximum.at(result, self.group, self.seen.call_ns[self.rows])
        return result

    def bounds(self) -> tuple[Integers, Integers]:
        """Return the earliest return (finish) and the latest call (start) of each block, by its root."""
        finish = np.full(len(self.root), NEVER, np.int64)
        start = np.full(len(self.root), LONG_AGO, np.int64)
        np.minimum.at(finish, self.root, self.earliest_return())
        np.maximum.at(start, self.root, self.latest_call())
        finish[self.group_initial] = LONG_AGO  # as if written before everything
        return finish, start


def group_by_value(seen: Observations, rows: Integers) -> Zones | list[ZoneConflict]:
    """Group operations by value. If that is impossible, return the violations instead."""
    saw = seen.saw[rows]
    wrote = seen.wrote[rows]
    keys = seen.key[rows]
    count = len(seen.values)
    # A group is a pair of key and value, encoded as one number.
    pairs, inverse = _distinct(np.concatenate((keys * count + saw, keys * count + wrote)) + 1)
    pairs -= 1  # nothing seen, or written, on the first key is -1
    saw_group = inverse[: len(rows)]
    wrote_group = inverse[len(rows) :]
    saw_group[saw < 0] = -1
    wrote_group[wrote < 0] = -1
    group_key, group_value = np.divmod(pairs, count)

    effective = _effective(seen, rows, saw_group, wrote_group, len(pairs))
    rows = rows[effective]
    saw_group = saw_group[effective]
    wrote_group = wrote_group[effective]
    producer = np.full(len(pairs), -1, np.int64)
    writes = wrote_group >= 0
    producer[wrote_group[writes]] = rows[writes]
    initial = group_value == seen.initial
    reads = saw_group >= 0
    orphan = reads & (producer[saw_group] < 0) & ~initial[saw_group]
    conflicts = _first_conflict(Conflict.NEVER_WRITTEN, seen, orphan, seen.return_ns[rows], rows)

    cas = reads & writes
    parent = np.full(len(pairs), -1, np.int64)
    parent[wrote_group[cas]] = saw_group[cas]
    order = np.lexsort((seen.call_ns[rows[cas]], saw_group[cas]))
    earlier_cas = rows[cas][order][:-1]
    later_cas = rows[cas][order][1:]
    same = np.diff(saw_group[cas][order]) == 0
    conflicts += _first_conflict(Conflict.DOUBLE_CAS, seen, same, seen.call_ns[later_cas], earlier_cas, later_cas)

    root, depth, cyclic = _chains(parent)
    if len(cyclic):
        conflicts.append(_report_cas_cycle(seen, parent, producer, int(cyclic[0]), group_key))
    if conflicts:
        return conflicts
    group = np.where(writes, wrote_group, saw_group)
    return Zones(seen, rows, group, group_key, group_value, initial, producer, parent, root, depth)


def _distinct(numbers: Integers) -> tuple[Integers, Integers]:
    """Like numpy.unique with the inverse, for numbers >= 0. Dense ones are looked up in a table, not sorted."""
    largest = int(numbers.max(initial=0))
    if largest > 4 * len(numbers) + 1024:
        distinct, inverse = np.unique(numbers, return_inverse=True)
        return distinct, inverse

    is_present = np.zeros(largest + 1, np.bool_)
    is_present[numbers] = True
    return np.flatnonzero(is_present), (np.cumsum(is_present) - 1)[numbers]


def _effective(seen: Observations, rows: Integers, saw: Integers, wrote: Integers, groups: int) -> Flags:
    """Return which operations count: all definite ones, and the indefinite ones whose value was seen."""
    indefinite = seen.indefinite[rows]
    if not indefinite.any():
        return np.ones(len(rows), np.bool_)

    observed = np.zeros(groups, np.bool_)
    definite_saw = saw[~indefinite]
    observed[definite_saw[definite_saw >= 0]] = True

    chained = np.flatnonzero(indefinite & (saw >= 0))  # indefinite cas: an effective one has itself seen a value
    expected_of = dict(zip(wrote[chained].tolist(), saw[chained].tolist(), strict=True))
    waiting = [group for group in expected_of if observed[group]]
    while waiting:
        expected = expected_of[waiting.pop()]
        if not observed[expected]:
            observed[expected] = True
            if expected in expected_of:
                waiting.append(expected)
    return ~indefinite | observed[wrote]


def _earliest(mask: Flags, times: Integers) -> list[int]:
    """Return a list of the position in ``mask`` with the least time. It is empty if the mask selects nothing."""
    positions = np.flatnonzero(mask)
    return [int(positions[np.argmin(times[positions])])] if len(positions) else []


def _first_conflict(
    conflict: Conflict, seen: Observations, mask: Flags, times: Integers, *rows: Integers
) -> list[ZoneConflict]:
    """Return a list of the earliest conflict in ``mask``, between the operations in ``rows``. It may be empty."""
    return [
        ZoneConflict(conflict, tuple(int(column[n]) for column in rows), int(seen.key[rows[0][n]]), int(times[n]))
        for n in _earliest(mask, times)
    ]


def _chains(parent: Integers) -> tuple[Integers, Integers, Integers]:
    """Return the root and depth of each group, by pointer doubling, and the groups that lead into a cycle."""
    size = len(parent)
    root = np.where(parent >= 0, parent, np.arange(size))
    depth = (parent >= 0).astype(np.int64)
    if not depth.any():
        return root, depth, np.empty(0, np.int64)
    for _ in range(size.bit_length() + 1):
        further = root[root]
        if np.array_equal(further, root):
            break
        depth = depth + depth[root]
        root = further
    return root, depth, np.flatnonzero(parent[root] >= 0)


def _report_cas_cycle(
    seen: Observations, parent: Integers, producer: Integers, group: int, group_key: Integers
) -> ZoneConflict:
    visited: dict[int, None] = {}
    while group not in visited:
        visited[group] = None
        group = int(parent[group])
    cycle = [*visited][[*visited].index(group) :]
    rows = tuple(int(producer[member]) for member in reversed(cycle))  # each saw what the one before it wrote
    return ZoneConflict(Conflict.CAS_CYCLE, rows, int(group_key[group]), int(seen.call_ns[list(rows)].max()))


def find_violations(seen: Observations, rows: Integers | None = None) -> list[ZoneConflict]:
    """Return the violations among the operations ``rows`` (default: all), earliest first, at most one of each kind.

    The values written to each key must be unique, and differ from the initial value. Rows of other kinds than READ,
    WRITE and CAS are skipped. An empty result means linearizable.
    """
    rows = np.arange(len(seen.kind)) if rows is None else rows
    rows = rows[np.isin(seen.kind[rows], (READ, WRITE, CAS))]
    if not len(rows):
        return []

    zones = group_by_value(seen, rows)
    if isinstance(zones, Zones):
        producer = zones.producer[zones.group]
        early = (producer >= 0) & (seen.return_ns[zones.rows] < seen.call_ns[producer])
        future = _first_conflict(Conflict.FUTURE_READ, seen, early, seen.call_ns[producer], zones.rows, producer)
        violations = [*future, *_find_chain_conflicts(zones), *_zone_conflicts(zones)]
    else:
        violations = zones
    return sorted(violations, key=lambda violation: violation.at_ns)


def _find_chain_conflicts(zones: Zones) -> list[ZoneConflict]:
    """Report an operation that ended before one on an earlier value of the same block began."""
    earliest = zones.earliest_return()
    latest = zones.latest_call()
    chained = np.zeros(len(zones.root), np.bool_)
    chained[zones.root[zones.depth > 0]] = True
    groups = np.flatnonzero(chained[zones.root])
    if not len(groups):
        return []
    groups = groups[np.lexsort((zones.depth[groups], zones.root[groups]))]

    # A running maximum that restarts with each block: ranks are offset by the block's number, so they never decrease.
    rank = np.empty(len(groups), np.int64)
    by_call = np.argsort(latest[groups], kind="stable")
    rank[by_call] = np.arange(len(groups))
    new_block = zones.depth[groups] == 0
    lifted = rank + (np.cumsum(new_block) - 1) * len(groups)
    before = np.maximum.accumulate(lifted)[:-1] % len(groups)
    bad = np.flatnonzero(~new_block[1:] & (earliest[groups[1:]] < latest[groups][by_call][before]))
    if not len(bad):
        return []

    first = bad[np.argmin(earliest[groups[bad + 1]])]
    later = int(groups[first + 1])
    earlier = int(groups[by_call[before[first]]])
    seen = zones.seen
    ended = _earliest_member(zones, np.array([later]), seen.return_ns)
    began = _earliest_member(zones, np.array([earlier]), seen.call_ns, int(seen.return_ns[ended]))
    return [ZoneConflict(Conflict.CHAIN_ORDER, (ended, began), int(zones.group_key[later]), int(seen.call_ns[began]))]


def _zone_conflicts(zones: Zones) -> list[ZoneConflict]:
    """Report the earliest forward zones that overlap, and the earliest backward zone inside a forward one.

    If any two forward zones overlap, two neighbours do. A backward zone can only be inside the last forward zone that
    begins before it.
    """
    finish, start = zones.bounds()
    key = zones.group_key
    roots = np.unique(zones.root)
    roots = roots[start[roots] > LONG_AGO]
    forward = roots[finish[roots] < start[roots]]
    backward = roots[finish[roots] >= start[roots]]
    forward = forward[np.lexsort((finish[forward], key[forward]))]

    earlier = forward[:-1]
    later = forward[1:]
    overlap = (key[earlier] == key[later]) & (finish[later] < start[earlier])
    pairs = [(int(earlier[n]), int(later[n])) for n in _earliest(overlap, finish[later])]

    both = np.concatenate((forward, backward))
    is_forward = np.arange(len(both)) < len(forward)
    time = np.concatenate((finish[forward], start[backward]))
    order = np.lexsort((is_forward, time, key[both]))  # at equal times the backward zone is first
    number = np.cumsum(is_forward[order]) - 1
    inside = ~is_forward[order] & (number >= 0)
    inner = both[order[inside]]
    outer = forward[number[inside]]
    enclosed = (key[inner] == key[outer]) & (finish[inner] < start[outer])
    pairs += [(int(outer[n]), int(inner[n])) for n in _earliest(enclosed, finish[inner])]
    return [_zone_violation(zones, *pair, finish) for pair in pairs]


def _zone_violation(zones: Zones, root_a: int, root_b: int, finish: Integers) -> ZoneConflict:
    """Return the violation with the earliest operations by which two blocks must each come before the other."""
    seen = zones.seen
    groups_a, groups_b = (np.flatnonzero(zones.root == root) for root in (root_a, root_b))
    if finish[root_b] == LONG_AGO:
        groups_a, groups_b = groups_b, groups_a

    b1 = _earliest_member(zones, groups_b, seen.return_ns)
    a2 = _earliest_member(zones, groups_a, seen.call_ns, int(seen.return_ns[b1]))
    key = int(zones.group_key[root_a])
    at_ns = int(seen.call_ns[a2])
    if LONG_AGO in (finish[root_a], finish[root_b]):
        return ZoneConflict(Conflict.INITIAL, (b1, a2), key, at_ns)
    a1 = _earliest_member(zones, groups_a, seen.return_ns)
    b2 = _earliest_member(zones, groups_b, seen.call_ns, int(seen.return_ns[a1]))
    return ZoneConflict(Conflict.ZONES, (a1, b2, b1, a2), key, max(at_ns, int(seen.call_ns[b2])))


def _earliest_member(zones: Zones, groups: Integers, times: Integers, after_ns: int = LONG_AGO) -> int:
    """Return the member of ``groups`` with the least time after ``after_ns`` (there must be one)."""
    members = zones.rows[np.isin(zones.group, groups)]
    members = members[times[members] > after_ns]
    return int(members[np.argmin(times[members])])


def binding_mismatches(seen: Observations, rows: Integers) -> Integers:
    """Return the failed cas that did not report the value, and that one order of the others does not explain.

    Such a *mismatch* proves that the value differed from the expected one at some time in its interval. The zones give
    an order of all other operations, and the times at which the value changes in it. A mismatch is explained if the
    value changes in its interval, or is another one all the time. If some are not, the search has to find another
    order. All ``rows`` have one key, and are linearizable without the mismatches.
    """
    mismatches: Integers = rows[seen.kind[rows] == MISMATCH]
    zones = group_by_value(seen, rows[np.isin(seen.kind[rows], (READ, WRITE, CAS))])
    if not isinstance(zones, Zones):
        return mismatches

    times, values = _value_changes(zones)
    before = np.searchsorted(times, seen.call_ns[mismatches], "left")
    unchanged = before == np.searchsorted(times, seen.return_ns[mismatches], "right")
    held = np.concatenate(([seen.initial], values))[before]
    unexplained: Integers = mismatches[unchanged & (held == seen.saw[mismatches])]
    return unexplained


def _value_changes(zones: Zones) -> tuple[Integers, Integers]:
    """Return the times at which the value changes in one linearization, and the new values.

    A forward zone begins at its finish, and a backward one as soon as possible: at its start, or after the forward zone
    around that. In a block, a value is replaced when the last operation on it has been called.
    """
    finish, start = zones.bounds()
    latest = zones.latest_call()
    groups = np.flatnonzero(latest > LONG_AGO)
    forward = finish < start
    forward_roots = np.unique(zones.root[groups][forward[zones.root[groups]]])
    forward_roots = forward_roots[np.argsort(finish[forward_roots])]
    enclosing_end = np.concatenate(([LONG_AGO], start[forward_roots]))[
        np.searchsorted(finish[forward_roots], start, "left")
    ]
    begin = np.where(forward, finish, np.maximum(start, enclosing_end))[zones.root]

    root = zones.root[groups]
    order = groups[np.lexsort((zones.depth[groups], root, forward[root], begin[groups]))]
    written = np.where(zones.producer >= 0, zones.seen.call_ns[zones.producer], LONG_AGO)
    replaced = np.concatenate(([LONG_AGO], latest[order][:-1]))
    times = np.maximum.accumulate(np.maximum(np.maximum(begin, written)[order], replaced))
    return times, zones.group_value[order]
