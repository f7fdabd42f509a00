"""Counts the clients' latencies in logarithmic buckets: 16 per octave, 4% wide."""

from __future__ import annotations

import math
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from itertools import accumulate


def bucket(latency_ns: int) -> int:
    """Return the bucket of a latency. Negative latencies count as 0."""
    return round(16 * math.log2(max(latency_ns, 1)))


def bucket_ms(number: int) -> float:
    """Return the middle of a bucket, in ms."""
    return float(2 ** (number / 16) / 1e6)


def percentile_ms(counts: Mapping[int, int], fractions: Iterable[float]) -> list[float | None]:
    """Return the latency below which each fraction of all operations is, in ms. None if there are no operations."""
    if not counts:
        return [None for _ in fractions]

    buckets = sorted(counts)
    running_totals = list(accumulate(counts[number] for number in buckets))
    total = running_totals[-1]
    return [bucket_ms(buckets[bisect_left(running_totals, fraction * total)]) for fraction in fractions]
