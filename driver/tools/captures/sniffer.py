"""``python -m raftmon.driver.tools.captures.sniffer FILE``: capture this network namespace's IP packets as pcapng.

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

from raftmon.driver.tools.captures.packet_ring import PacketRing
from raftmon.monitor.packets.pcapng_writer import PcapngWriter
from raftmon.setup.topology import CLIENT_NET
from raftmon.setup.util.wall_clock import WallClock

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

# Classic BPF. An instruction is (opcode, jump if true, jump if false, operand). Jumps count the instructions to skip.
_INSTRUCTION = struct.Struct("HBBI")
_LOAD_BYTE = 0x30
_LOAD_SHORT_AT_X = 0x48
_SET_X_TO_IPV4_HEADER_SIZE = 0xB1
_SET_X = 0x01
_AND = 0x54
_JUMP_IF_EQUAL = 0x15
_JUMP = 0x05
_LOAD_INTERFACE = (0x20, 0, 0, 0xFFFFF008)
_LOAD_DIRECTION = (0x20, 0, 0, 0xFFFFF004)
_ACCEPT = (0x06, 0, 0, _LARGEST)
_DROP = (0x06, 0, 0, 0)
_LOOPBACK_INDEX = 1
_PORT_OFFSETS = (0, 2)  # of the source and the destination, in the TCP header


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
        sock_fprog = struct.pack("HL", len(program) // _INSTRUCTION.size, ctypes.addressof(program_buffer))
        self.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, sock_fprog)

        try:
            self.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER_BYTES)
        except PermissionError:  # only the host's root may exceed net.core.rmem_max
            self.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _BUFFER_BYTES)
        self.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        self._clock = WallClock()
        self.settimeout(0.1)
        if interface is not None:
            self.bind((interface, _EVERY_PROTOCOL))

    def packet(self) -> tuple[int, bytes] | None:
        """Return the next packet with its time in ns (CLOCK_MONOTONIC), or None if there was none for 0.1 s."""
        while True:
            began_ns = time.monotonic_ns()
            try:
                data, ancillary, _, address = self.recvmsg(_LARGEST, socket.CMSG_SPACE(_TIMESPEC.size))
            except TimeoutError:
                self._clock.ahead_ns()  # frequent measurements narrow down the time of a step
                self._clock.advance(began_ns)
                return None
            ether_type = address[1]
            if ether_type in _IP:
                _, _, timestamp = ancillary[0]
                seconds, rest_ns = _TIMESPEC.unpack(timestamp)
                self._clock.ahead_ns()
                return self._clock.convert(seconds * 1_000_000_000 + rest_ns), data

    def dropped(self) -> int:
        """Return the number of packets that the kernel dropped since the last call."""
        return int(struct.unpack("II", self.getsockopt(_SOL_PACKET, _PACKET_STATISTICS, 8))[1])


def _filter_interfaces(names: Sequence[str]) -> bytes:
    """Return BPF instructions that drop the packets of other interfaces. Without names, there are none."""
    if not names:
        return b""

    program = [_LOAD_INTERFACE]
    for index, name in enumerate(names):
        skipped_on_match = len(names) - index  # the remaining comparisons, and the drop
        program.append((_JUMP_IF_EQUAL, skipped_on_match, 0, socket.if_nametoindex(name)))
    return _packed([*program, _DROP])


def _filter(ports: Sequence[int] | None) -> bytes:
    """Return a classic BPF program that selects packets (see ``PacketSocket``)."""
    # An instruction is (opcode, instructions to skip if true, to skip if false, operand).
    drop_sent_on_loopback = [
        _LOAD_INTERFACE,
        (_JUMP_IF_EQUAL, 0, 3, _LOOPBACK_INDEX),
        _LOAD_DIRECTION,
        (_JUMP_IF_EQUAL, 0, 1, socket.PACKET_OUTGOING),
        _DROP,
    ]
    if ports is None:
        return _packed([*drop_sent_on_loopback, _ACCEPT, _DROP])

    compare_ports = _compare_ports(ports)
    # Set X to the offset of the TCP header. Other protocols jump to the final drop.
    find_tcp_header = [
        (_LOAD_BYTE, 0, 0, 0),
        (_AND, 0, 0, 0xF0),
        (_JUMP_IF_EQUAL, 4, 0, 0x60),  # is the IP version 6?
        (_LOAD_BYTE, 0, 0, 9),  # IPv4: the protocol
        (_JUMP_IF_EQUAL, 0, 6 + len(compare_ports), socket.IPPROTO_TCP),
        (_SET_X_TO_IPV4_HEADER_SIZE, 0, 0, 0),
        (_JUMP, 0, 0, 3),
        (_LOAD_BYTE, 0, 0, 6),  # IPv6: the next header
        (_JUMP_IF_EQUAL, 0, 2 + len(compare_ports), socket.IPPROTO_TCP),
        (_SET_X, 0, 0, 40),
    ]
    return _packed([*drop_sent_on_loopback, *find_tcp_header, *compare_ports, _ACCEPT, _DROP])


def _compare_ports(ports: Sequence[int]) -> list[tuple[int, int, int, int]]:
    """Return BPF instructions that compare both TCP ports with ``ports``. An accept and a drop must follow them."""
    if not ports:
        return []

    length = len(_PORT_OFFSETS) * (1 + len(ports))
    program = []
    for offset in _PORT_OFFSETS:
        program.append((_LOAD_SHORT_AT_X, 0, 0, offset))
        for port in ports:
            to_accept = length - len(program) - 1
            to_drop = to_accept + 1
            is_last = offset == _PORT_OFFSETS[-1] and port == ports[-1]
            program.append((_JUMP_IF_EQUAL, to_accept, to_drop if is_last else 0, port))
    return program


def _packed(program: list[tuple[int, int, int, int]]) -> bytes:
    return b"".join(_INSTRUCTION.pack(*instruction) for instruction in program)


def _is_between_clients(packet: bytes) -> bool:
    """Whether an IPv4 packet goes from one client host to another. An application's own API is not the cluster's."""
    return packet[0] >> 4 == 4 and packet[12:14] == packet[16:18] == _CLIENT_PREFIX


def main(path: str, *interfaces: str) -> int:
    """Capture packets into the file ``path`` until SIGTERM or SIGINT. Return 1 if the kernel dropped some, else 0."""
    signal_times_ns: list[int] = []  # when each signal came
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: signal_times_ns.append(time.monotonic_ns()))

    writer = PcapngWriter(["clients"], 0, "raftmon")
    with PacketSocket(interfaces=interfaces) as packets:
        ring = PacketRing(packets)
        with Path(path).open("wb", buffering=1 << 20) as file:
            file.write(writer.header)
            while True:
                file.flush()
                is_ending = bool(signal_times_ns)  # read before the wait, so that the last block is not missed
                block = ring.read_block()
                for time_ns, packet in block or ():
                    if not _is_between_clients(packet):
                        file.write(writer.packet(0, time_ns, packet))
                # Stop once all packets from before the signal are written.
                if is_ending and (block is None or any(time_ns > signal_times_ns[0] for time_ns, _ in block)):
                    break
        return 1 if packets.dropped() else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
