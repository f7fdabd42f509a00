"""Collects when the messages that the monitor sent itself reached their receivers.

Such a message is in no recorded packet. Its report therefore travels in the comment of the next recorded one.
A reader that cannot wait for that calls ``QueueLoop.record_deliveries``.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftmon.monitor.fidelity import Histogram
from raftmon.monitor.raft.message import MessageHead, StreamPosition
from raftmon.monitor.raft.treatment import DeliveryReport, ForgedMessage
from raftmon.monitor.splice.splicer import Splicer

_MAX_REPORTS = 100_000
_MAX_REPORTS_PER_PACKET = 250  # a comment has at most 64 KiB
_MAX_ACK_DELAY_NS = 500_000_000  # TCP's limit; Linux takes 40 to 200 ms


class DeliveryLog:
    """The reports that are not recorded yet. ``add`` may be called on any thread."""

    def __init__(self) -> None:
        self._reports: deque[tuple[StreamPosition | ForgedMessage, int, bool]] = deque(maxlen=_MAX_REPORTS)

    def __len__(self) -> int:
        return len(self._reports)

    def add(self, message: StreamPosition | ForgedMessage, time_ns: int, has_arrived: bool) -> None:
        """Note that a message arrived at this time, or was given up."""
        self._reports.append((message, time_ns, has_arrived))

    def count_comments(self) -> int:
        """Return the number of comments that the reports so far need."""
        return math.ceil(len(self._reports) / _MAX_REPORTS_PER_PACKET)

    def take_comment(self, packet_ns: int) -> str:
        """Return the reports up to a packet's time, for its comment. Later ones might precede their messages."""
        taken: list[DeliveryReport] = []
        for _ in range(min(len(self._reports), _MAX_REPORTS_PER_PACKET)):
            message, time_ns, has_arrived = self._reports.popleft()
            if time_ns <= packet_ns:
                taken.append(DeliveryReport(message, has_arrived, packet_ns - time_ns))
            else:
                self.add(message, time_ns, has_arrived)
        return ", ".join(map(str, taken))


class _Insertion(NamedTuple):
    end_offset: int
    inserted_ns: int
    sent_ns: int | None  # None if a part had to wait for the receiver's window
    heads: Sequence[MessageHead]


class InsertionWatch:
    """Inserts messages into streams, and reports each when its receiver has acknowledged it.

    ``lateness_ns`` is for the time by which delayed messages missed their due time.
    """

    def __init__(self) -> None:
        self.lateness_ns = Histogram()
        self._unacknowledged: WeakKeyDictionary[Splicer, dict[bool, deque[_Insertion]]] = WeakKeyDictionary()

    def insert(
        self, splicer: Splicer, forth: bool, data: bytes, heads: Sequence[MessageHead], now_ns: int
    ) -> list[bytes] | None:
        """See ``Splicer.insert``. ``heads`` are the messages in ``data``."""
        packets = splicer.insert(forth, data, now_ns)
        if packets is None:
            report_lost(heads, now_ns)
        elif heads:
            end_offset, _ = splicer.through(forth)
            # An acknowledgement may be delayed by 40 ms, so the time of sending is closer to the arrival.
            sent_ns = now_ns if sum(map(len, packets)) > len(data) else None
            by_direction = self._unacknowledged.setdefault(splicer, {})
            by_direction.setdefault(forth, deque()).append(_Insertion(end_offset, now_ns, sent_ns, heads))
        return packets

    def confirm(self, splicer: Splicer, now_ns: int) -> None:
        """Report the messages of a connection that are acknowledged by now."""
        for forth, insertions in self._unacknowledged.get(splicer, {}).items():
            _, acknowledged = splicer.through(forth)
            while insertions and insertions[0].end_offset <= acknowledged:
                insertion = insertions.popleft()
                for head in insertion.heads:
                    head.report_delivery(insertion.sent_ns or now_ns, has_arrived=True)

    def awaits_acknowledgement(self, now_ns: int) -> bool:
        """Whether a message may have arrived, and its receiver still delays the acknowledgement."""
        return any(
            insertions and now_ns - insertions[-1].inserted_ns < _MAX_ACK_DELAY_NS
            for by_direction in self._unacknowledged.values()
            for insertions in by_direction.values()
        )


def report_lost(heads: Sequence[MessageHead], now_ns: int) -> None:
    """Report that the monitor has given up delivering these messages."""
    for head in heads:
        head.report_delivery(now_ns, has_arrived=False)
