"""A set of log indexes."""

from __future__ import annotations

import bisect
from collections.abc import Iterator


class Spans:
    """A set of integers, stored as ranges in order. It is fastest if additions follow the last range."""

    __slots__ = ("_starts", "_stops")

    def __init__(self) -> None:
        self._starts: list[int] = []
        self._stops: list[int] = []  # inclusive

    def __len__(self) -> int:
        """Return the number of ranges."""
        return len(self._starts)

    def add(self, first: int, last: int) -> None:
        """Add all integers from ``first`` to ``last``."""
        starts = self._starts
        stops = self._stops
        if not starts or first > stops[-1] + 1:  # the new range follows all others
            starts.append(first)
            stops.append(last)
            return
        if first >= starts[-1]:  # it extends the last range
            stops[-1] = max(stops[-1], last)
            return

        # Merge the new range with all that it overlaps or touches.
        low = bisect.bisect_left(stops, first - 1)
        high = bisect.bisect_right(starts, last + 1)
        if low < high:
            first = min(first, starts[low])
            last = max(last, stops[high - 1])
        starts[low:high] = [first]
        stops[low:high] = [last]

    @property
    def last(self) -> int:
        """The largest integer, or 0 if the set is empty."""
        return self._stops[-1] if self._stops else 0

    def without(self, others: Spans) -> Spans:
        """Return a new set without the integers in ``others``."""
        difference = Spans()
        for start, stop in zip(self._starts, self._stops, strict=True):
            for part in others.lacking(start, stop):
                difference.add(*part)
        return difference

    def within(self, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Yield the ranges between ``first`` and ``last``, clipped to these bounds."""
        for index in range(bisect.bisect_left(self._stops, first), len(self._starts)):
            if self._starts[index] > last:
                return
            yield max(first, self._starts[index]), min(last, self._stops[index])

    def lacking(self, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Yield the ranges between ``first`` and ``last`` that are not in the set."""
        for start, stop in self.within(first, last):
            if first < start:
                yield first, start - 1
            first = stop + 1
        if first <= last:
            yield first, last
