"""Finds the packets whose bytes waited in their sender, so that they were written long before they were seen.

A sender that retransmits sends nothing new until it gets an acknowledgement. Then all that its process wrote meanwhile
leaves at once. A process that cannot connect also keeps its messages, and sends them on its first new connections.
"""

from __future__ import annotations

import contextlib
import functools
import sqlite3
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.analysis.messages.links import Contact, LinkFollower, LinkHold
from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.packets.link_layer import CapturedPacket
from raftmon.monitor.packets.tcp_table import Segment, read_segment, reverse_key
from raftmon.monitor.packets.view import ACK, RST, SYN
from raftmon.monitor.raft.treatment import RuleEffect, parse_treatment
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.run_log import RunLog

_HALF_SPACE = 1 << 31
_SEQUENCE_MASK = (1 << 32) - 1
_PORT_BYTES = 4
_MIN_STALL_NS = 150_000_000  # Linux's shortest retransmission timeout is 200 ms
_RELEASE_NS = 250_000_000  # from an acknowledgement to the data that it releases, on a busy machine
BURST_NS = 20_000_000
_FULL_BYTES = 350  # a smaller segment has emptied the sender's buffer. Linux may join no more than 17 small writes
_REDIAL_NS = 3_000_000_000  # a process that needs a connection dials at least this often
FLUSH_NS = 500_000_000  # to send what waited for a connection
_RELEASED = f"""
    SELECT last_packet, time_ns FROM (
        SELECT last_packet, time_ns, MIN(time_ns) OVER (PARTITION BY channel) AS first_ns FROM messages
        WHERE time_ns >= ?1 AND time_ns <= ?1 + ?4 + {FLUSH_NS} AND +source = ?2 AND +target = ?3
    ) WHERE time_ns <= first_ns + {BURST_NS}
"""


class Retry(NamedTuple):
    """The retransmission that ended a stall. ``packet`` is the first with new data. Times are the capture's."""

    packet: int
    previous_try_ns: int
    last_try_ns: int
    interface: str = ""


@dataclass
class SendBacklog:
    """``waits_ns`` has the longest time for which a packet's bytes can have waited, by the packet's number."""

    waits_ns: dict[int, int] = field(default_factory=dict)
    retries: list[Retry] = field(default_factory=list)
    contacts: list[Contact] = field(default_factory=list)
    holds: list[LinkHold] = field(default_factory=list)


@dataclass(slots=True)
class _Trouble:
    """The time in which one host retransmitted to another."""

    start_ns: int
    last_ns: int


@dataclass(slots=True)
class _SendingFlow:
    """One direction of a connection. While bytes may be waiting, it has ``stalled_ns``."""

    reverse: bytes
    next_seq: int
    sent_ns: int  # of its last new data
    ack: int | None = None
    stalled_ns: int | None = None
    tries_ns: tuple[int, int] | None = None  # its last two transmissions, if the last is a retransmission
    drained_ns: int | None = None  # by when all that waited has left
    drains_by_time: bool = False  # the sizes of its segments do not show when that is


def read_backlog(capture: Path | None) -> SendBacklog:
    """Return the backlog in a capture, which is read once while it stays the same. A damaged capture has none."""
    with contextlib.suppress(RaftmonError, OSError):  # the diagnosis reports the damage
        if capture is not None:
            status = capture.stat()
            return _read_file(capture.resolve(), (status.st_size, status.st_mtime_ns))
    return SendBacklog()


def read_all_waits_ns(wire: sqlite3.Connection, capture: Path | None, log: RunLog) -> dict[int, int]:
    """Return ``SendBacklog.waits_ns``, with the waits behind cuts at the sender."""
    waits_ns = dict(read_backlog(capture).waits_ns)
    for cut in log.sender_cuts:  # it leaves no retransmission: each stream's backlog comes in one burst
        if cut.stop_ns is None:
            continue
        backoff_ns = cut.stop_ns - cut.start_ns  # a stream to which nobody writes any more waits for TCP's timer
        for link in cut.links:
            released = wire.execute(_RELEASED, (cut.stop_ns, *link.split("->"), backoff_ns))
            waits_ns.update((packet, seen_ns - cut.start_ns) for packet, seen_ns in released)
    return waits_ns


@functools.lru_cache(maxsize=1)
def _read_file(capture: Path, _version: tuple[int, int]) -> SendBacklog:
    return find_backlog(read_capture(capture))


def find_backlog(packets: Iterable[CapturedPacket]) -> SendBacklog:
    """Return the backlog among packets in the order of their capture."""
    follower, links = _FlowFollower(), LinkFollower()
    for packet in packets:
        segment = read_segment(packet.data)
        links.add(packet, segment)
        if segment is not None and not segment.flags & RST:
            follower.add(packet, segment)
    return replace(follower.backlog, contacts=links.contacts, holds=links.finish())


def _find_arrival_ns(packet: CapturedPacket) -> int | None:
    """Return when the monitor let a packet go. None if it dropped it."""
    if not packet.comment:
        return packet.time_ns
    treatment = parse_treatment(packet.comment)
    if treatment.has(RuleEffect.DROP_PACKET):
        return None
    return packet.time_ns + round(treatment.delay_ms * 1e6)


class _FlowFollower:
    def __init__(self) -> None:
        self.backlog = SendBacklog()
        self._flows: dict[bytes, _SendingFlow] = {}
        self._troubles: dict[bytes, _Trouble] = {}  # by the two addresses

    def add(self, packet: CapturedPacket, segment: Segment) -> None:
        key, seq, ack, flags, payload = segment
        flow = self._flows.get(key)
        if flags & SYN:
            self._open(segment, packet.time_ns)
            if flags & ACK:
                self._finish_handshake(reverse_key(key), packet)
            return
        if flow is None:
            flow = self._flows[key] = _SendingFlow(reverse_key(key), seq, packet.time_ns)
        if ack != flow.ack:
            self._acknowledge(flow, packet, ack)
        if not payload:
            return

        end = seq + len(payload)
        if (flow.next_seq - end) & _SEQUENCE_MASK < _HALF_SPACE:
            self._retransmit(flow, key, packet.time_ns)
            return
        if flow.stalled_ns is None and self._troubles and "->" not in packet.interface:
            self._suspect_hidden_stall(flow, packet.time_ns)
        if flow.stalled_ns is not None:
            self._release(flow, flow.stalled_ns, packet, len(payload))
        flow.next_seq = end
        flow.sent_ns = packet.time_ns

    def _open(self, segment: Segment, time_ns: int) -> None:
        flow = self._flows.get(segment.key)
        if flow is None or flow.next_seq != segment.seq + 1:
            flow = self._flows[segment.key] = _SendingFlow(reverse_key(segment.key), segment.seq + 1, time_ns)
        elif time_ns - flow.sent_ns >= _MIN_STALL_NS:
            self._note_trouble(segment.key, flow.sent_ns, time_ns)

        trouble = self._troubles.get(segment.key[:-_PORT_BYTES])
        if trouble is not None and not segment.flags & ACK and time_ns - trouble.last_ns < _REDIAL_NS:
            flow.stalled_ns = trouble.start_ns
            flow.drains_by_time = True

    def _finish_handshake(self, dialler_key: bytes, packet: CapturedPacket) -> None:
        """Take a SYN-ACK. On a slow link, the message for which a process has dialled waits for it."""
        dialler = self._flows.get(dialler_key)
        arrival_ns = _find_arrival_ns(packet)
        if dialler is None or dialler.stalled_ns is not None or arrival_ns is None:
            return
        if arrival_ns - dialler.sent_ns >= _MIN_STALL_NS:
            dialler.stalled_ns = dialler.sent_ns
            dialler.drained_ns = arrival_ns + _RELEASE_NS

    def _note_trouble(self, key: bytes, since_ns: int, time_ns: int) -> None:
        trouble = self._troubles.get(key[:-_PORT_BYTES])
        if trouble is None or since_ns - trouble.last_ns > _REDIAL_NS:
            self._troubles[key[:-_PORT_BYTES]] = _Trouble(since_ns, time_ns)
        else:
            trouble.last_ns = time_ns

    def _retransmit(self, flow: _SendingFlow, key: bytes, time_ns: int) -> None:
        tried_ns = flow.sent_ns if flow.tries_ns is None else flow.tries_ns[1]
        if time_ns - tried_ns < _MIN_STALL_NS:
            return  # a copy, a quick repair, or the rest of one retransmission
        has_drained = flow.drained_ns is not None and flow.drained_ns < flow.sent_ns + _RELEASE_NS
        if flow.stalled_ns is None or has_drained:
            flow.stalled_ns = flow.sent_ns
        flow.tries_ns = (tried_ns, time_ns)
        flow.drained_ns = None
        self._note_trouble(key, flow.sent_ns, time_ns)

    def _acknowledge(self, flow: _SendingFlow, packet: CapturedPacket, ack: int) -> None:
        """Take a new acknowledgement. What it does not release soon was not waiting."""
        arrival_ns = _find_arrival_ns(packet)
        if arrival_ns is None:
            return
        flow.ack = ack
        sender = self._flows.get(flow.reverse)
        if sender is None or sender.stalled_ns is None:
            return
        if sender.tries_ns is not None or (sender.drained_ns is None and not sender.drains_by_time):
            sender.drained_ns = arrival_ns + _RELEASE_NS

    def _suspect_hidden_stall(self, flow: _SendingFlow, time_ns: int) -> None:
        """Unlike the monitor, tcpdump misses packets that are lost on their way. It sees only those in reverse."""
        trouble = self._troubles.get(flow.reverse[:-_PORT_BYTES])
        if trouble is None or flow.sent_ns > trouble.start_ns + _MIN_STALL_NS:
            return
        # TCP doubles its wait: the link may have been down until the next try, and this flow may wait as long again.
        if time_ns - trouble.start_ns <= 4 * (trouble.last_ns - trouble.start_ns):
            flow.stalled_ns = flow.sent_ns
            flow.drained_ns = time_ns + _RELEASE_NS
            flow.drains_by_time = True

    def _release(self, flow: _SendingFlow, stalled_ns: int, packet: CapturedPacket, size: int) -> None:
        """Take new data of a flow that has stalled."""
        time_ns = packet.time_ns
        tries_ns, flow.tries_ns = flow.tries_ns, None
        if flow.drained_ns is not None and time_ns > flow.drained_ns:
            flow.stalled_ns = flow.drained_ns = None
            flow.drains_by_time = False
            return

        self.backlog.waits_ns[packet.number] = time_ns - stalled_ns
        if tries_ns is not None:
            self.backlog.retries.append(Retry(packet.number, *tries_ns, packet.interface))
        if flow.drains_by_time:
            flow.drained_ns = flow.drained_ns or time_ns + FLUSH_NS
        elif size >= _FULL_BYTES:
            flow.drained_ns = None
        else:
            flow.drained_ns = min(flow.drained_ns or time_ns + BURST_NS, time_ns + BURST_NS)
