"""``python -m raftmon.driver.analysis.captures.sniffer FILE``: capture this network namespace's IP packets as pcapng.

It ends on SIGTERM or SIGINT. Times are those of the kernel at the packets' arrival, on CLOCK_MONOTONIC. The file
exists as soon as packets are captured.
"""

from __future__ import annotations

import ctypes
import signal
import socket
import struct
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from raftmon.monitor.packets.pcapng_writer import PcapngWriter

_EVERY_PROTOCOL = 3  # ETH_P_ALL: packets in both directions
_IP = (0x0800, 0x86DD)
_LARGEST = 1 << 17
_BUFFER_BYTES = 64 << 20
_SO_ATTACH_FILTER, _SO_RCVBUFFORCE, _SO_TIMESTAMPNS = 26, 33, 35
_TIMESPEC = struct.Struct("qq")
_SOL_PACKET, _PACKET_STATISTICS = 263, 6


class PacketSocket(socket.socket):
    """Copies of the IP packets that pass through an interface, or through any. The packets themselves are not delayed.

    Packets on loopback are copied once, when they arrive. With ``ports``, only TCP segments from or to one of them are
    copied, or all segments if it is empty. Raises OSError if this process may not capture, or if the interface does not
    exist.
    """

    def __init__(self, interface: str | None = None, ports: Sequence[int] | None = None) -> None:
        super().__init__(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_EVERY_PROTOCOL))
        program = _filter(ports)
        kept = ctypes.create_string_buffer(program)
        where = struct.pack("HL", len(program) // 8, ctypes.addressof(kept))
        self.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, where)
        self.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        self.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        self.settimeout(0.1)
        if interface is not None:
            self.bind((interface, _EVERY_PROTOCOL))

    def packet(self) -> tuple[int, bytes] | None:
        """Return the next packet with its time in ns (CLOCK_MONOTONIC), or None if there was none for 0.1 s."""
        while True:
            try:
                data, ancillary, _, address = self.recvmsg(_LARGEST, socket.CMSG_SPACE(_TIMESPEC.size))
            except TimeoutError:
                return None
            if address[1] in _IP:
                seconds, rest_ns = _TIMESPEC.unpack(ancillary[0][2])
                ahead_ns = time.time_ns() - time.monotonic_ns()  # clocks may be set meanwhile
                return seconds * 1_000_000_000 + rest_ns - ahead_ns, data

    def dropped(self) -> int:
        """Return the number of packets that the kernel dropped since the last call."""
        return int(struct.unpack("II", self.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))[1])


def _filter(ports: Sequence[int] | None) -> bytes:
    """Return a classic BPF program that selects packets (see ``PacketSocket``)."""
    load_byte, load_port, load_length, set_x, mask, equal, jump, end = 0x30, 0x48, 0xB1, 0x01, 0x54, 0x15, 0x05, 0x06
    load_interface, load_direction = (0x20, 0, 0, 0xFFFFF008), (0x20, 0, 0, 0xFFFFF004)
    accept_or_drop = [(end, 0, 0, _LARGEST), (end, 0, 0, 0)]
    program = [load_interface, (equal, 0, 3, 1), load_direction, (equal, 0, 1, 4), accept_or_drop[1]]  # loopback, sent
    if ports is None:
        return _packed(program + accept_or_drop)
    before, left = len(program), 2 * len(ports) + 2 if ports else 0
    program += [
        (load_byte, 0, 0, 0),
        (mask, 0, 0, 0xF0),
        (equal, 4, 0, 0x60),
        (load_byte, 0, 0, 9),
        (equal, 0, 6 + left, 6),
        (load_length, 0, 0, 0),
        (jump, 0, 0, 3),
        (load_byte, 0, 0, 6),
        (equal, 0, 2 + left, 6),
        (set_x, 0, 0, 40),
    ]
    for side in (0, 2) if ports else ():
        program.append((load_port, 0, 0, side))
        for port in ports:
            accept = before + 9 + left - len(program)
            program.append((equal, accept, accept + 1 if (side, port) == (2, ports[-1]) else 0, port))
    return _packed(program + accept_or_drop)


def _packed(program: list[tuple[int, int, int, int]]) -> bytes:
    return b"".join(struct.pack("HBBI", *instruction) for instruction in program)


def main(path: str) -> int:
    """Capture packets into the file ``path`` until SIGTERM or SIGINT. Return 1 if the kernel dropped some, else 0."""
    ended: list[int] = []  # when each signal came
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: ended.append(time.monotonic_ns()))
    writer = PcapngWriter(["clients"], 0, "raftmon")
    with PacketSocket() as packets, Path(path).open("wb", buffering=1 << 20) as file:
        file.write(writer.header)
        file.flush()
        while (packet := packets.packet()) is not None or not ended:
            if packet is None:
                file.flush()
            elif ended and packet[0] > ended[0]:
                break
            else:
                file.write(writer.packet(0, *packet))
        return 1 if packets.dropped() else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
