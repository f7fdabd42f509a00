"""A second queue, for links whose rules need no single packets. It gets TCP segments as their sender wrote them.

A sender leaves it to the network card to cut up to 64 KiB into packets, and to finish their checksums (GSO). The
kernel does both for an ordinary queue, so that the monitor and the receiver get up to 45 packets instead of one.

A verdict cannot replace the content of such a segment, because it would lose that state. So the kernel translates
its addresses after the verdict. Where that is forbidden, as in a user namespace, a ``LoopbackSender`` sends it anew.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from raftmon.monitor.packets.addresses import LinkRoute
from raftmon.monitor.packets.checksums import completed
from raftmon.monitor.packets.headers import IPV4_HEADER_BYTES, IPV4_PAIR_BYTES, is_ipv4_fragment
from raftmon.monitor.packets.view import FIN, PSH, TCP
from raftmon.monitor.queue.kernel_path import find_networks, find_passable_routes
from raftmon.monitor.splice.segments import build, parse
from raftmon.setup.network.firewall import choose_content_queue
from raftmon.setup.network.nfqueue import PreviewQueue, QueueInPython, content_can_be_replaced, has_room_for_bursts
from raftmon.setup.network.nftables import SegmentLinks

_SOL_PACKET = 263
_PACKET_VNET_HDR = 15
_SEND_BUFFER_BYTES = 4 << 20
# linux/virtio_net.h: flags, kind of GSO, size of all headers, payload per packet, start and offset of the checksum.
_OFFLOAD_HEADER = struct.Struct("=BBHHHH")
_NO_OFFLOAD = bytes(_OFFLOAD_HEADER.size)
_NEEDS_CHECKSUM = 1
_GSO_NONE, _GSO_TCP = 0, 1
_ETHERNET_HEADER = bytes(12) + b"\x08\x00"  # loopback's address is zero
_TCP_START = len(_ETHERNET_HEADER) + IPV4_HEADER_BYTES
_TCP_CHECKSUM_OFFSET = 16
_FIELDS = struct.Struct("!12xQ12xB3xH")  # both addresses, the size of the TCP header, its checksum


class LoopbackSender:
    """Lets whole segments arrive on the router's loopback (packet(7)), from where it forwards them. Raises OSError."""

    def __init__(self, mtu: int) -> None:
        self._mtu = mtu
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK)  # it receives nothing
        try:
            self._socket.setsockopt(_SOL_PACKET, _PACKET_VNET_HDR, 1)
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
            self._socket.bind(("lo", 0))
        except OSError:
            self._socket.close()
            raise

    def send(self, packet: bytes) -> bool:
        """Send a TCP segment in IPv4 without options, with delivery addresses. Return whether it was sent."""
        try:
            self._socket.sendmsg((self._describe_offload(packet), _ETHERNET_HEADER, packet))
        except OSError:
            return False
        return True

    def _describe_offload(self, packet: bytes) -> bytes:
        """Return the header that tells the kernel what the segment's sender has left undone."""
        size = len(packet)
        if size < _FIELDS.size or is_ipv4_fragment(packet):
            return _NO_OFFLOAD
        addresses, data_offset, checksum = _FIELDS.unpack_from(packet)
        pseudo_header_sum = addresses + TCP + size - IPV4_HEADER_BYTES
        if (pseudo_header_sum - checksum) % 0xFFFF:  # the checksum is finished; see ``completed``
            return _NO_OFFLOAD

        header_size = (data_offset >> 4) * 4
        kind = _GSO_TCP if size > self._mtu else _GSO_NONE
        payload_size = self._mtu - IPV4_HEADER_BYTES - header_size
        return _OFFLOAD_HEADER.pack(
            _NEEDS_CHECKSUM, kind, _TCP_START + header_size, payload_size, _TCP_START, _TCP_CHECKSUM_OFFSET
        )

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


class SegmentPath:
    """The unbound ``queue``, and the ``links`` whose segments come to it, by their addresses on arrival.

    ``possible`` are those that it can take. It has a ``sender`` if the kernel does not translate their addresses.
    ``queue_num`` is that of the ordinary queue. Raises OSError where the kernel cannot do it.
    """

    def __init__(self, routes: Mapping[bytes, LinkRoute], mtu: int, queue_num: int) -> None:
        translated = [route for route in find_passable_routes(routes) if route.moves]
        unchanged = [route for route in routes.values() if len(route.arrival) == IPV4_PAIR_BYTES and not route.moves]
        self.possible = frozenset(route.arrival for route in (*translated, *unchanged))
        self.links: frozenset[bytes] = frozenset()
        self.sender: LoopbackSender | None = None

        with contextlib.ExitStack() as opened:
            try:
                self._table = SegmentLinks(find_networks(translated[0]) if translated else None)
            except OSError:
                self.sender = opened.enter_context(contextlib.closing(LoopbackSender(mtu)))
                self._table = SegmentLinks(None)
            opened.callback(self._table.close)
            if content_can_be_replaced() or has_room_for_bursts():  # root's verdicts go by id
                self.queue = QueueInPython(whole_segments=True)
            else:
                self.queue = PreviewQueue(choose_content_queue(queue_num))
            opened.pop_all()  # they go with this process

    def take_links(self, links: frozenset[bytes]) -> None:
        """Bring the segments of these links here, and no others. If the kernel refuses that, nothing changes."""
        with contextlib.suppress(OSError):  # either queue can serve every link, only more slowly
            self._table.set(links)
        self.links = links


def cut_segment(data: bytes, mtu: int) -> Iterator[bytes]:
    """Yield the packets that a network card makes of a whole segment."""
    segment = parse(data) if len(data) > mtu else None
    if segment is None:
        yield completed(data)
        return

    payload = segment.payload
    size = mtu - (len(data) - len(payload))
    for start in range(0, len(payload), size):
        is_last = start + size >= len(payload)
        flags = segment.flags if is_last else segment.flags & ~(FIN | PSH)
        yield build(data, replace(segment, seq=segment.seq + start, flags=flags, payload=payload[start : start + size]))


class CutPacket:
    """A ``QueuedPacket`` that ``cut_segment`` made. The kernel does not have it, so it leaves by ``send``."""

    id = 0

    def __init__(self, data: bytes, send: Callable[[bytes], object]) -> None:
        self._data = data
        self._send = send

    def get_payload(self) -> bytes:
        """Return the IP packet."""
        return self._data

    def set_payload(self, payload: bytes) -> None:
        """Set the IP packet to send instead."""
        self._data = payload

    def accept(self) -> None:
        """Send the packet."""
        self._send(self._data)

    def drop(self) -> None:
        """Do not send it."""
