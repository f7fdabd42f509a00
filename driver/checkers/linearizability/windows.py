"""A set of placed operations as two integers, which the searches for special models copy at each step.

Operations are numbered in order of call. All before ``low`` are placed, and ``low + i`` if bit i of ``window`` is set.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftmon.driver.histories.history import NEVER


def from_missing(low: int, window: int) -> tuple[int, int]:
    """Return ``low`` and ``window``, moved to the first missing operation."""
    passed = (~window & (window + 1)).bit_length() - 1  # ones at the low end
    return low + passed, window >> passed


def open_operations(calls: Sequence[int], returns: Sequence[int], low: int, window: int) -> tuple[list[int], int]:
    """Return the unplaced operations that may come next, and the earliest return of any unplaced one.

    An operation may come next if it was called by that return.
    """
    earliest = NEVER
    candidates = []
    number = low
    total = len(returns)
    while number < total and calls[number] <= earliest:
        if not window & 1:
            candidates.append(number)
            if returns[number] < earliest:
                earliest = returns[number]
        window >>= 1
        number += 1
    return candidates, earliest
