"""``python -m raftmon.driver.analysis.captures.sniffer FILE``: capture this network namespace's IP packets as pcapng.

It ends on SIGTERM or SIGINT. Times are those of the kernel at the packets' arrival, on CLOCK_MONOTONIC. The file
exists as soon as packets are captured. Further arguments name the only interfaces to capture on.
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

from raftmon.driver.analysis.captures.packet_ring import PacketRing
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.topology import CLIENT_NET

_CLIENT_PREFIX = bytes(map(int, CLIENT_NET.split(".")))
_EVERY_PROTOCOL = 3  # ETH_P_ALL: packets in both directions
_IP = (0x0800, 0x86DD)
_LARGEST = 1 << 17
_BUFFER_BYTES = 64 << 20
_SO_ATTACH_FILTER = 26
_SO_RCVBUFFORCE = 33
_SO_TIMESTAMPNS = 35
_TIMESPEC = struct.Struct("qq")
_SOL_PACKET = 263
_PACKET_STATISTICS = 6


class PacketSocket(socket.socket):
    """Copies of the IP packets that pass through an interface, or through any. The packets themselves are not delayed.

    Packets on loopback are copied once, when they arrive. With ``ports``, only TCP segments from or to one of them are
    copied, or all segments if it is empty. Raises OSError if this process may not capture, or if the interface does not
    exist. With ``interfaces``, only packets on one of them are copied.
    """

    def __init__(
        self, interface: str | None = None, ports: Sequence[int] | None = None, interfaces: Sequence[str] = ()
    ) -> None:
        super().__init__(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(_EVERY_PROTOCOL))
        program = _filter_interfaces(interfaces) + _filter(ports)
        program_buffer = ctypes.create_string_buffer(program)
        sock_fprog = struct.pack("HL", len(program) // 8, ctypes.addressof(program_buffer))
        self.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)

        try:
            self.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        except PermissionError:  # only the host's root may exceed net.core.rmem_max
            self.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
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


def _filter_interfaces(names: Sequence[str]) -> bytes:
    """Return BPF instructions that drop the packets of other interfaces. Without names, there are none."""
    if not names:
        return b""

    load_interface = (0x20, 0, 0, 0xFFFFF008)
    jump_if_equal = 0x15
    drop = (0x06, 0, 0, 0)
    jumps = [(jump_if_equal, len(names) - index, 0, socket.if_nametoindex(name)) for index, name in enumerate(names)]
    return _packed([load_interface, *jumps, drop])


def _filter(ports: Sequence[int] | None) -> bytes:
    """Return a classic BPF program that selects packets (see ``PacketSocket``)."""
    load_byte = 0x30
    load_port = 0x48
    load_length = 0xB1
    set_x = 0x01
    mask = 0x54
    equal = 0x15
    jump = 0x05
    end = 0x06

    # An instruction is (opcode, jump if true, jump if false, operand). Jumps count the instructions to skip.
    load_interface = (0x20, 0, 0, 0xFFFFF008)
    load_direction = (0x20, 0, 0, 0xFFFFF004)
    accept_or_drop = [(end, 0, 0, _LARGEST), (end, 0, 0, 0)]
    program = [load_interface, (equal, 0, 3, 1), load_direction, (equal, 0, 1, 4), accept_or_drop[1]]  # loopback, sent
    if ports is None:
        return _packed(program + accept_or_drop)

    prefix_length = len(program)
    port_instructions = 2 * len(ports) + 2 if ports else 0
    program += [
        (load_byte, 0, 0, 0),
        (mask, 0, 0, 0xF0),
        (equal, 4, 0, 0x60),  # is the IP version 6?
        (load_byte, 0, 0, 9),  # IPv4: the protocol
        (equal, 0, 6 + port_instructions, socket.IPPROTO_TCP),
        (load_length, 0, 0, 0),  # X is the offset of the TCP header
        (jump, 0, 0, 3),
        (load_byte, 0, 0, 6),  # IPv6: the next header
        (equal, 0, 2 + port_instructions, socket.IPPROTO_TCP),
        (set_x, 0, 0, 40),
    ]

    # Compare the source port, then the destination port. The last comparison drops the packet if it fails.
    for port_offset in (0, 2) if ports else ():
        program.append((load_port, 0, 0, port_offset))
        for port in ports:
            accept = prefix_length + 9 + port_instructions - len(program)
            program.append((equal, accept, accept + 1 if (port_offset, port) == (2, ports[-1]) else 0, port))
    return _packed(program + accept_or_drop)


def _packed(program: list[tuple[int, int, int, int]]) -> bytes:
    return b"".join(struct.pack("HBBI", *instruction) for instruction in program)


def _is_between_clients(packet: bytes) -> bool:
    """Whether an IPv4 packet goes from one client host to another. An application's own API is not the cluster's."""
    return packet[0] >> 4 == 4 and packet[12:14] == packet[16:18] == _CLIENT_PREFIX


def main(path: str, *interfaces: str) -> int:
    """Capture packets into the file ``path`` until SIGTERM or SIGINT. Return 1 if the kernel dropped some, else 0."""
    ended: list[int] = []  # when each signal came
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: ended.append(time.monotonic_ns()))
    writer = PcapngWriter(["clients"], 0, "raftmon")
    with PacketSocket(interfaces=interfaces) as packets:
        ring = PacketRing(packets)
        with Path(path).open("wb", buffering=1 << 20) as file:
            file.write(writer.header)
            while True:
                file.flush()
                is_ending = bool(ended)  # read before the wait, so that the last block is not missed
                block = ring.read_block()
                for time_ns, packet in block or ():
                    if not _is_between_clients(packet):
                        file.write(writer.packet(0, time_ns, packet))
                if is_ending and (block is None or any(time_ns > ended[0] for time_ns, _ in block)):
                    break
        return 1 if packets.dropped() else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
