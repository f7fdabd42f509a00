"""Looks up whether and when a message reached its receiver. Its ``time_ns`` is only when the monitor saw it.

The recorder stores the fate of a message that was stopped. For a database before format 3, it is worked out from the
acknowledgements in the capture. Any other message arrives after the delays of packet rules and of the topology.
"""

from __future__ import annotations

import sqlite3
import sys
from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Container, Iterable
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import orjson

from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.raft.codecs.table import BUILT_IN
from raftmon.monitor.raft.database.contents import is_finished
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.treatment import MESSAGE_EFFECTS, REMOVALS, Fate, RuleEffect, parse_treatment
from raftmon.setup.util.events import PacketsFlushed, UserRulesLifted

_FIRST_FORMAT_WITH_FATES = 3
_FATES = frozenset(Fate)
_SEQUENCE_SPACE = 1 << 32
_Endpoint = tuple[str | None, int | None]


class Arrival(NamedTuple):
    """The fate of a message. If it is LATE, ``late_ns`` is the time until it arrived."""

    fate: Fate
    late_ns: int = 0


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


class Arrivals:
    """Looks up the fate of a run's messages. An older run's capture is read once, when an answer needs it."""

    def __init__(self, connection: sqlite3.Connection, capture: Path | None) -> None:
        self._connection = connection
        self._capture = capture

    def may_be_stopped(self, arrival: str | None, delivered: int | None, action: str | None) -> bool:
        """Whether ``find`` may have a result for a row with these values. For most rows, this spares the call."""
        return arrival is not None or delivered == 0 or action is not None or self._first_dropped is not None

    def find(self, message: sqlite3.Row) -> Arrival | None:
        """Return the fate of a row of ``messages``, or None if nothing is known to have stopped the message."""
        if message["arrival"] in _FATES:
            return Arrival(Fate(message["arrival"]), message["late_ns"] or 0)
        if message["delivered"] is None:
            return None

        if message["action"] in REMOVALS:
            # The monitor delivers delayed and held messages itself, outside of the recorded stream.
            return Arrival(Fate.LOST if message["action"] == RuleEffect.DROP else Fate.UNKNOWN)

        packet = message["last_packet"]
        # The cheap conditions come first, because the fates need the whole capture to be read.
        if self._first_dropped is not None and packet >= self._first_dropped and packet in self._fates_by_packet:
            return self._fates_by_packet[packet]
        return None if message["delivered"] else Arrival(Fate.UNKNOWN)

    def find_time_ns(self, message: sqlite3.Row) -> int | None:
        """Return when a row of ``messages`` reached its receiver, or None if it is not known to have arrived."""
        seen_ns: int = message["time_ns"]
        arrival = self.find(message)
        if arrival is None:
            return self._delayed_until_ns.get(message["id"], seen_ns)
        return seen_ns + arrival.late_ns if arrival.fate is Fate.LATE else None

    @cached_property
    def _delayed_until_ns(self) -> dict[int, int]:
        """When the messages in delayed packets arrived, by id. No message overtakes an earlier one of its stream."""
        rows = self._connection.execute(
            "SELECT id, time_ns, channel, last_packet, verdict, action FROM messages WHERE channel IN "
            "(SELECT channel FROM messages WHERE action NOT IN (?, ?)) ORDER BY id",
            (RuleEffect.DROP_PACKET, RuleEffect.OTHER),
        )
        releases_ns = self._list_releases_ns()
        arrivals_ns = {}
        stream_free_ns: dict[int, int] = {}
        for ident, seen_ns, channel, packet, verdict, action in rows:
            due_ns = seen_ns
            if verdict is not None:
                due_ns += round(self._find_delay_ms(packet, verdict, action) * 1e6)
                due_ns = min(due_ns, releases_ns[bisect_left(releases_ns, seen_ns)])
            stream_free_ns[channel] = due_ns = max(due_ns, stream_free_ns.get(channel, 0))
            if due_ns > seen_ns:
                arrivals_ns[ident] = due_ns
        return arrivals_ns

    def _list_releases_ns(self) -> list[int]:
        """Return when the monitor let all delayed packets go before their time. The last item is later than all."""
        if self._capture is None:
            return [sys.maxsize]
        events = RunFolder(self._capture.parent).read_log().events
        releases_ns = [event.time_ns for event in events if isinstance(event, PacketsFlushed | UserRulesLifted)]
        return [*releases_ns, sys.maxsize]

    def _find_delay_ms(self, packet: int, verdict: str, action: str | None) -> float:
        treatment = parse_treatment(verdict)
        if action == RuleEffect.DELAY_PACKET and not treatment.has(RuleEffect.DELAY_PACKET):
            return self._captured_delays_ms.get(packet, 0.0)  # the database has only the comment of a user's verdict
        return treatment.delay_ms

    @cached_property
    def _captured_delays_ms(self) -> dict[int, float]:
        packets = () if self._capture is None else read_capture(self._capture)
        return {packet.number: parse_treatment(packet.comment).delay_ms for packet in packets if packet.comment}

    @cached_property
    def _dropped(self) -> frozenset[int]:
        """The last packets of the messages with a dropped segment, except on connections known to be spliced."""
        rows = self._connection.execute(
            "SELECT m.last_packet, m.action, m.delivered, m.channel, c.system FROM messages m "
            "JOIN channels c ON c.id = m.channel WHERE m.delivered = 0 OR m.action IS NOT NULL"
        ).fetchall()

        # Splicing shifts sequence numbers, so the receiver's acknowledgements do not fit the sender's segments.
        edited_in_place = {codec.name for codec in BUILT_IN if codec.editable}
        edited = [row for row in rows if row["action"] in MESSAGE_EFFECTS]
        spliced = {row["channel"] for row in edited if row["system"] not in edited_in_place}
        return frozenset(
            row["last_packet"]
            for row in rows
            if row["delivered"] == 0 and row["channel"] not in spliced and row["action"] not in REMOVALS
        )

    @cached_property
    def _first_dropped(self) -> int | None:
        if read_meta(self._connection)["schema_version"] >= _FIRST_FORMAT_WITH_FATES:
            return None
        return min(self._dropped, default=None)

    @cached_property
    def _fates_by_packet(self) -> dict[int, Arrival]:
        """The fates of the dropped packets and of those behind them, by packet number. Empty without a capture."""
        if self._capture is None:
            return {}

        last_packet = None
        if is_finished(self._connection):
            last_packet = self._connection.execute("SELECT MAX(last_packet) FROM messages").fetchone()[0]
        return follow_dropped(read_capture(self._capture), self._dropped, last_packet)


def find_first_crossing_ns(
    wire: sqlite3.Connection, links: Iterable[tuple[str, str]], since_ns: int, until_ns: int
) -> int | None:
    """Return when a message first got through on one of the links, between two times. A link's delay is not added."""
    query = """
        SELECT MIN(time_ns + COALESCE(late_ns, 0)) FROM messages WHERE source = ? AND target = ?
            AND (late_ns OR (arrival IS NULL AND delivered IS NOT 0)) AND time_ns + COALESCE(late_ns, 0) BETWEEN ? AND ?
    """
    rows = (wire.execute(query, (*link, since_ns, until_ns)).fetchone() for link in links)
    return min((time_ns for (time_ns,) in rows if time_ns), default=None)


def list_copies_ms(message: sqlite3.Row) -> list[float]:
    """Return how long after a row of ``messages`` each of its copies arrived."""
    if message["copies_ns"] is None:
        return []
    return [round(late_ns / 1e6, 3) for late_ns in orjson.loads(message["copies_ns"])]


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
