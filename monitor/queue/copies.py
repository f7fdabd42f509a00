"""Reads the copies of forwarded packets from the messages of the kernel's packet log (linux/netfilter/nfnetlink_log.h).

This file is also compiled where that can be done, with the types in ``_copies.pxd``.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Mapping

from raftmon.monitor.packets.headers import IPV4_ADDRESSES
from raftmon.monitor.recorder.pipe import FrameBatch, PlainFrame
from raftmon.setup.network.netlink import ATTRIBUTE, BODY_OFFSET, select_messages

_LOGGED_PACKET = 4 << 8  # NFNL_SUBSYS_ULOG, NFULNL_MSG_PACKET
_NFULA_TIMESTAMP = 3
_NFULA_PAYLOAD = 9
_NFULA_SEQ = 12
_BODY_OFFSET = BODY_OFFSET
_HEAD_BYTES = ATTRIBUTE.size
_LOW, _HIGH = (0, 1) if sys.byteorder == "little" else (1, 0)  # the bytes of a number with 16 bits
_read_stamp = struct.Struct(">QQ").unpack_from  # seconds and microseconds
_read_number = struct.Struct(">I").unpack_from

LoggedPacket = tuple[bytes, int | None, int | None]
"""A packet with its time on the wall clock and its sequence number, if the kernel gave those."""


def read_packets(messages: memoryview) -> list[LoggedPacket]:
    """Return the packets that these netlink messages describe."""
    return [_read_attributes(bytes(logged)) for logged in select_messages(messages, _LOGGED_PACKET)]


def _read_attributes(logged: bytes) -> LoggedPacket:
    offset = _BODY_OFFSET
    end = len(logged)
    data = b""
    stamp_ns = number = None
    while offset + _HEAD_BYTES <= end:
        # An attribute begins with its size and its type, in the host's byte order.
        size = logged[offset + _LOW] | logged[offset + _HIGH] << 8
        kind = logged[offset + 2 + _LOW] | logged[offset + 2 + _HIGH] << 8
        if size < _HEAD_BYTES or offset + size > end:
            break
        if kind == _NFULA_TIMESTAMP and size == _HEAD_BYTES + 16:
            seconds, microseconds = _read_stamp(logged, offset + _HEAD_BYTES)
            stamp_ns = seconds * 1_000_000_000 + microseconds * 1000
        elif kind == _NFULA_PAYLOAD:
            data = logged[offset + _HEAD_BYTES : offset + size]
        elif kind == _NFULA_SEQ and size == _HEAD_BYTES + 4:
            (number,) = _read_number(logged, offset + _HEAD_BYTES)
        offset += (size + 3) & ~3  # aligned to 4 bytes
    return data, stamp_ns, number


class Copies:
    """Collects the packets of the packet log.

    ``links`` maps the 8 bytes of addresses on arrival to link IDs. Packets with other addresses are discarded.
    ``last_ns`` is the time of the newest packet. ``lost`` counts copies that the kernel numbered but did not deliver,
    ``cut`` truncated ones.
    """

    def __init__(self, links: Mapping[bytes, int]) -> None:
        self._links = dict(links)
        self._frames: list[PlainFrame] = []
        self._next_number = 0  # the sequence number that the kernel's next copy should have
        self.last_ns = 0
        self.lost = 0  # copies that never arrived
        self.cut = 0  # copies that arrived truncated

    @property
    def waiting(self) -> bool:
        """Whether ``take`` would return a batch."""
        return bool(self._frames)

    def add(self, messages: memoryview, offset_ns: int, now_ns: int) -> None:
        """Keep the packets of ``messages``. Their times are those of the wall clock, which is ``offset_ns`` ahead."""
        for packet in read_packets(messages):
            self.add_packet(packet, offset_ns, now_ns)

    def add_packet(self, packet: LoggedPacket, offset_ns: int, now_ns: int) -> None:
        """Keep one packet. The wall clock may be set, so its time stays between the previous one and ``now_ns``."""
        data, stamp_ns, number = packet
        time_ns = now_ns if stamp_ns is None else stamp_ns - offset_ns

        # The kernel numbers its copies with 32 bits, so a gap means that some were lost.
        if number is not None:
            self.lost += (number - self._next_number) & 0xFFFFFFFF
            self._next_number = (number + 1) & 0xFFFFFFFF

        link = self._links.get(data[IPV4_ADDRESSES])
        if link is None:
            return
        if data[2] << 8 | data[3] != len(data):  # IPv4's total length
            self.cut += 1
        self.last_ns = max(self.last_ns, min(time_ns, now_ns))
        self._frames.append((self.last_ns, link, data))

    def take(self) -> FrameBatch | None:
        """Return the packets since the last call, or None if there are none."""
        if not self._frames:
            return None
        batch = FrameBatch.of(self._frames)
        self._frames.clear()
        return batch
