"""The log indexes that may have reached one node."""

from __future__ import annotations

from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.spans import Spans
from raftmon.monitor.raft.violations import Fact

_MAX_GAPS = 1024
_ANY_INDEX = 1 << 64


class DeliveredEntries:
    """The indexes of the appends and snapshots that may have arrived, of any leader and in any order.

    The node may have every entry up to ``end``. ``first_ack_ns`` is the time of its first acknowledgement.
    """

    __slots__ = ("_beyond_end", "_dropped", "_last_drop", "end", "first_ack_ns")

    def __init__(self) -> None:
        self.end = 0
        self.first_ack_ns: int | None = None
        self._beyond_end = Spans()
        self._last_drop: Fact | None = None
        self._dropped = range(0)

    def add(self, message: RaftMessage, fact: Fact, is_dropped: bool) -> None:
        """Add a snapshot, or an append with entries. An append that ``is_dropped`` has certainly not arrived."""
        if message.kind == "MsgSnap":  # even a dropped one, because its data may take another connection
            self.end = max(self.end, message.snapshot_index or _ANY_INDEX)
            return

        first = min(message.index + 1, message.entries[0].index)
        last = message.entries[-1].index
        if is_dropped:
            self._last_drop = fact
            self._dropped = range(first, last + 1)
        elif first > self.end + 1 and len(self._beyond_end) < _MAX_GAPS:
            self._beyond_end.add(first, last)
        elif last > self.end:
            self.end = last

    def acknowledge(self, index: int) -> int:
        """Take the node's word for all entries up to ``index``. Return the last that has not reached it, or 0."""
        gaps = list(self._beyond_end.lacking(self.end + 1, index))
        self.end = max(self.end, index)
        if self._beyond_end.last <= self.end:
            self._beyond_end = Spans()
        return gaps[-1][1] if gaps else 0

    def find_drop(self, index: int) -> Fact | None:
        """Return a dropped append that had this entry, or None if none is remembered."""
        return self._last_drop if index in self._dropped else None

    def merge(self, other: DeliveredEntries) -> DeliveredEntries:
        """Return what one node may have got under two names. Its gaps are forgotten."""
        merged = DeliveredEntries()
        merged.end = max(self.end, self._beyond_end.last, other.end, other._beyond_end.last)
        return merged
