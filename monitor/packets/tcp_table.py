"""All TCP connections of a capture. It takes packets, and passes each direction's bytes to a ``Consumer``.

A ``HalfStream`` reassembles one direction (RFC 9293, section 3.4). The number of buffered bytes is bounded. If the
receiver has acknowledged the data of a hole, or if the buffer is full, the hole is reported and the bytes after it are
delivered.

This file is also compiled where that can be done, with the types in ``_tcp_table.pxd``.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import struct
from bisect import bisect_left
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from raftmon.monitor.packets.flow import Flow
from raftmon.monitor.packets.headers import (
    IPV4_ADDRESSES,
    IPV4_HEADER_BYTES,
    IPV6_ADDRESSES,
    is_ipv4_fragment,
    locate_transport,
)
from raftmon.monitor.packets.view import TCP

__all__ = [
    "ByteBudget",
    "Consumer",
    "Flow",
    "HalfStream",
    "Item",
    "Segment",
    "StreamTable",
    "read_segment",
    "reverse_key",
]

_HALF = 0x80000000
_MAX_PIECES = 4096
_MANY_STRAYS = 8

Item = tuple[bytes | None, int]
"""``(bytes, mark)`` in stream order, or ``(None, size)`` if ``size`` bytes are missing."""


class ByteBudget:
    """A limit in bytes that many buffers share."""

    __slots__ = ("limit", "used")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.used = 0


class Segment(NamedTuple):
    """The TCP part of an IP packet. ``key`` is both addresses, then both ports, as bytes."""

    key: bytes
    seq: int
    ack: int
    flags: int
    payload: bytes


def read_segment(packet: bytes) -> Segment | None:
    """Return the TCP segment in an IPv4 or IPv6 packet, or None, also for fragments and incomplete headers."""
    try:
        version = packet[0] >> 4
        if version == 4:
            tcp_start = (packet[0] & 15) * 4
            total_length = packet[2] << 8 | packet[3]
            if packet[9] != TCP or is_ipv4_fragment(packet) or tcp_start < IPV4_HEADER_BYTES:
                return None
            addresses = packet[IPV4_ADDRESSES]
        elif version == 6:
            tcp_start, protocol = locate_transport(packet)
            if protocol != TCP:
                return None
            payload_length = packet[4] << 8 | packet[5]
            total_length = tcp_start + payload_length if payload_length else 0
            addresses = packet[IPV6_ADDRESSES]
        else:
            return None
        seq, ack, bits = struct.unpack_from(">IIH", packet, tcp_start + 4)
    except (IndexError, struct.error):
        return None

    header_size = bits >> 10 & 0x3C  # the top 4 bits are TCP's header length in words, the lowest 6 its flags
    if header_size < 20:
        return None
    # A capture shows the length 0 if the network card was still to split the packet.
    payload = packet[tcp_start + header_size : total_length] if total_length else packet[tcp_start + header_size :]
    return Segment(addresses + packet[tcp_start : tcp_start + 4], seq, ack, bits & 0x3F, payload)


class HalfStream:
    """One direction of a connection.

    ``feed`` takes segments in any order, with any overlap, and returns ``Item``s. If bytes arrive twice, the first
    version counts. ``limit`` bounds the bytes buffered after a hole, ``budget`` those of all streams together.
    """

    __slots__ = (
        "acked_to",
        "budget",
        "duplicate_bytes",
        "is_edited",
        "limit",
        "next_seq",
        "pending",
        "pending_bytes",
        "stray_end",
        "strays",
    )

    def __init__(self, limit: int = 4 << 20, budget: ByteBudget | None = None) -> None:
        self.next_seq: int | None = None  # of the next byte to deliver
        self.limit = limit
        self.budget = budget or ByteBudget(limit)
        # Sorted by offset: (sequence number, payload, mark).
        self.pending: list[tuple[int, bytes, int]] = []
        self.pending_bytes = 0
        self.acked_to: int | None = None  # the receiver's last acknowledgement beyond ``next_seq``
        self.is_edited = False  # its receiver acknowledges other bytes than were sent
        self.stray_end: int | None = None  # where the last segment far beyond the window ended
        self.strays = 0  # the number of such segments
        self.duplicate_bytes = 0

    def start(self, seq: int) -> None:
        """Set the sequence number of the stream's first byte (a SYN's plus one), and discard all buffered bytes."""
        self.forget()
        self.next_seq = seq & _MASK
        self.acked_to = None

    def feed(self, seq: int, payload: bytes, mark: int) -> list[Item]:
        """Take a segment, and return the items that can be delivered. Without ``start``, the stream begins with it.

        An item is (bytes, mark), or (None, size) for a hole. ``mark`` is the number of the packet.
        """
        if not payload:
            return []
        if self.next_seq is None:
            self.next_seq = seq

        ahead = self._ahead(seq)
        if ahead > 0:  # bytes before it are missing
            return self._buffer_early(ahead, seq, payload, mark)
        if ahead < 0:  # its beginning was delivered before
            self.duplicate_bytes += min(-ahead, len(payload))
            payload = payload[-ahead:]
            if not payload:
                return []

        self.next_seq = (self.next_seq + len(payload)) & _MASK
        items: list[Item] = [(payload, mark)]
        if self.pending:
            self._drain(items)
        return items

    def acknowledge(self, ack: int) -> list[Item]:
        """Give up the holes before ``ack``, and return the items behind them.

        The receiver has these bytes, so the capture missed them, and they will not be sent again.
        """
        if self.is_edited or self.next_seq is None or self._ahead(ack) <= 0:
            return []
        self.acked_to = ack
        items: list[Item] = []
        while self.pending and self._ahead(self.pending[0][0]) <= self._ahead(ack):  # the first piece's seq
            self._skip_hole(items)
            if self._ahead(ack) <= 0:
                break
        return items

    def lacks_acknowledged(self) -> bool:
        """Whether the receiver has acknowledged bytes that the capture lacks. A FIN counts as one byte, and is none."""
        return self.acked_to is not None and self._ahead(self.acked_to) > 1

    def finish(self) -> list[Item]:
        """Return all buffered items with the holes between them, because no more segments will come."""
        items: list[Item] = []
        while self.pending:
            self._skip_hole(items)
        return items

    def forget(self) -> None:
        """Discard the bytes buffered after holes."""
        self.budget.used -= self.pending_bytes
        self.pending.clear()
        self.pending_bytes = 0

    def _ahead(self, seq: int) -> int:
        """Return the distance from the next expected byte to ``seq``, modulo 2^32. It is negative for earlier bytes."""
        assert self.next_seq is not None
        return ((seq - self.next_seq + _HALF) & _MASK) - _HALF

    def _buffer_early(self, ahead: int, seq: int, payload: bytes, mark: int) -> list[Item]:
        """Buffer a segment that lies ``ahead`` bytes after a hole. Return the items behind holes that are given up."""
        is_hole_acknowledged = self.acked_to is not None and self._ahead(self.acked_to) >= ahead
        if ahead > self.limit and not is_hole_acknowledged:
            return self._handle_stray(seq, payload, mark)

        # ``pending`` has (seq, payload, mark) in stream order. A repeated segment is kept only if it is longer.
        index = bisect_left(self.pending, ahead, key=lambda piece: self._ahead(piece[0]))
        if index < len(self.pending) and self.pending[index][0] == seq:
            if len(self.pending[index][1]) >= len(payload):
                self.duplicate_bytes += len(payload)
                return []
            index += 1
        self.pending.insert(index, (seq, payload, mark))
        self.pending_bytes += len(payload)
        self.budget.used += len(payload)

        # Stop waiting for a hole if the receiver already has its bytes, or if the buffers are full.
        items: list[Item] = []
        if is_hole_acknowledged:
            self._skip_hole(items)
        while self.pending and (
            self.pending_bytes > self.limit or self.budget.used > self.budget.limit or len(self.pending) > _MAX_PIECES
        ):
            self._skip_hole(items)
        return items

    def _handle_stray(self, seq: int, payload: bytes, mark: int) -> list[Item]:
        """Ignore a segment far ahead of the stream. If it continues the last such one, or many came, jump to it."""
        self.strays += 1
        end_seq = (seq + len(payload)) & _MASK
        if self.stray_end != seq and self.strays < _MANY_STRAYS:
            self.stray_end = end_seq
            self.duplicate_bytes += len(payload)
            return []

        items = self.finish()  # everything that is buffered
        hole_size = self._ahead(seq)
        if hole_size <= 0:
            return items + self.feed(seq, payload, mark)

        self.next_seq = end_seq
        self.stray_end = None
        self.strays = 0
        return [*items, (None, hole_size), (payload, mark)]

    def _skip_hole(self, items: list[Item]) -> None:
        """Give up the hole before the first buffered piece."""
        assert self.next_seq is not None
        first_seq, _, _ = self.pending[0]
        hole_size = self._ahead(first_seq)
        if hole_size > 0:
            items.append((None, hole_size))
            self.next_seq = first_seq
        self._drain(items)

    def _drain(self, items: list[Item]) -> None:
        """Move the buffered pieces that continue the stream to ``items``, without the bytes that overlap."""
        assert self.next_seq is not None
        taken = 0
        for seq, payload, mark in self.pending:
            ahead = self._ahead(seq)
            if ahead > 0:
                break
            taken += 1
            self.pending_bytes -= len(payload)
            self.budget.used -= len(payload)
            fresh = payload[-ahead:] if ahead else payload  # ``ahead`` is minus the size of the overlap
            self.duplicate_bytes += len(payload) - len(fresh)
            if fresh:
                self.next_seq = (self.next_seq + len(fresh)) & _MASK
                items.append((fresh, mark))
        del self.pending[:taken]


_MASK = 0xFFFFFFFF
_FIN = 1
_SYN = 2
_RST = 4
_ACK = 16
_MAX_CLOSED = 500  # connections; late packets on them (an acknowledgement, a repeated FIN) do not open new ones
_TCP = struct.Struct(">HHIIH")


class Consumer(Protocol):
    """Receives the bytes of one direction."""

    def data(self, payload: bytes, mark: int) -> None:
        """Take the next bytes of the stream. ``mark`` is the number of the packet that contained them."""

    def hole(self, size: int) -> None:
        """Note that ``size`` bytes are missing in the capture."""

    def end(self) -> None:
        """Note that the direction was closed or reset."""


class _Half(HalfStream):
    __slots__ = ("closed", "consumer", "first_seq", "peer")

    def __init__(self, budget: ByteBudget) -> None:
        super().__init__(budget=budget)
        self.peer: _Half = self
        self.consumer: Consumer
        self.closed = False
        self.first_seq: int | None = None


def _flow(key: bytes, opener: bool, from_start: bool) -> Flow:
    size = (len(key) - 4) // 2
    source_port, target_port = struct.unpack(">HH", key[-4:])
    return Flow(_address(key[:size]), source_port, _address(key[size : 2 * size]), target_port, opener, from_start)


@functools.lru_cache(maxsize=1024)
def _address(raw: bytes) -> str:
    return ".".join(map(str, raw)) if len(raw) == 4 else str(ipaddress.IPv6Address(raw))


def reverse_key(key: bytes) -> bytes:
    """Return the ``Segment.key`` of the opposite direction."""
    size = (len(key) - 4) // 2
    return key[size : 2 * size] + key[:size] + key[-2:] + key[-4:-2]


def _reraise(error: Exception, _size: int) -> Consumer:
    raise error


class StreamTable:
    """All connections of a capture.

    ``open`` returns the two consumers of a new connection, given its two flows (the opener's first). At most
    ``max_connections`` are kept: beyond that, the oldest is removed. Of closed connections, the newest 500 are kept.
    ``forgotten`` counts the removed ones.

    ``failed`` is called if a consumer raises, with the exception and the number of bytes that the consumer was given.
    It returns the consumer of both directions from then on, or raises, as the default does.
    """

    __slots__ = (
        "_closed",
        "_failed",
        "_halves",
        "_max_halves",
        "_open",
        "budget",
        "duplicate_bytes",
        "forgotten",
        "hole_bytes",
    )

    def __init__(
        self,
        open: Callable[[Flow, Flow], tuple[Consumer, Consumer]],
        *,
        failed: Callable[[Exception, int], Consumer] = _reraise,
        max_connections: int = 20_000,
        max_bytes: int = 64 << 20,
    ) -> None:
        self._open = open
        self._failed = failed
        self._halves: dict[bytes, _Half] = {}  # each direction, by its addresses and ports
        self._closed: dict[bytes, _Half] = {}  # complete connections, in the order in which they ended
        self.forgotten = 0
        self._max_halves = 2 * max_connections
        self.budget = ByteBudget(max_bytes)
        self.hole_bytes = 0
        self.duplicate_bytes = 0

    def packet(self, packet: bytes, number: Any) -> None:
        """Add an IP packet to its TCP stream, and pass the bytes that are now in order to that stream's consumer.

        ``number`` is the consumers' ``mark``. A packet without TCP is ignored.
        """
        if len(packet) >= 40 and packet[0] == 0x45 and packet[9] == 6 and not (packet[6] & 0x3F or packet[7]):
            # The common case, inlined from ``read_segment``: TCP in IPv4 without options or fragments.
            key = packet[12:24]  # both addresses and both ports
            _, _, seq, ack, bits = _TCP.unpack_from(packet, 20)  # ``bits`` has the header's length and the flags
            total_length = packet[2] << 8 | packet[3]
            payload_start = 20 + (bits >> 10 & 0x3C)
            payload = packet[payload_start:total_length] if total_length else packet[payload_start:]
            if payload_start < 40:
                return
        else:
            segment = read_segment(packet)
            if segment is None:
                return
            key, seq, ack, bits, payload = segment

        half = self._halves.get(key)
        if half is None or bits & _SYN:
            half = self._find(key, seq, bits)
        if bits & _ACK:  # it may show that the capture missed bytes of the other direction
            peer = half.peer
            if peer.pending:
                self._deliver(peer, peer.acknowledge(ack))
            elif peer.next_seq is not None and peer.next_seq != ack:
                peer.acknowledge(ack)

        if payload and not half.closed:
            if seq == half.next_seq and not half.pending:  # in order, as nearly always
                half.next_seq = (seq + len(payload)) & _MASK
                try:
                    half.consumer.data(payload, number)
                except Exception as error:
                    self._replace_consumers(half, error, len(payload))
            else:
                duplicates_before = half.duplicate_bytes
                self._deliver(half, half.feed(seq, payload, number))
                self.duplicate_bytes += half.duplicate_bytes - duplicates_before

        if bits & (_FIN | _RST):
            self._close(key, half, (seq + len(payload)) & _MASK, bits)

    def mark_edited(self, packet: bytes) -> None:
        """Give up no hole in this packet's connection for an acknowledgement, because its numbers are translated."""
        segment = read_segment(packet)
        half = None if segment is None else self._halves.get(segment.key)
        if half is not None:
            for direction in (half, half.peer):
                direction.is_edited = True
                direction.acked_to = None

    def lacks_acknowledged(self) -> bool:
        """Whether a connection lacks its last bytes. That is no hole yet, because no later segment has come."""
        return any(half.lacks_acknowledged() for half in self._halves.values())

    def find_next_seq(self, key: bytes) -> int | None:
        """Return the sequence number of a direction's first byte that was not seen yet, or None if it is unknown."""
        half = self._halves.get(key)
        return None if half is None else half.next_seq

    def finish(self) -> None:
        """Deliver what is buffered after holes, and end every direction, because the capture is over."""
        for half in list(self._halves.values()):
            if not half.closed:
                self._deliver(half, half.finish())
                self._end(half)

    def _deliver(self, half: _Half, items: list[Item]) -> None:
        """Pass items to a direction's consumer: (bytes, packet number), or (None, size) for a hole."""
        for data, mark in items:
            try:
                if data is None:
                    self.hole_bytes += mark
                    half.consumer.hole(mark)
                else:
                    half.consumer.data(data, mark)
            except Exception as error:
                self._replace_consumers(half, error, 0 if data is None else len(data))

    def _end(self, half: _Half) -> None:
        half.closed = True
        try:
            half.consumer.end()
        except Exception as error:
            self._replace_consumers(half, error, 0)

    def _replace_consumers(self, half: _Half, error: Exception, size: int) -> None:
        """Replace the consumers of both directions, because each may depend on the state of the other."""
        old_consumers = (half.consumer, half.peer.consumer)
        half.consumer = half.peer.consumer = self._failed(error, size)
        for consumer in old_consumers:
            with contextlib.suppress(Exception):
                consumer.end()  # releases what it kept

    def _close(self, key: bytes, half: _Half, end: int, bits: int) -> None:
        """End both directions at a RST, or one at its FIN if all bytes up to the sequence number ``end`` have come."""
        if bits & _RST:
            for side in (half, half.peer):
                if not side.closed:
                    side.forget()
                    self._end(side)
        elif not half.closed and (half.next_seq is None or half.next_seq == end):
            half.forget()
            self._end(half)

        # Closed connections are kept for a while, so that their late packets do not open new ones.
        if half.closed and half.peer.closed:
            self._closed[key] = half
            if len(self._closed) > _MAX_CLOSED:
                for old in list(self._closed)[: _MAX_CLOSED // 2]:
                    if self._halves.get(old) is self._closed.pop(old):  # else the same ports have a new connection
                        self._remove(old)

    def _find(self, key: bytes, seq: int, bits: int) -> _Half:
        """Return the direction for a SYN or an unknown packet. A new SYN on known ports replaces the connection."""
        half = self._halves.get(key)
        syn = bool(bits & _SYN)
        if half is not None and syn:
            if half.first_seq == seq and not half.closed:  # the old connection may have been reset first
                return half  # a repeated SYN
            if half.next_seq is None and half.peer.first_seq is not None and bits & _ACK:  # the handshake's SYN+ACK
                half.first_seq = seq
                half.start(seq + 1)
                return half
            self._remove(key)
            half = None

        if half is None:
            half = self._open_connection(key, opener=not (syn and bits & _ACK), from_start=syn)
            if syn:
                half.first_seq = seq
                half.start(seq + 1)
        return half

    def _open_connection(self, key: bytes, *, opener: bool, from_start: bool) -> _Half:
        """Create both directions of a connection with their consumers, and return the direction of ``key``."""
        if len(self._halves) >= self._max_halves:
            self._remove(next(iter(self._halves)))

        half = _Half(self.budget)
        peer = _Half(self.budget)
        half.peer = peer
        peer.peer = half
        flow = _flow(key, opener, from_start)
        peer_flow = flow.reverse
        if opener:
            half.consumer, peer.consumer = self._open(flow, peer_flow)
        else:
            peer.consumer, half.consumer = self._open(peer_flow, flow)

        self._halves[key] = half
        self._halves[reverse_key(key)] = peer
        return half

    def _remove(self, key: bytes) -> None:
        """Forget a connection, and end those of its directions that are still open."""
        half = self._halves.pop(key)
        self._halves.pop(reverse_key(key), None)
        self.forgotten += 1
        for side in (half, half.peer):
            side.forget()
            if not side.closed:
                self._end(side)
