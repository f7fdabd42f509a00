"""One direction of a spliced connection: its edits, sequence numbers, windows and timers, and its TCP segments.

There are two streams: the *original*, as its sender wrote it, and the *edited*, as its receiver gets it. Offsets are
unbounded integers from the first byte that was seen. An ``EditPolicy`` decides about the bytes. Edits are made only at
the frontier (the end of the decided bytes), so the position of a byte never changes once it is decided. Edits that the
receiver has acknowledged are forgotten.

RFC 9293 (header), RFC 7323 (window scale, timestamps), RFC 2018 and 2883 (SACK blocks).
"""

from __future__ import annotations

import struct
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from raftmon.monitor.packets.view import TCP, PacketView, repaired


@dataclass(frozen=True, slots=True)
class Keep:
    """Pass ``size`` bytes unchanged."""

    size: int


@dataclass(frozen=True, slots=True)
class Remove:
    """Remove ``size`` bytes."""

    size: int


@dataclass(frozen=True, slots=True)
class Insert:
    """Insert ``data`` here."""

    data: bytes


@dataclass(frozen=True, slots=True)
class Overwrite:
    """Pass ``data`` instead of as many bytes. Unlike inserted bytes, they travel in the sender's own segments."""

    data: bytes


Edit = Keep | Remove | Insert | Overwrite


class EditPolicy(Protocol):
    """Decides about the bytes of one direction, by edits in stream order."""

    def feed(self, data: bytes) -> Sequence[Edit]:
        """Return the edits for the next bytes. The sizes of all but insertions must add up to ``len(data)``."""

    def finish(self) -> Sequence[Edit]:
        """Return the edits at the end of the stream. Only Insert is allowed."""


MASK = 0xFFFFFFFF
_END, _NOP, _MSS, _SCALE, _SACK, _TIMESTAMPS = 0, 1, 2, 3, 5, 8
_U32 = struct.Struct("!I")
_MAX_SCALE = 14


@dataclass(slots=True)
class OutgoingSegment:
    """A TCP segment. ``mss``, ``scale`` and ``stamps`` (value, echo) are None if the option is missing.

    ``sack`` contains (left, right) sequence numbers. ``window`` is the header's field, not scaled.
    """

    seq: int
    ack: int
    flags: int
    window: int
    payload: bytes
    options: bytes
    # These are parsed from ``options``, so comparisons need not include them.
    mss: int | None = field(default=None, compare=False)
    scale: int | None = field(default=None, compare=False)
    stamps: tuple[int, int] | None = field(default=None, compare=False)
    sack: tuple[tuple[int, int], ...] = field(default=(), compare=False)


@dataclass(slots=True)
class SplicedPackets:
    """The result for a packet: ``packet`` replaces it (None: nothing is sent), and ``extra`` packets are sent too."""

    packet: bytes | None
    extra: list[bytes] = field(default_factory=list)


def parse(packet: bytes) -> OutgoingSegment | None:
    """Return the TCP segment in an IP packet, or None for other protocols, fragments and malformed packets."""
    view = PacketView(packet)
    if view.protocol != TCP or view.malformed or view.is_fragment or view.end != len(packet):
        return None
    options = packet[view.transport_offset + 20 : view.payload_offset]
    segment = OutgoingSegment(view.seq or 0, view.ack or 0, view.flags or 0, view.window or 0, view.payload, options)
    for _, kind, body in _fields(options):
        if kind == _MSS and len(body) == 2:
            segment.mss = int.from_bytes(body, "big")
        elif kind == _SCALE and len(body) == 1:
            segment.scale = min(body[0], _MAX_SCALE)
        elif kind == _TIMESTAMPS and len(body) == 8:
            segment.stamps = (_U32.unpack_from(body)[0], _U32.unpack_from(body, 4)[0])
        elif kind == _SACK and len(body) % 8 == 0:
            edges = [edge for (edge,) in _U32.iter_unpack(body)]
            segment.sack = tuple(zip(edges[::2], edges[1::2], strict=True))
    return segment


def _fields(options: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the offset, kind and content of each TCP option, up to the first that is cut off."""
    place = 0
    while place < len(options) and options[place] != _END:
        size = 1
        if options[place] != _NOP:
            size = options[place + 1] if place + 1 < len(options) else 0
            if size < 2 or place + size > len(options):
                return
            yield place, options[place], options[place + 2 : place + size]
        place += size


def options_with(options: bytes, sack: tuple[tuple[int, int], ...]) -> bytes:
    """Return the options with other SACK blocks, at most as many. The space of missing blocks is filled with NOPs."""
    out = bytearray(options)
    for place, kind, body in _fields(options):
        if kind == _SACK:
            blocks = b"".join(struct.pack("!II", left & MASK, right & MASK) for left, right in sack)
            new = bytes((_SACK, 2 + len(blocks))) + blocks if sack else b""
            out[place : place + 2 + len(body)] = bytes([_NOP]) * (2 + len(body) - len(new)) + new
    return bytes(out)


def stamp_option(stamps: tuple[int, int] | None) -> bytes:
    """Return the options of an own segment: timestamps, if the connection uses them."""
    return b"" if stamps is None else struct.pack("!BBBBII", _NOP, _NOP, _TIMESTAMPS, 10, *stamps)


def build(template: bytes, segment: OutgoingSegment) -> bytes:
    """Return a packet between the ends of ``template`` with the content of ``segment`` and correct checksums."""
    view = PacketView(template)
    start = view.transport_offset
    header = bytearray(template[start : start + 20])
    struct.pack_into("!II", header, 4, segment.seq & MASK, segment.ack & MASK)
    header[12] = (5 + len(segment.options) // 4) << 4
    header[13] = segment.flags
    struct.pack_into("!H", header, 14, segment.window)
    if not segment.flags & 0x20:
        header[18:20] = b"\0\0"
    packet = bytearray(template[:start] + header + segment.options + segment.payload)
    if view.version == 6:
        struct.pack_into("!H", packet, 4, len(packet) - 40)
    else:
        struct.pack_into("!H", packet, 2, len(packet))
    return repaired(bytes(packet))


FIRST_RTO_NS = 50_000_000
DEFAULT_MSS = 536
HALF = 1 << 31


@dataclass(slots=True)
class AppliedEdit:
    """An edit at the offsets ``original`` and ``edited``: removes ``removed`` bytes, or inserts ``inserted``."""

    original: int
    edited: int
    removed: int = 0
    inserted: bytes = b""

    @property
    def edited_end(self) -> int:
        """The offset in the edited stream at which the edit ends."""
        return self.edited + len(self.inserted)


class EditMap:
    """Maps offsets between the original and the edited stream.

    Everything before ``base`` and ``edited_base`` is acknowledged. ``next`` and ``edited_next`` are the frontier.
    """

    def __init__(self) -> None:
        self.edits: list[AppliedEdit] = []
        self.base = self.edited_base = 0
        self.next = self.edited_next = 0
        self.overwritten: deque[tuple[int, bytes]] = deque()  # (offset in the original stream, new bytes)
        self.owned = 0
        """The number of inserted bytes that are not acknowledged yet."""

    def keep(self, size: int) -> None:
        """Pass the next ``size`` bytes unchanged."""
        self.next += size
        self.edited_next += size

    def overwrite(self, data: bytes) -> None:
        """Pass ``data`` instead of the next bytes."""
        self.overwritten.append((self.next, data))
        self.keep(len(data))

    def apply_overwrites(self, start: int, payload: bytes) -> bytes:
        """Return the original bytes from offset ``start`` on, with what overwrites them."""
        for offset, data in reversed(self.overwritten):
            first = max(offset, start)
            last = min(offset + len(data), start + len(payload))
            if first < last:
                payload = payload[: first - start] + data[first - offset : last - offset] + payload[last - start :]
            if offset <= start:
                break
        return payload

    def remove(self, size: int) -> None:
        """Remove the next ``size`` bytes."""
        last = self.edits[-1] if self.edits else None
        if last is not None and last.removed and last.original + last.removed == self.next:
            last.removed += size
        elif size:
            self.edits.append(AppliedEdit(self.next, self.edited_next, removed=size))
        self.next += size

    def insert(self, data: bytes) -> None:
        """Insert bytes before the next one."""
        if data:
            self.edits.append(AppliedEdit(self.next, self.edited_next, inserted=data))
            self.edited_next += len(data)
            self.owned += len(data)

    def to_original(self, edited: int, *, least: bool = False) -> int:
        """Return the offset in the original stream that corresponds to ``edited``.

        Bytes removed at exactly this position count as received, unless ``least`` is set.
        """
        original, place = self.base, self.edited_base
        for edit in self.edits:
            if edit.edited > edited or (least and edit.removed and edit.edited == edited):
                break
            if edit.inserted and edited < edit.edited_end:
                return edit.original
            original, place = edit.original + edit.removed, edit.edited_end
        return original + edited - place

    def to_edited(self, original: int) -> int:
        """Return the edited offset of a byte of the original stream. That of a removed byte is its removal's."""
        place, at = self.base, self.edited_base
        for edit in self.edits:
            if edit.original > original:
                break
            if edit.removed and original < edit.original + edit.removed:
                return edit.edited
            place, at = edit.original + edit.removed, edit.edited_end
        return at + original - place

    def pieces(self, start: int, end: int) -> list[tuple[int, int, int]]:
        """Return the parts of the original from ``start`` to ``end`` that pass: (from, to, offset when edited)."""
        found: list[tuple[int, int, int]] = []
        place, at = self.base, self.edited_base
        start = max(start, self.base)
        for edit in [*self.edits, AppliedEdit(end, 0)]:
            first, last = max(start, place), min(end, edit.original)
            if first < last:
                if found and found[-1][1] == first and found[-1][2] + first - found[-1][0] == at + first - place:
                    found[-1] = (found[-1][0], last, found[-1][2])
                else:
                    found.append((first, last, at + first - place))
            if edit.original >= end:
                break
            place, at = edit.original + edit.removed, edit.edited_end
        return found

    def acknowledge(self, edited: int) -> None:
        """Forget the edits that are not needed any more, because the receiver has everything before ``edited``."""
        while self.edits:
            edit = self.edits[0]
            if edit.edited > edited or edit.edited_end > edited:
                break
            self.edits.pop(0)
            self.owned -= len(edit.inserted)
            self.base, self.edited_base = edit.original + edit.removed, edit.edited_end
        if self.edits and self.edits[0].inserted and self.edits[0].edited <= edited:
            edited = self.edits[0].edited
        if edited > self.edited_base:
            self.base, self.edited_base = self.base + edited - self.edited_base, edited
        while self.overwritten and self.overwritten[0][0] + len(self.overwritten[0][1]) <= self.base:
            self.overwritten.popleft()


class Direction:
    """What one end sends, and the acknowledgements that the other end returns for it."""

    def __init__(self, policy: EditPolicy) -> None:
        self.policy = policy
        self.map = EditMap()
        self.first: int | None = None  # the sequence number of offset 0
        self.template: bytes | None = None
        self.stamp: int | None = None  # the latest timestamp of the sender
        self.mss = DEFAULT_MSS
        self.scale: int | None = 0  # of windows that the sender announces; None if unknown
        self.finished = False
        self.acked = 0  # by the receiver, as an offset in the edited stream
        self.confirmed = False  # whether the receiver has acknowledged offset 0
        self.right = 0  # the right edge of the receiver's window, in the edited stream
        self.sender_acked = 0  # acknowledged to the sender, as an offset in the original stream
        self.sender_window = 0  # the last window field that was sent to the sender
        self.sent = 0  # the end of the inserted bytes sent so far, in the edited stream
        self.overdue = 0  # the value of ``sent`` at the last timeout
        self.repeated = 0  # the end of the inserted bytes that were sent again since that timeout
        self.rto_ns = FIRST_RTO_NS
        self.due_ns: int | None = None

    def offset(self, number: int, near: int) -> int:
        """Return the offset for a 32-bit sequence number, the one nearest to ``near``."""
        assert self.first is not None
        return near + ((number - self.first - near + HALF) & MASK) - HALF

    def number(self, offset: int) -> int:
        """Return the sequence number for an offset."""
        return ((self.first or 0) + offset) & MASK

    def translate(self, offset: int) -> int:
        """Return the offset in the edited stream of a segment without payload, wherever it is."""
        edits = self.map
        if offset > edits.next:
            return offset - edits.next + edits.edited_next
        return edits.to_edited(offset) if offset >= edits.base else offset - edits.base + edits.edited_base

    def back(self, edited: int, *, least: bool = False) -> int:
        """Return the original offset for an edited one, which may be beyond the frontier."""
        edits = self.map
        if edited > edits.edited_next:
            return edited - edits.edited_next + edits.next
        return edits.to_original(max(edited, edits.edited_base), least=least)
