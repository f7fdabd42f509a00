"""Counts a history's operations in bins of time, and finds their latencies, for the report's charts and the plots."""

from __future__ import annotations

import msgspec
import numpy as np
from numpy.typing import NDArray

from raftmon.driver.histories.history import NEVER, OUTCOME_FAIL, OUTCOME_INFO, OUTCOME_OK, Columns
from raftmon.driver.histories.outages import find_lost_races

_LATENCY_BITS = 48  # of nanoseconds, which are three days


class OperationBins(msgspec.Struct, frozen=True, kw_only=True):
    """The operations in bins of ``bin_s`` seconds. ``conflicts`` are answers, as a refused compare-and-set is.

    An operation is counted at its response, or at its call if it had none. The latencies are those of the ``ok``
    operations that were called in a bin, and None if there are none.
    """

    start_s: float
    bin_s: float
    ok: list[int]
    conflicts: list[int]
    failed: list[int]
    unknown: list[int]
    p50_ms: list[float | None]
    p99_ms: list[float | None]

    @property
    def answered(self) -> list[int]:
        """The operations that the summary calls answered."""
        return [ok + conflicts for ok, conflicts in zip(self.ok, self.conflicts, strict=True)]

    @property
    def stop_s(self) -> float:
        """The end of the last bin."""
        return self.start_s + self.bin_s * len(self.ok)


def bin_operations(
    columns: Columns, zero_ns: int, count: int, period_s: tuple[float, float] | None = None
) -> OperationBins:
    """Return ``count`` bins over a period, in seconds from ``zero_ns``. By default, it is that of all operations."""
    call_s = (columns.call_ns - zero_ns) / 1e9
    end_s = np.where(columns.return_ns == NEVER, call_s, (columns.return_ns - zero_ns) / 1e9)
    start_s, stop_s = period_s or (float(call_s.min()), float(end_s.max()) + 1e-3)
    bin_s = (stop_s - start_s) / count

    def count_ends(rows: NDArray[np.bool_]) -> list[int]:
        counts: list[int] = np.histogram(end_s[rows], count, (start_s, stop_s))[0].tolist()
        return counts

    is_ok = columns.outcome == OUTCOME_OK
    is_conflict = find_lost_races(columns)
    is_timed = is_ok & (columns.return_ns != NEVER) & (start_s <= call_s) & (call_s < stop_s)
    bin_numbers = np.minimum(((call_s[is_timed] - start_s) / bin_s).astype(np.int64), count - 1)
    p50_ms, p99_ms = _find_percentiles_ms(bin_numbers, columns.return_ns[is_timed] - columns.call_ns[is_timed], count)
    return OperationBins(
        start_s=start_s,
        bin_s=bin_s,
        ok=count_ends(is_ok),
        conflicts=count_ends(is_conflict),
        failed=count_ends((columns.outcome == OUTCOME_FAIL) & ~is_conflict),
        unknown=count_ends(columns.outcome == OUTCOME_INFO),
        p50_ms=p50_ms,
        p99_ms=p99_ms,
    )


def _find_percentiles_ms(
    bin_numbers: NDArray[np.int64], latencies_ns: NDArray[np.int64], count: int
) -> list[list[float | None]]:
    """Return the median and the 99th percentile of each bin."""
    # One number holds the bin and the latency, because sorting by two keys takes ten times as long.
    mask = (1 << _LATENCY_BITS) - 1
    sorted_ms = (np.sort(bin_numbers << _LATENCY_BITS | latencies_ns.clip(0, mask)) & mask) / 1e6
    sizes = np.bincount(bin_numbers, minlength=count)
    bin_starts = np.cumsum(sizes) - sizes

    percentiles = []
    for percentile in (50, 99):
        ranks = bin_starts + (sizes - 1) * percentile / 100
        values = np.interp(ranks, np.arange(len(sorted_ms)), sorted_ms) if len(sorted_ms) else ranks
        pairs = zip(values.round(3).tolist(), sizes, strict=True)
        percentiles.append([value if size else None for value, size in pairs])
    return percentiles
