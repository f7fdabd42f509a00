"""Keeps the latest delivered packets, from which new rules learn where each stream stands."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.splice.segments import MASK, distance, ports_of
from raftmon.setup.topology import Link

_NEWEST_BATCHES = 4  # enough for the time between an append and the notice of its commit
_MAX_BYTES = 128 << 10  # the loop parses them at once, in a few ms
_MAX_FLOWS = 4096
_MAX_IN_FLIGHT = 16 << 20


class RecentPackets:
    """Has the newest batches, and as many older ones as its bound allows. Only ``read`` parses them."""

    def __init__(self) -> None:
        self._unread: deque[tuple[Iterable[PacketView], int]] = deque()
        self._unread_bytes = 0
        self._newest: deque[list[PacketView]] = deque(maxlen=_NEWEST_BATCHES)
        self._ends: dict[tuple[Link | None, bytes], int] = {}  # the sequence number behind each flow's last byte

    def add(self, packets: Iterable[PacketView], size: int) -> None:
        """Keep a batch of about ``size`` bytes."""
        self._unread.append((packets, size))
        self._unread_bytes += size
        while len(self._unread) > _NEWEST_BATCHES and self._unread_bytes > _MAX_BYTES:
            _, oldest_size = self._unread.popleft()
            self._unread_bytes -= oldest_size

    def read(self) -> None:
        """Parse the batches that were added, for ``take_newest`` and ``find_first_new_seq``."""
        for packets, _ in self._unread:
            segments = [view for view in packets if view.seq is not None and view.payload_size]
            self._newest.append(segments)
            for view in segments:
                end = ((view.seq or 0) + view.payload_size) & MASK
                flow = view.link, ports_of(view)
                self._ends[flow] = _choose_later(end, self._ends.pop(flow, end))
        self._unread.clear()
        self._unread_bytes = 0

        for flow in list(self._ends)[:-_MAX_FLOWS]:
            del self._ends[flow]

    def take_newest(self) -> list[PacketView]:
        """Return the segments with a payload in the newest batches, and forget them."""
        segments = [view for batch in self._newest for view in batch]
        self._newest.clear()
        return segments

    def find_first_new_seq(self, view: PacketView) -> int:
        """Return where a segment begins, or, if it is a retransmission, where the delivered bytes of its flow end."""
        seq = view.seq or 0
        return _choose_later(seq, self._ends.get((view.link, ports_of(view)), seq))


def _choose_later(seq: int, known_end: int) -> int:
    """An end that is far ahead belongs to an earlier connection."""
    return known_end if 0 < distance(known_end, seq) < _MAX_IN_FLIGHT else seq
