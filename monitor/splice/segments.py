"""Reads and writes TCP segments: RFC 9293 (header), RFC 7323 (window scale, timestamps), RFC 2018 (SACK blocks)."""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from raftmon.monitor.packets.headers import IPV6_HEADER_BYTES
from raftmon.monitor.packets.view import ACK, TCP, URG, PacketView, repaired

MASK = 0xFFFFFFFF
_HALF = 1 << 31
_BEYOND_ANY_WINDOW = 3 << 29  # a window has at most 2**30 bytes
_END = 0
_NOP = 1
_MSS = 2
_SCALE = 3
_SACK_PERMITTED = 4
_SACK = 5
_TIMESTAMPS = 8
_TCP_HEADER_BYTES = 20  # without options
_MAX_SCALE = 14
_STAMP_OPTION = struct.Struct("!4sII")
_STAMP_OPTION_START = bytes((_NOP, _NOP, _TIMESTAMPS, 10))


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


def distance(number: int, origin: int) -> int:
    """Return how far a sequence number or a timestamp is ahead of ``origin``, modulo 2**32. Negative if behind."""
    return ((number - origin + _HALF) & MASK) - _HALF


def ports_of(view: PacketView) -> bytes:
    """Return a segment's source and target port as they stand in its header. They identify its flow on a link."""
    return view.data[view.transport_offset : view.transport_offset + 4]


def reverse_ports(ports: bytes) -> bytes:
    """Return the ``ports_of`` the opposite direction."""
    return ports[2:] + ports[:2]


def parse(packet: bytes) -> OutgoingSegment | None:
    """Return the TCP segment in an IP packet, or None for other protocols, fragments and malformed packets."""
    view = PacketView(packet)
    if view.protocol != TCP or view.malformed or view.is_fragment or view.end != len(packet):
        return None

    options = packet[view.transport_offset + _TCP_HEADER_BYTES : view.payload_offset]
    segment = OutgoingSegment(view.seq or 0, view.ack or 0, view.flags or 0, view.window or 0, view.payload, options)
    if len(options) == _STAMP_OPTION.size and options.startswith(_STAMP_OPTION_START):  # as in most segments
        _, value, echo = _STAMP_OPTION.unpack(options)
        segment.stamps = (value, echo)
        return segment

    for _, kind, body in _parse_options(options):
        if kind == _MSS and len(body) == 2:
            segment.mss = int.from_bytes(body, "big")
        elif kind == _SCALE and len(body) == 1:
            segment.scale = min(body[0], _MAX_SCALE)
        elif kind == _TIMESTAMPS and len(body) == 8:
            value, echo = struct.unpack("!II", body)
            segment.stamps = (value, echo)
        elif kind == _SACK and len(body) % 8 == 0:
            segment.sack = tuple(struct.iter_unpack("!II", body))  # the left and right edge of each block
    return segment


def _parse_options(options: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the offset, kind and content of each TCP option, up to the first that is cut off."""
    offset = 0
    while offset < len(options) and options[offset] != _END:
        # A NOP is one byte. Any other option has its kind, its total size, and its content.
        size = 1
        if options[offset] != _NOP:
            size = options[offset + 1] if offset + 1 < len(options) else 0
            if size < 2 or offset + size > len(options):
                return
            yield offset, options[offset], options[offset + 2 : offset + size]
        offset += size


def permits_sack(syn: OutgoingSegment) -> bool:
    """Whether the sender of a SYN understands SACK blocks."""
    return any(kind == _SACK_PERMITTED for _, kind, _ in _parse_options(syn.options))


def options_with(options: bytes, sack: tuple[tuple[int, int], ...]) -> bytes:
    """Return the options with other SACK blocks, at most as many. The space of missing blocks is filled with NOPs."""
    edited = bytearray(options)
    for offset, kind, body in _parse_options(options):
        if kind == _SACK:
            option = sack_option(sack).lstrip(bytes([_NOP]))
            old_size = 2 + len(body)  # with the bytes for kind and size
            edited[offset : offset + old_size] = option.rjust(old_size, bytes([_NOP]))
    return bytes(edited)


def sack_option(sack: Sequence[tuple[int, int]]) -> bytes:
    """Return the option for these SACK blocks, padded to whole words. Empty if there are none."""
    blocks = b"".join(struct.pack("!II", left & MASK, right & MASK) for left, right in sack)
    return bytes((_NOP, _NOP, _SACK, 2 + len(blocks))) + blocks if sack else b""


def stamp_option(stamps: tuple[int, int] | None) -> bytes:
    """Return the options of an own segment: timestamps, if the connection uses them."""
    return b"" if stamps is None else _STAMP_OPTION.pack(_STAMP_OPTION_START, *stamps)


def build(template: bytes, segment: OutgoingSegment) -> bytes:
    """Return a packet between the ends of ``template`` with the content of ``segment`` and correct checksums."""
    view = PacketView(template)
    start = view.transport_offset
    header = bytearray(template[start : start + _TCP_HEADER_BYTES])
    header_words = (_TCP_HEADER_BYTES + len(segment.options)) // 4
    after_ports = (segment.seq & MASK, segment.ack & MASK, header_words << 4, segment.flags, segment.window)
    struct.pack_into("!IIBBH", header, 4, *after_ports)
    if not segment.flags & URG:
        header[18:20] = b"\0\0"  # the urgent pointer

    packet = bytearray(template[:start] + header + segment.options + segment.payload)
    if view.version == 6:
        struct.pack_into("!H", packet, 4, len(packet) - IPV6_HEADER_BYTES)  # the payload length
    else:
        struct.pack_into("!H", packet, 2, len(packet))  # the total length
    return repaired(bytes(packet))


def build_probe(packet: bytes) -> bytes:
    """Return a segment of a packet's flow that its receiver discards, and answers at once with its acknowledgement.

    It lies outside the window (RFC 9293, 3.10.7.4). It has one byte, because Linux answers empty ones only rarely.
    """
    segment = parse(packet)
    assert segment is not None
    segment.seq += _BEYOND_ANY_WINDOW
    segment.flags = ACK
    segment.payload = b"\0"
    return build(packet, segment)
