"""Finds for each operation what had ended before it began, in one pass over time."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

T = TypeVar("T")


def with_highest_before(
    rows: Iterable[T], ended: Iterable[T], begin: Callable[[T], int], end: Callable[[T], int], rank: Callable[[T], Any]
) -> Iterator[tuple[T, T | None]]:
    """Yield each row, in order of ``begin``, with the highest-ranked item of ``ended`` that ended before it began.

    For example, this pairs each request with the highest revision returned before its call. The item is None if nothing
    had ended. Of equal ranks, the first to end wins.
    """
    by_end = sorted(ended, key=end)
    position = 0
    highest = None
    for row in sorted(rows, key=begin):
        while position < len(by_end) and end(by_end[position]) < begin(row):
            if highest is None or rank(by_end[position]) > rank(highest):
                highest = by_end[position]
            position += 1
        yield row, highest
