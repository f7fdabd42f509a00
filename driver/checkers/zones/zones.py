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
        """Return the earliest return (finish) and the latest call (start) of each block, by its root.

        A block is a chain of values that compare-and-sets link, and its root is the first of them.
        """
        finish = np.full(len(self.root), NEVER, np.int64)
        start = np.full(len(self.root), LONG_AGO, np.int64)
        np.minimum.at(finish, self.root, self.earliest_return())
        np.maximum.at(start, self.root, self.latest_call())
        finish[self.group_initial] = LONG_AGO  # as if written before everything
        return finish, start


def _number_groups(seen: Observations, rows: Integers) -> tuple[Integers, Integers, Integers, Integers]:
    """Number the distinct pairs of key and value ("groups").

    Return the group that each row saw, the one that it wrote (-1: none), and the key and the value of each group.
    """
    saw = seen.saw[rows]
    wrote = seen.wrote[rows]
    keys = seen.key[rows]
    count = len(seen.values)
    # A pair is encoded as one number. It is shifted by 1 meanwhile, because the code for "no value" is -1.
    pairs, inverse = _distinct(np.concatenate((keys * count + saw, keys * count + wrote)) + 1)
    pairs -= 1
    saw_group = inverse[: len(rows)]
    wrote_group = inverse[len(rows) :]
    saw_group[saw < 0] = -1
    wrote_group[wrote < 0] = -1
    group_key, group_value = np.divmod(pairs, count)
    return saw_group, wrote_group, group_key, group_value


def group_by_value(seen: Observations, rows: Integers) -> Zones | list[ZoneConflict]:
    """Group operations by key and value, and link the groups into chains by their compare-and-sets.

    Return violations instead if a value was never written, was replaced by two cas, or if cas form a cycle.
    """
    saw_group, wrote_group, group_key, group_value = _number_groups(seen, rows)
    group_count = len(group_key)
    effective = _find_effective(seen, rows, saw_group, wrote_group, group_count)
    rows = rows[effective]
    saw_group = saw_group[effective]
    wrote_group = wrote_group[effective]

    # Each value that was seen needs a writer ("producer"), unless it is the initial one.
    producer = np.full(group_count, -1, np.int64)
    writes = wrote_group >= 0
    producer[wrote_group[writes]] = rows[writes]
    initial = group_value == seen.initial
    reads = saw_group >= 0
    orphan = reads & (producer[saw_group] < 0) & ~initial[saw_group]
    conflicts = _first_conflict(Conflict.NEVER_WRITTEN, seen, orphan, seen.return_ns[rows], rows)

    # The parent of a value is the one that its cas replaced. Sorting makes two cas of one parent neighbours.
    cas = reads & writes
    parent = np.full(group_count, -1, np.int64)
    parent[wrote_group[cas]] = saw_group[cas]
    order = np.lexsort((seen.call_ns[rows[cas]], saw_group[cas]))
    earlier_cas = rows[cas][order][:-1]
    later_cas = rows[cas][order][1:]
    same = np.diff(saw_group[cas][order]) == 0
    conflicts += _first_conflict(Conflict.DOUBLE_CAS, seen, same, seen.call_ns[later_cas], earlier_cas, later_cas)

    root, depth, cyclic = _resolve_chains(parent)
    if len(cyclic):
        conflicts.append(_report_cas_cycle(seen, parent, producer, int(cyclic[0]), group_key))
    if conflicts:
        return conflicts
    group = np.where(writes, wrote_group, saw_group)
    return Zones(seen, rows, group, group_key, group_value, initial, producer, root, depth)


def _distinct(numbers: Integers) -> tuple[Integers, Integers]:
    """Like numpy.unique with the inverse, for numbers >= 0. Dense ones are looked up in a table, not sorted."""
    largest = int(numbers.max(initial=0))
    is_sparse = largest > 4 * len(numbers) + 1024  # the table would be much larger than the input
    if is_sparse:
        distinct, inverse = np.unique(numbers, return_inverse=True)
        return distinct, inverse

    is_present = np.zeros(largest + 1, np.bool_)
    is_present[numbers] = True
    rank = np.cumsum(is_present) - 1
    return np.flatnonzero(is_present), rank[numbers]


def _find_effective(seen: Observations, rows: Integers, saw: Integers, wrote: Integers, groups: int) -> Flags:
    """Return which operations count: all definite ones, and the indefinite ones whose value was seen.

    ``saw`` and ``wrote`` have a number below ``groups`` for each row's value, or -1 for none.
    """
    indefinite = seen.indefinite[rows]
    if not indefinite.any():
        return np.ones(len(rows), np.bool_)

    observed = np.zeros(groups, np.bool_)
    definite_saw = saw[~indefinite]
    observed[definite_saw[definite_saw >= 0]] = True

    # If the value of an indefinite cas was seen, the cas happened, so the value that it expected was seen, too.
    chained = np.flatnonzero(indefinite & (saw >= 0))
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
    """Return the earliest of the conflicts that ``mask`` selects, as a list of one item or none.

    All arrays are parallel. Each array in ``rows`` has one of the operations that take part in a conflict.
    """
    if not mask.any():
        return []
    (position,) = _earliest(mask, times)
    involved = tuple(int(column[position]) for column in rows)
    return [ZoneConflict(conflict, involved, key=int(seen.key[involved[0]]), at_ns=int(times[position]))]


def _resolve_chains(parent: Integers) -> tuple[Integers, Integers, Integers]:
    """Follow the links in ``parent`` (-1: none). Return each item's root, its depth, and the items without a root.

    Each round doubles the distance that is covered. An item whose "root" still has a parent at the end leads into a
    cycle.
    """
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
    """Return the conflict for compare-and-sets that replaced each other's values in a circle.

    ``parent`` maps each value (group) to the one that it replaced, and ``producer`` to its cas. ``group`` leads into
    the cycle.
    """
    visited: dict[int, None] = {}
    while group not in visited:
        visited[group] = None
        group = int(parent[group])
    path = list(visited)
    cycle = path[path.index(group) :]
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
        writer = zones.producer[zones.group]
        ended_before_writer = (writer >= 0) & (seen.return_ns[zones.rows] < seen.call_ns[writer])
        future_reads = _first_conflict(
            Conflict.FUTURE_READ, seen, ended_before_writer, seen.call_ns[writer], zones.rows, writer
        )
        violations = [*future_reads, *_find_chain_conflicts(zones), *_zone_conflicts(zones)]
    else:
        violations = zones  # grouping has failed already
    return sorted(violations, key=lambda violation: violation.at_ns)


def _find_chain_conflicts(zones: Zones) -> list[ZoneConflict]:
    """Report the first operation that ended before an operation on an older value of the same chain began.

    Compare-and-sets link values (groups) into chains, in which ``depth`` gives their order.
    """
    earliest_return = zones.earliest_return()
    latest_call = zones.latest_call()
    has_chain = np.zeros(len(zones.root), np.bool_)
    has_chain[zones.root[zones.depth > 0]] = True
    groups = np.flatnonzero(has_chain[zones.root])
    if not len(groups):
        return []
    groups = groups[np.lexsort((zones.depth[groups], zones.root[groups]))]

    # Compare each value with the older one of its chain that has the latest call.
    starts_chain = zones.depth[groups] == 0
    older = groups[_running_argmax(latest_call[groups], restarts=starts_chain)][:-1]
    newer = groups[1:]
    is_conflict = ~starts_chain[1:] & (earliest_return[newer] < latest_call[older])
    if not is_conflict.any():
        return []

    (first,) = _earliest(is_conflict, earliest_return[newer])
    later = int(newer[first])
    earlier = int(older[first])
    seen = zones.seen
    ended = _earliest_member(zones, np.array([later]), seen.return_ns)
    began = _earliest_member(zones, np.array([earlier]), seen.call_ns, int(seen.return_ns[ended]))
    return [ZoneConflict(Conflict.CHAIN_ORDER, (ended, began), int(zones.group_key[later]), int(seen.call_ns[began]))]


def _running_argmax(values: Integers, restarts: Flags) -> Integers:
    """Return for each position that of the largest value so far, counting from the last True in ``restarts``."""
    size = len(values)
    ascending = np.argsort(values, kind="stable")
    rank = np.empty(size, np.int64)
    rank[ascending] = np.arange(size)

    # Each segment is lifted above all earlier ones, so that one running maximum serves for all.
    segment = np.cumsum(restarts) - 1
    highest_rank = np.maximum.accumulate(rank + segment * size) % size
    positions: Integers = ascending[highest_rank]
    return positions


def _zone_conflicts(zones: Zones) -> list[ZoneConflict]:
    """Report values that must have been in the register at the same time.

    A value's zone is between the earliest return (finish) and the latest call (start) of its operations. If the return
    comes first, the zone is *forward*: the value was there all that time. Otherwise it is *backward*: the value was
    there at some time in it. So forward zones must not overlap, nor contain a backward zone.
    """
    finish, start = zones.bounds()
    key = zones.group_key
    roots = np.unique(zones.root)
    roots = roots[start[roots] > LONG_AGO]
    forward = roots[finish[roots] < start[roots]]
    backward = roots[finish[roots] >= start[roots]]
    forward = forward[np.lexsort((finish[forward], key[forward]))]

    # If any two forward zones overlap, two neighbours do.
    earlier = forward[:-1]
    later = forward[1:]
    overlap = (key[earlier] == key[later]) & (finish[later] < start[earlier])
    pairs = [(int(earlier[n]), int(later[n])) for n in _earliest(overlap, finish[later])]

    # A backward zone can only be inside the last forward zone that begins before it.
    both = np.concatenate((forward, backward))
    is_forward = np.arange(len(both)) < len(forward)
    time = np.concatenate((finish[forward], start[backward]))
    order = np.lexsort((is_forward, time, key[both]))  # at equal times the backward zone is first
    last_forward = np.cumsum(is_forward[order]) - 1
    is_candidate = ~is_forward[order] & (last_forward >= 0)
    inner = both[order[is_candidate]]
    outer = forward[last_forward[is_candidate]]
    enclosed = (key[inner] == key[outer]) & (finish[inner] < start[outer])
    pairs += [(int(outer[n]), int(inner[n])) for n in _earliest(enclosed, finish[inner])]
    return [_zone_violation(zones, *pair, finish) for pair in pairs]


def _zone_violation(zones: Zones, root_a: int, root_b: int, finish: Integers) -> ZoneConflict:
    """Find operations which show that each of two chains of values, a and b, must come before the other.

    The operation a1 ended before b2 began, and b1 ended before a2 began. If a chain has the initial value (its
    ``finish`` is LONG_AGO), it becomes a, and b1 and a2 suffice.
    """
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
    changes_before_call = np.searchsorted(times, seen.call_ns[mismatches], "left")
    unchanged = changes_before_call == np.searchsorted(times, seen.return_ns[mismatches], "right")
    value_at_call = np.concatenate(([seen.initial], values))[changes_before_call]
    unexplained: Integers = mismatches[unchanged & (value_at_call == seen.saw[mismatches])]
    return unexplained


def _value_changes(zones: Zones) -> tuple[Integers, Integers]:
    """Return the times at which the value changes in one linearization, and the new values.

    A chain of values has a zone between its earliest return (finish) and its latest call (start). If the return comes
    first (*forward*), the chain begins then. Otherwise it begins at its start, or after the forward zone around that.
    """
    finish, start = zones.bounds()
    latest = zones.latest_call()
    groups = np.flatnonzero(latest > LONG_AGO)
    forward = finish < start
    forward_roots = np.unique(zones.root[groups][forward[zones.root[groups]]])
    forward_roots = forward_roots[np.argsort(finish[forward_roots])]
    forward_zones_begun = np.searchsorted(finish[forward_roots], start, "left")
    enclosing_end = np.concatenate(([LONG_AGO], start[forward_roots]))[forward_zones_begun]
    begin = np.where(forward, finish, np.maximum(start, enclosing_end))[zones.root]

    # A value appears once its chain has begun, its write was called, and all operations on the previous value were.
    root = zones.root[groups]
    order = groups[np.lexsort((zones.depth[groups], root, forward[root], begin[groups]))]
    written = np.where(zones.producer >= 0, zones.seen.call_ns[zones.producer], LONG_AGO)
    replaced = np.concatenate(([LONG_AGO], latest[order][:-1]))
    times = np.maximum.accumulate(np.maximum(np.maximum(begin, written)[order], replaced))
    return times, zones.group_value[order]
