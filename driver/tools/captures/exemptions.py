"""Decides which results on one key a checker may rely on. All protocols share this rule.

A result is *exempt* if an uncertain effect may have caused it: a request that is not understood, an expiry, or a write
through an address that may lead to the same data. The effect must be possible after the last operation that showed the
key's value. Nothing older exempts a result.

An exempt read gets a write of its value next to it, so later results are checked against that value. A read during the
uncertain effect is left out. Both steps keep a linearizable history linearizable.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from operator import attrgetter

from raftmon.driver.histories.operation import FOUND
from raftmon.driver.tools.captures.effects import (
    CAS,
    DELETE,
    EXISTS,
    FAIL,
    FIELD,
    OK,
    READ,
    WRITE,
    Impact,
    OperationRow,
    Proof,
)
from raftmon.driver.tools.captures.timelines import LONG_AGO, Intervals, KeyTimelines, last_end

_ANY_VALUE = object()
_NO_RESULT = object()
_CAPTURE_START = LONG_AGO + 1


@dataclass(slots=True)
class ExemptionCounts:
    """The number of exempt results, and of the reads among them that were left out."""

    exempt: int = 0
    left_out: int = 0


def _result_of(row: OperationRow) -> object:
    """Return the value that an operation found: None for no key, _ANY_VALUE for some value, or _NO_RESULT."""
    if row.outcome != OK or row.f == WRITE:
        return _NO_RESULT
    if row.f in (READ, CAS):
        return row.value_before
    if row.extra is None:
        return _NO_RESULT
    return _ANY_VALUE if row.extra[FOUND] else None


def _shows_presence(row: OperationRow) -> bool:
    return row.outcome != FAIL and (row.f == EXISTS or row.value_after is not None)


def _range_deletions(rows: Sequence[OperationRow], timelines: KeyTimelines) -> Iterator[OperationRow]:
    """Yield the deletions of ranges as operations on this key, if they directly precede one of ``rows``."""
    key = rows[0].key
    for timeline in timelines.get(Impact.REMOVES, ()):
        preceding = dict.fromkeys(timeline.last_before(row.call_ns) for row in rows)  # without repeats
        for timed in preceding:
            if timed is not None:
                yield OperationRow(
                    timed.client, DELETE, key, None, timed.call_ns, timed.end_ns, OK, proof=Proof.NO_EARLIER_EXPIRY
                )


def _missing_in_listings(rows: Sequence[OperationRow], timelines: KeyTimelines) -> Iterator[OperationRow]:
    """Yield a read of no value for each listing that lacks the key right after it was present."""
    key = rows[0].key
    present_times_ns = [row.end_ns for row in rows if _shows_presence(row)] if Impact.LISTS in timelines else []
    for timeline in timelines.get(Impact.LISTS, ()):
        next_listings = dict.fromkeys(map(timeline.first_after, present_times_ns))  # without repeats
        for timed in next_listings:
            if timed is not None and key not in timed.effect.listed:
                yield OperationRow(timed.client, READ, key, None, timed.call_ns, timed.end_ns, OK)


def _index_by_value(rows: Sequence[OperationRow]) -> dict[object, Intervals]:
    """Return when each value may have been written."""
    intervals: dict[object, list[tuple[int, int]]] = defaultdict(list)
    for row in rows:
        if row.f in (WRITE, CAS, DELETE) and row.outcome != FAIL:
            intervals[row.value_after].append((row.call_ns, row.latest_ns))
            if row.value_after is not None:
                intervals[_ANY_VALUE].append((row.call_ns, row.latest_ns))
    return {value: Intervals(times) for value, times in intervals.items()}


def needs_exemptions(rows: Sequence[OperationRow]) -> bool:
    """Whether a key may have vanished by an expiry that was set before the capture.

    That takes an operation that shows the key without clearing its expiry, and a later one that finds no key.
    """
    absent_ns = [row.end_ns for row in rows if row.value is None or (row.f == CAS and row.value[0] is None)]
    if not absent_ns:
        return False
    last_absent_ns = max(absent_ns)
    return any(
        row.call_ns <= last_absent_ns and row.proof != Proof.NO_EARLIER_EXPIRY and _shows_presence(row) for row in rows
    )


class KeyExemptions:
    """Goes through the operations on one key in the order of their calls.

    ``foreign`` are the operations on this key in data sets that may be the same one. ``began_empty`` is whether the
    servers had no data when the capture began.
    """

    def __init__(
        self, rows: list[OperationRow], timelines: KeyTimelines, foreign: Sequence[OperationRow], *, began_empty: bool
    ) -> None:
        # Listings and deletions of ranges count as reads and deletes of this key.
        rows = [*rows, *_missing_in_listings(rows, timelines)]
        self._rows = sorted([*rows, *_range_deletions(rows, timelines)], key=attrgetter("call_ns"))
        self._timelines = timelines
        self._foreign_writes = _index_by_value(foreign)
        self._is_field = FIELD in rows[0].key

        present = [row for row in self._rows if _shows_presence(row)]
        self._presence_calls = [row.call_ns for row in present]
        self._presence_ends = sorted(row.latest_ns for row in present)
        # From its first such appearance on, the key may have an expiry that was set before the capture.
        inheriting = (row.call_ns for row in present if not self._ends_expiry(row))
        self._old_expiry_from_ns = None if began_empty else next(inheriting, None)

        # The latest call of a completed operation that showed the value, showed no key, and ended all expiries.
        self._value_known_ns = _CAPTURE_START
        self._absent_ns = _CAPTURE_START
        self._no_expiry_ns = _CAPTURE_START

    def apply(self, explainer: int, counts: ExemptionCounts) -> Iterator[OperationRow]:
        """Yield the operations without their exempt results. The client ``explainer`` gets the added writes.

        A result is exempt if an uncertain effect, such as an expiry, may have come after the value was last known.
        """
        running: list[tuple[int, int, OperationRow]] = []  # a heap of (end, number, operation)
        for number, row in enumerate(self._rows):
            while running and running[0][0] < row.call_ns:
                _, _, completed = heappop(running)
                self._note_completed(completed)

            result = _result_of(row)
            uncertain_ns = LONG_AGO if result is _NO_RESULT else self._find_uncertain_effect(row, result)
            is_exempt = uncertain_ns >= self._value_known_ns
            counts.exempt += is_exempt
            if not is_exempt:
                yield row
            elif row.f == READ and uncertain_ns >= row.call_ns:
                # The effect was still possible during the read, so the read proves nothing.
                counts.left_out += 1
                continue
            elif row.f != EXISTS:
                # An unconditional change gives the key the value that later results are checked against.
                f = DELETE if row.value_after is None else WRITE
                change = row._replace(f=f, value=row.value_after, extra=None)
                if row.f == READ:
                    yield change._replace(process=explainer)
                    yield row
                else:
                    yield change

            if row.outcome == OK and row.proof != Proof.MAYBE_OTHER_TYPE:
                heappush(running, (row.end_ns, number, row))

    def _note_completed(self, row: OperationRow) -> None:
        """Advance the times at which the key last had a known value, was absent, and had no expiry."""
        if row.f != EXISTS:
            self._value_known_ns = max(self._value_known_ns, row.call_ns)
        if not _shows_presence(row):
            self._absent_ns = max(self._absent_ns, row.call_ns)
        if self._ends_expiry(row):
            self._no_expiry_ns = max(self._no_expiry_ns, row.call_ns)

    def _ends_expiry(self, row: OperationRow) -> bool:
        if row.proof == Proof.NO_EARLIER_EXPIRY:
            return True
        # An expiry ends with its key, but outlives a single field.
        return not self._is_field and (not _shows_presence(row) or _result_of(row) is None)

    def _find_uncertain_effect(self, row: OperationRow, result: object) -> int:
        """Return the latest end of an uncertain effect that may have caused the result, or LONG_AGO."""
        if result is None and not self._may_have_been_present(row):
            return LONG_AGO

        # Any result may come from a request that is not understood, or from a write through another address.
        timelines = self._timelines
        unknown_ns = last_end(timelines, row.end_ns, Impact.UNKNOWN, Impact.RENUMBERS)
        uncertain_ns = unknown_ns
        if result in self._foreign_writes:
            uncertain_ns = max(uncertain_ns, self._foreign_writes[result].last_end(row.end_ns))
        if result is _ANY_VALUE and not self._is_field:
            return max(uncertain_ns, last_end(timelines, row.end_ns, Impact.MAY_CREATE))
        if result is not None:
            return uncertain_ns

        # The key was found absent. A removal exempts that only while it runs: one that has ended is an operation.
        if last_end(timelines, row.end_ns, Impact.REMOVES) >= row.call_ns:
            return row.call_ns
        if self._may_have_expired(row, unknown_ns):
            uncertain_ns = max(uncertain_ns, self._value_known_ns)
        return max(uncertain_ns, last_end(timelines, row.end_ns, Impact.MAY_REMOVE))

    def _may_have_been_present(self, row: OperationRow) -> bool:
        """Whether another operation may have left the key present since it was last absent."""
        begun = bisect_right(self._presence_calls, row.end_ns)
        superseded = bisect_left(self._presence_ends, self._absent_ns)
        own = 1 if _shows_presence(row) else 0
        return begun - superseded > own

    def _may_have_expired(self, row: OperationRow, unknown_ns: int) -> bool:
        """Whether the key may have an expiry from before the capture, or one that was set since it last had none."""
        inherited_ns = self._old_expiry_from_ns
        if self._no_expiry_ns == _CAPTURE_START and inherited_ns is not None and inherited_ns <= row.end_ns:
            return True
        expiry_set_ns = max(unknown_ns, last_end(self._timelines, row.end_ns, Impact.EXPIRES))
        return expiry_set_ns >= self._no_expiry_ns
