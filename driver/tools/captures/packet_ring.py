"""Receives the packets of a packet socket through shared memory (TPACKET_V3, packet(7)).

Without root, a socket's buffer is limited to ``net.core.rmem_max``, usually 208 kB. A ring has no such limit.
"""

from __future__ import annotations

import mmap
import select
import socket
import struct
import time

from raftmon.setup.util.wall_clock import WallClock

_SOL_PACKET = 263
_PACKET_RX_RING = 5
_PACKET_VERSION = 10
_TPACKET_V3 = 2

_BLOCK_BYTES = 1 << 17
_BLOCKS = 512
_RETIRE_MS = 50
"""The kernel hands over a block that is not full after this time."""
_WAIT_S = 0.3

_STATUS_OFFSET = 8
_STATUS_USER = 1
_BLOCK_HEADER = struct.Struct("8xIII")  # status, packets, offset of the first
_PACKET_HEADER = struct.Struct("IIII10xH22x2s")  # offset of the next, s, ns, length, offset of the data, protocol
_IP = (b"\x08\x00", b"\x86\xdd")


class PacketRing:
    """The ring of a socket of type SOCK_DGRAM. Packets that the socket has queued so far are discarded."""

    def __init__(self, source: socket.socket) -> None:
        # struct tpacket_req3: size and number of blocks, the same of frames, timeout, private bytes, features.
        request = struct.pack("7I", _BLOCK_BYTES, _BLOCKS, _BLOCK_BYTES, _BLOCKS, _RETIRE_MS, 0, 0)
        source.setsockopt(_SOL_PACKET, _PACKET_VERSION, _TPACKET_V3)
        source.setsockopt(_SOL_PACKET, _PACKET_RX_RING, request)
        self._source = source
        self._memory = mmap.mmap(source.fileno(), _BLOCK_BYTES * _BLOCKS)
        self._block = 0
        self._clock = WallClock()

    def read_block(self) -> list[tuple[int, bytes]] | None:
        """Return the next IP packets with their times in ns (CLOCK_MONOTONIC), or None if none came for a while."""
        began_ns = time.monotonic_ns()
        select.select([self._source], [], [], _WAIT_S)
        start = self._block * _BLOCK_BYTES
        status, _, _ = _BLOCK_HEADER.unpack_from(self._memory, start)
        if not status & _STATUS_USER:
            self._clock.ahead_ns()  # frequent measurements narrow down the time of a step
            self._clock.advance(began_ns - 2 * _RETIRE_MS * 1_000_000)
            return None  # the kernel is still filling this block

        _, count, offset = _BLOCK_HEADER.unpack_from(self._memory, start)
        offset += start
        self._clock.ahead_ns()
        packets = []
        for _ in range(count):
            step, seconds, rest_ns, length, data_offset, protocol = _PACKET_HEADER.unpack_from(self._memory, offset)
            if protocol in _IP:
                data = self._memory[offset + data_offset : offset + data_offset + length]
                packets.append((self._clock.convert(seconds * 1_000_000_000 + rest_ns), data))
            offset += step

        # Hand the block back to the kernel.
        struct.pack_into("I", self._memory, start + _STATUS_OFFSET, 0)
        self._block = (self._block + 1) % _BLOCKS
        return packets
