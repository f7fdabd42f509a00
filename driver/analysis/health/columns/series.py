"""Tables of events in the order of time, and the periods in which events cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, fields
from typing import Any, NamedTuple, Self

import numpy as np
from numpy.typing import NDArray

Column = NDArray[Any]

# Quantiles
FLOOR = 0.02  # the minimum, without outliers
MEDIAN = 0.5


class Interval(NamedTuple):
    """An interval in seconds."""

    start_s: float
    end_s: float

    @property
    def length_s(self) -> float:
        """The duration in seconds."""
        return self.end_s - self.start_s

    def widen(self, margin_s: float) -> Interval:
        """Return the period with a margin at both ends. A negative margin shrinks it."""
        return Interval(self.start_s - margin_s, self.end_s + margin_s)

    def overlap_s(self, other: Interval) -> float:
        """Return the time that both periods share. It is negative if they lie apart."""
        return min(self.end_s, other.end_s) - max(self.start_s, other.start_s)

    def clip(self, bounds: Interval) -> Interval:
        """Return the part inside other bounds. Its length is negative if there is none."""
        return Interval(max(self.start_s, bounds.start_s), min(self.end_s, bounds.end_s))

    def join(self, other: Interval) -> Interval:
        """Return the shortest period that contains both."""
        return Interval(min(self.start_s, other.start_s), max(self.end_s, other.end_s))


class Citation(NamedTuple):
    """The first packet of some events, and how often they occurred."""

    packet: int
    times: int = 1


@dataclass(frozen=True)
class Series:
    """Columns of equal length, ordered by ``time_s``. Indexing selects rows, as it does in numpy."""

    time_s: Column
    packet: Column

    def __len__(self) -> int:
        return len(self.time_s)

    def __getitem__(self, rows: Column | slice) -> Self:
        if not isinstance(rows, slice) and rows.dtype == bool:
            rows = np.flatnonzero(rows)
        return type(self)(**{name: column[rows] for name, column in vars(self).items()})

    @classmethod
    def merge(cls, parts: Sequence[Series]) -> Self:
        """Return the rows of at least one series, in the order of time."""
        merged = cls(*(np.concatenate([getattr(part, field.name) for part in parts]) for field in fields(cls)))
        merged.reorder(np.argsort(merged.time_s, kind="stable"))
        return merged

    def reorder(self, rows: Column) -> None:
        """Permute the rows in place, with the extra memory of one column. No other series may share the columns."""
        for column in vars(self).values():
            column[:] = column[rows]

    @property
    def period(self) -> Interval:
        """From the first row to the last. The series must not be empty."""
        return Interval(float(self.time_s[0]), float(self.time_s[-1]))

    @property
    def first_packet(self) -> int:
        """The number of the first row's packet in the capture."""
        return int(self.packet[0])

    def cite(self) -> Citation:
        """Return the rows as evidence. The series must not be empty."""
        return Citation(self.first_packet, len(self))

    def during(self, period: Interval) -> Self:
        """Return the rows in a period, without copying them."""
        return self[self.time_s.searchsorted(period.start_s) : self.time_s.searchsorted(period.end_s, "right")]

    def split(self, gap_s: float, separators: Series | None = None) -> Iterator[Self]:
        """Yield the runs of rows that neither a longer gap nor a row of ``separators`` interrupts."""
        is_break = np.diff(self.time_s) > gap_s
        if separators is not None:
            is_break |= np.diff(separators.time_s.searchsorted(self.time_s)) > 0

        start = 0
        for end in (*(np.flatnonzero(is_break) + 1), len(self)):
            if end > start:
                yield self[start:end]
            start = end

    def find_next_s(self, times_s: Column) -> Column:
        """Return for each time that of the next row, or infinity."""
        next_s: Column = np.append(self.time_s, np.inf)[self.time_s.searchsorted(times_s, "right")]
        return next_s

    def find_after_s(self, time_s: float) -> float:
        """Return the time of the first row after a time, or infinity."""
        row = self.time_s.searchsorted(time_s, "right")
        return float(self.time_s[row]) if row < len(self) else np.inf

    def find_previous_s(self, times_s: Column) -> Column:
        """Return for each time that of the previous row, or minus infinity."""
        previous_s: Column = np.append(-np.inf, self.time_s)[self.time_s.searchsorted(times_s)]
        return previous_s

    def count_ticks(self, tick_s: float = 0.1) -> int:
        """Return how many intervals of this length have a row, so that a burst counts once."""
        return int(np.count_nonzero(np.diff(self.time_s // tick_s))) + bool(len(self))

    def find_gaps(self, period: Interval, min_s: float) -> list[Interval]:
        """Return the parts of a period that have no row for at least ``min_s``."""
        edges = np.concatenate(([period.start_s], self.during(period).time_s, [period.end_s]))
        return [Interval(float(edges[at]), float(edges[at + 1])) for at in np.flatnonzero(np.diff(edges) >= min_s)]


@dataclass(frozen=True)
class Delays(Series):
    """Measured delays, each at the time and packet at which it began."""

    delay_s: Column

    def quantile(self, share: float) -> float:
        """Return a quantile of the delays, or 0 if there is none."""
        return quantile(self.delay_s, share)

    @property
    def median_s(self) -> float:
        """The median delay, or 0 if there is none."""
        return self.quantile(MEDIAN)

    @property
    def ends(self) -> Series:
        """When each delay ended."""
        return Series(self.time_s + self.delay_s, self.packet)

    @property
    def span(self) -> Interval:
        """From the first start to the last end. The series must not be empty."""
        return Interval(float(self.time_s[0]), float(self.ends.time_s.max()))

    def measure_covers_s(self, others: Delays) -> Column:
        """Return for how long during each of the others at least one of these delays lasted."""
        if not self or not others:
            return np.zeros(len(others))
        ends_s = np.maximum.accumulate(np.clip(others.span.end_s, self.time_s, self.ends.time_s))
        starts_s = np.maximum(self.time_s, np.append(-np.inf, ends_s[:-1]))
        edges_s = np.column_stack((starts_s, ends_s)).ravel()
        totals_s = np.cumsum(np.column_stack((np.zeros(len(self)), ends_s - starts_s)))
        return np.asarray(
            np.interp(others.ends.time_s, edges_s, totals_s) - np.interp(others.time_s, edges_s, totals_s)
        )

    def measure_cover_s(self, period: Interval) -> float:
        """Return ``measure_covers_s`` for one period."""
        return float(self.measure_covers_s(to_delays([period]))[0])

    def covers(self, others: Delays) -> Column:
        """Return which of the others lie mostly within these delays."""
        return np.asarray(self.measure_covers_s(others) > others.delay_s / 2)

    def find_slow_periods(self, limit_s: float, share: float) -> Iterator[Interval]:
        """Yield the periods in which, second after second, at least this share of the delays exceeds the limit."""
        is_slow = self.delay_s >= limit_s
        second = np.unique(np.floor(self.time_s), return_inverse=True)[1]
        in_slow_second = (np.bincount(second, is_slow) >= share * np.bincount(second))[second]
        if not in_slow_second.any():
            return

        # A period begins and ends inside a second, so it extends to the nearest fast samples.
        for run in self[is_slow].split(np.inf, self[~is_slow & ~in_slow_second]):
            if len(run) > 1:
                yield run.period


def to_delays(periods: Iterable[Interval]) -> Delays:
    """Return periods as delays without packets."""
    starts_s, ends_s = np.array(sorted(periods), float).reshape(-1, 2).T
    return Delays(starts_s, np.zeros(len(starts_s), int), ends_s - starts_s)


def merge_series(parts: Iterable[Series]) -> Series:
    """Return the times and packets of several series."""
    return Series.merge([Series(np.empty(0), np.empty(0, int)), *parts])


def quantile(values: Column, share: float) -> float:
    """Return the value at this share of the sorted values, or 0 if there is none."""
    if not len(values):
        return 0.0
    rank = min(int(share * len(values)), len(values) - 1)
    return float(np.partition(values, rank)[rank])


def group_rows(keys: Column) -> Iterator[tuple[int, Column]]:
    """Yield each key with the numbers of its rows, in ascending order."""
    order = np.argsort(keys, kind="stable")
    for rows in np.split(order, np.flatnonzero(np.diff(keys[order])) + 1):
        if len(rows):
            yield int(keys[rows[0]]), rows
