"""Shortens a list of steps, faults or rules that shows a finding."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")


def minimise(items: Sequence[T], shows: Callable[[list[T]], Sequence[T] | None]) -> list[T]:
    """Return a part of ``items`` that still shows the finding, and from which no item can be removed.

    All items together must show it. ``shows`` tries a part, and returns the items that took place, or None if the
    finding did not show. The removed pieces shrink from everything to one item, as in delta debugging (Zeller and
    Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", IEEE TSE 28(2), 2002). The last round is repeated.
    """
    found, size = list(items), len(items)
    while True:
        before = end = len(found)
        while end > 0:  # from the end, because an item may only prepare a later one
            first = max(0, end - size)
            shown = shows(found[:first] + found[end:])
            if shown is not None and len(shown) < len(found):
                found = list(shown)
            end = min(first, len(found))
        if size <= 1 and len(found) == before:
            return found
        size = max(1, size // 2)
