# cython: boundscheck=False, wraparound=False, cdivision=True
"""Reads the plain records of a capture. This file is also compiled, with the types in ``_capture_records.pxd``.

A record is plain if it is complete and holds TCP in IPv4 behind a link layer of fixed size, without options in pcapng:
then it is no tunnel, and there is nothing to note.
"""

from __future__ import annotations

from collections.abc import Callable

from raftmon.monitor.packets.link_layer import MAX_PACKET, CapturedPacket

LINK_BYTES = {0: 4, 1: 14, 12: 0, 14: 0, 101: 0, 108: 4, 113: 16, 228: 0, 276: 20}
"""The number of bytes before the IP packet, by link type."""
_TYPED = (14, 16)  # of these, the last two are an EtherType
_MAX_TICKS = 0x7FFFFFFFFFFFFFFF
_make = tuple.__new__  # a quarter of the time that CapturedPacket(...) takes


def _u32(data: bytes, at: int, little: bool) -> int:
    """Return the 32-bit number at the offset ``at``, which is little-endian if ``little``."""
    if little:
        value = data[at] | data[at + 1] << 8 | data[at + 2] << 16 | data[at + 3] << 24
    else:
        value = data[at + 3] | data[at + 2] << 8 | data[at + 1] << 16 | data[at] << 24
    return value


def _is_plain(data: bytes, at: int, size: int, skipped: int) -> bool:
    """Whether the frame of ``size`` bytes at ``at`` holds TCP in IPv4 after ``skipped`` bytes."""
    start = at + skipped
    # An IPv4 header has 20 bytes or more, its version in the first byte, and the protocol (6: TCP) in the tenth.
    if skipped < 0 or size < skipped + 20 or data[start] >> 4 != 4 or data[start + 9] != 6:
        return False
    # If the link layer ends with an EtherType, it must be 0x0800, IPv4.
    return skipped not in _TYPED or (data[start - 2] == 8 and data[start - 1] == 0)


def pcap(
    buffer: bytes,
    offset: int,
    before: int,
    little: bool,
    tick_ns: int,
    number: int,
    skipped: int,
    other: Callable[[bytes, bool], bytes],
) -> tuple[list[CapturedPacket], int, int]:
    """Return the packets of all complete records from ``offset`` on, where the rest begins, and how many were plain.

    ``before`` is the size of a record's head, ``number`` that of the packet before. ``skipped`` is from ``LINK_BYTES``,
    or -1. ``other(frame, cut)`` returns the packet of a record that is not plain. Stops before a record that is larger
    than ``MAX_PACKET``.
    """
    packets: list[CapturedPacket] = []
    end = len(buffer)
    plain = 0
    raw = buffer  # a pointer in the compiled version
    while end - offset >= before:
        # A record's header has four words: seconds, ticks, the captured size and the original size.
        size = _u32(raw, offset + 8, little)
        original_size = _u32(raw, offset + 12, little)
        if size + before > MAX_PACKET or end - offset < size + before:
            break

        time_ns = _u32(raw, offset, little) * 1_000_000_000 + _u32(raw, offset + 4, little) * tick_ns
        frame = offset + before
        offset = frame + size
        number += 1
        if original_size <= size and _is_plain(raw, frame, size, skipped):
            plain += 1
            data = raw[frame + skipped : offset]
        else:
            data = other(buffer[frame:offset], original_size > size)
        packets.append(_make(CapturedPacket, (number, time_ns, data, "", "")))
    return packets, offset, plain


def pcapng(
    buffer: bytes, offset: int, little: bool, number: int, interfaces: list[tuple[int, int, str]]
) -> tuple[list[CapturedPacket], int]:
    """Return the packets of the plain enhanced blocks from ``offset`` on, and where the first other block begins.

    ``interfaces`` has (bytes before the IP packet or -1, ns per tick, name) of each.
    """
    packets: list[CapturedPacket] = []
    end = len(buffer)
    raw = buffer
    while end - offset >= 32:
        # An enhanced packet block has seven words: type (6), length, interface, time (high and low), captured size
        # and original size. The padded packet follows at byte 28, then the length again.
        length = _u32(raw, offset + 4, little)
        index = _u32(raw, offset + 8, little)
        if _u32(raw, offset, little) != 6 or not 32 <= length <= min(MAX_PACKET, end - offset):
            break  # another kind of block, or an incomplete one
        size = _u32(raw, offset + 20, little)
        if index >= len(interfaces) or _u32(raw, offset + 24, little) > size or length != 32 + (size + 3 & ~3):
            break  # an unknown interface, a truncated packet, or options

        skipped, tick_ns, name = interfaces[index]
        ticks = _u32(raw, offset + 12, little) << 32 | _u32(raw, offset + 16, little)
        if not _is_plain(raw, offset + 28, size, skipped) or ticks > _MAX_TICKS // tick_ns:
            break  # not TCP in IPv4, or the time would overflow

        number += 1
        data = raw[offset + 28 + skipped : offset + 28 + size]
        packets.append(_make(CapturedPacket, (number, ticks * tick_ns, data, name, "")))
        offset += length
    return packets, offset
