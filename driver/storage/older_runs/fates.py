"""Works out the fates of dropped messages, which ``messages.sqlite`` did not store before its format 3.

The acknowledgements in the capture show whether the receiver got the bytes after all, and when.
"""

from __future__ import annotations

import contextlib
import functools
import sqlite3
from collections import defaultdict, deque
from collections.abc import Container, Iterable
from dataclasses import dataclass
from pathlib import Path

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.codecs.base import load_built_in
from raftmon.monitor.raft.database.contents import is_finished
from raftmon.monitor.raft.database.reading import supply_columns
from raftmon.monitor.raft.treatment import MESSAGE_EFFECTS, REMOVALS, Arrival, Fate
from raftmon.setup.errors import InputError

_SEQUENCE_SPACE = 1 << 32
_Endpoint = tuple[str | None, int | None]
_TREATED = """
    SELECT m.id, m.last_packet, m.action, m.delivered, m.channel, c.system FROM messages m
    JOIN channels c ON c.id = m.channel WHERE m.delivered = 0 OR m.action IS NOT NULL
"""


def supply_fates(connection: sqlite3.Connection, capture: Path) -> None:
    """Let ``messages`` have the columns ``arrival`` and ``late_ns``. The capture is read when a query needs them."""
    treated = connection.execute(_TREATED).fetchall()
    dropped = _find_dropped_packets(treated)
    if not dropped:
        return
    removed_ids = {row["id"] for row in treated if row["action"] in REMOVALS}  # they never entered the stream
    last_packet = None
    if is_finished(connection):
        last_packet = connection.execute("SELECT MAX(last_packet) FROM messages").fetchone()[0]

    @functools.cache
    def read_fates() -> dict[int, Arrival]:
        return _read_fates(capture, capture.stat().st_mtime_ns, dropped, last_packet)

    def find_arrival(message_id: int, packet: int) -> Arrival | None:
        return None if message_id in removed_ids else read_fates().get(packet)

    def find_fate(message_id: int, packet: int) -> str | None:
        arrival = find_arrival(message_id, packet)
        return None if arrival is None else arrival.fate.value

    def find_late_ns(message_id: int, packet: int) -> int | None:
        arrival = find_arrival(message_id, packet)
        return arrival.late_ns if arrival is not None and arrival.fate is Fate.LATE else None

    connection.create_function("find_fate", 2, find_fate, deterministic=True)
    connection.create_function("find_late_ns", 2, find_late_ns, deterministic=True)
    may_be_stopped = f"last_packet >= {min(dropped)} AND delivered NOTNULL"
    supply_columns(
        connection,
        "messages",
        arrival=f"CASE WHEN {may_be_stopped} THEN find_fate(id, last_packet) END",
        late_ns=f"CASE WHEN {may_be_stopped} THEN find_late_ns(id, last_packet) END",
    )


def _find_dropped_packets(treated: list[sqlite3.Row]) -> frozenset[int]:
    """Return the last packets of the messages with a dropped segment, except on connections known to be spliced."""
    # Splicing shifts sequence numbers, so the receiver's acknowledgements do not fit the sender's segments.
    edited_in_place = {codec.name for codec in load_built_in() if codec.editable}
    edited = [row for row in treated if row["action"] in MESSAGE_EFFECTS]
    spliced = {row["channel"] for row in edited if row["system"] not in edited_in_place}
    return frozenset(
        row["last_packet"]
        for row in treated
        if row["delivered"] == 0 and row["channel"] not in spliced and row["action"] not in REMOVALS
    )


@functools.lru_cache(maxsize=2)  # a report opens several connections, and a comparison two runs
def _read_fates(
    capture: Path, _modified_ns: int, dropped: frozenset[int], last_packet: int | None
) -> dict[int, Arrival]:
    with contextlib.suppress(InputError):  # SQLite would hide its text
        return follow_dropped(read_capture(capture), dropped, last_packet)
    return {}


@dataclass(slots=True)
class _DroppedBytes:
    """The bytes of a dropped segment, up to the sequence number ``end``."""

    end: int
    acknowledged_ns: int | None = None


class _Direction:
    """One direction of a TCP connection: its open ``gaps``, and whether a splicer has shifted its sequence numbers.

    A receiver acknowledges the ends of the sender's segments, unless bytes were inserted or removed on the way.
    """

    def __init__(self) -> None:
        self.gaps: deque[_DroppedBytes] = deque()
        self.is_shifted = False
        self._segment_ends: set[int] = set()
        self._acknowledged: int | None = None

    def add_segment(self, end: int) -> None:
        """Take the sequence number after a segment that the sender sent."""
        if not self.is_shifted:
            self._segment_ends.add(end % _SEQUENCE_SPACE)

    def acknowledge(self, ack: int, time_ns: int) -> None:
        """Take an acknowledgement of the receiver, and close the gaps that it covers."""
        if ack in self._segment_ends:
            self._acknowledged = ack
            self._segment_ends = {end for end in self._segment_ends if not _covers(ack, end)}
        elif self._acknowledged is not None and not _covers(self._acknowledged, ack):
            # A new acknowledgement that is no segment's end: a rule has inserted or removed bytes.
            self.is_shifted = True

        while self.gaps and not self.is_shifted and _covers(ack, self.gaps[0].end):
            self.gaps.popleft().acknowledged_ns = time_ns


def _covers(ack: int, end: int) -> bool:
    """Whether ``ack`` is at or after ``end``. Sequence numbers wrap around."""
    return (ack - end) % _SEQUENCE_SPACE < _SEQUENCE_SPACE // 2


def follow_dropped(
    packets: Iterable[CapturedPacket], dropped: Container[int], last_packet: int | None
) -> dict[int, Arrival]:
    """Return the fate of the ``dropped`` packets' bytes by packet number, and of those that had to wait behind them.

    Bytes count as lost only if the packets reach the number ``last_packet``. It is None if the run has not finished.
    """
    directions: dict[tuple[_Endpoint, _Endpoint], _Direction] = defaultdict(_Direction)
    waiting: list[tuple[int, int, _Direction, _DroppedBytes]] = []
    is_complete = False

    # A dropped segment opens a gap in its stream. Data waits until the receiver has acknowledged the gap.
    for packet in packets:
        is_complete = last_packet is not None and packet.number >= last_packet
        view = PacketView(packet.data)
        if view.seq is None or view.ack is None or view.rst:
            continue

        sender = (view.source_address, view.source_port)
        receiver = (view.target_address, view.target_port)
        if view.is_ack:
            directions[receiver, sender].acknowledge(view.ack, packet.time_ns)
        elif view.syn:  # a new connection may use the same ports
            directions.pop((sender, receiver), None)
            directions.pop((receiver, sender), None)

        direction = directions[sender, receiver]
        end = view.seq + view.payload_size
        direction.add_segment(end + 1 if view.syn or view.fin else end)  # these flags use a sequence number
        if packet.number in dropped:
            direction.gaps.append(_DroppedBytes(end))
        if direction.gaps and view.payload_size:
            waiting.append((packet.number, packet.time_ns, direction, direction.gaps[-1]))

    # If a rule has shifted the sequence numbers, a missing acknowledgement proves nothing.
    fates = {}
    for number, sent_ns, direction, gap in waiting:
        if gap.acknowledged_ns is not None:
            fates[number] = Arrival(Fate.LATE, gap.acknowledged_ns - sent_ns)
        elif not direction.is_shifted:
            fates[number] = Arrival(Fate.LOST if is_complete else Fate.UNKNOWN)
        elif number in dropped:
            fates[number] = Arrival(Fate.UNKNOWN)
    return fates
