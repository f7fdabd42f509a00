"""The rows of ``raftmon timeline``: which of them the user wants, and how they are printed."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass

from raftmon.driver.analysis.timeline_row import TimelineRow
from raftmon.driver.wrapping import print_wrapped

_CAUSES = ("fault", "rule")
_ABOUT_ALL_NODES = (*_CAUSES, "run", "monitor", "BROKEN")
_OF_INCIDENTS = ("clients", "wire")  # their further lines are phases, which lie before the row's time
_ORIGIN_WIDTH = 7


@dataclass(frozen=True, kw_only=True)
class TimelineView:
    """The part of a timeline to print. Without ``nodes``, it has all of them."""

    nodes: Sequence[str]
    since_ns: int | None
    until_ns: int | None
    verbose: bool

    def includes(self, time_ns: int) -> bool:
        """Whether a time lies within the bounds."""
        is_early = self.since_ns is not None and time_ns < self.since_ns
        is_late = self.until_ns is not None and time_ns > self.until_ns
        return not is_early and not is_late

    def select(self, events: Iterable[TimelineRow], all_nodes: Collection[str]) -> Iterator[TimelineRow]:
        """Yield the events within the bounds, except those that name only other nodes. Faults concern every node."""
        for row in events:
            heading = row.text.partition("\n")[0]
            is_of_others = self.nodes and _mentions(heading, all_nodes) and not _mentions(heading, self.nodes)
            if self.includes(row.time_ns) and (row.origin in _ABOUT_ALL_NODES or not is_of_others):
                yield row


def _mentions(text: str, nodes: Iterable[str]) -> bool:
    return any(re.search(rf"(?<![\w.-]){re.escape(node)}(?![.-]?\w)", text) for node in nodes)


def print_rows(rows: Sequence[TimelineRow], zero_ns: int) -> None:
    """Print rows in the order of time, a cause before its effects. Every line has its origin, for grep."""
    rows = sorted(rows, key=lambda row: (row.time_ns, row.origin not in _CAUSES))
    stamps = [f"{'' if row.is_exact else '~'}{(row.time_ns - zero_ns) / 1e9:+.3f} s" for row in rows]
    stamp_width = max(map(len, stamps))
    origin_width = max(_ORIGIN_WIDTH, max(len(row.origin) for row in rows))
    for stamp, row in zip(stamps, rows, strict=True):
        for number, line in enumerate(row.text.split("\n")):
            is_dated = not number or row.origin not in _OF_INCIDENTS
            columns = f"{stamp if is_dated else '':>{stamp_width}}  {row.origin:<{origin_width}} "
            print_wrapped(columns + line, indent=len(columns))
