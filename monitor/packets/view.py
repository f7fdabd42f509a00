"""A read-only view of an IP packet's header fields, parsed with struct instead of scapy, and Internet checksums.

It supports IPv4 with options (RFC 791), IPv6 with extension headers (RFC 8200), TCP (RFC 9293), UDP, ICMP, and any
other protocol. No input raises an exception: missing fields are None, and ``malformed`` describes what is wrong.
"""

from __future__ import annotations

import socket
from struct import Struct, pack
from typing import Any

from raftmon.monitor.packets.checksums import internet_checksum
from raftmon.monitor.packets.headers import (
    IPV4_CHECKSUM,
    IPV4_HEADER_BYTES,
    IPV4_PAIR_BYTES,
    IPV6_HEADER_BYTES,
)
from raftmon.setup.topology import Link

ICMP = 1
TCP = 6
UDP = 17
ICMPV6 = 58
FIN = 0x01
SYN = 0x02
RST = 0x04
PSH = 0x08
ACK = 0x10
URG = 0x20

Connection = tuple[tuple[str, int], tuple[str, int]]

_IPV4 = Struct("!BxHxxHBB").unpack_from  # version and header length, total length, fragment, ttl, protocol
_IPV6 = Struct("!xxxxHBB").unpack_from  # payload length, next header, hop limit
_TCP = Struct("!HHIIBBH").unpack_from
_PORTS = Struct("!HH").unpack_from
_FRAGMENT6 = Struct("!BxH").unpack_from
_EXTENSIONS = frozenset({0, 43, 44, 51, 60, 135, 139, 140})  # RFC 8200 section 4, RFC 4302, 6275, 7401, 5533
_FRAGMENT = 44
_AUTHENTICATION = 51
_NO_NEXT = 59
_MAX_EXTENSIONS = 16


def _flag(mask: int, doc: str) -> property:
    return property(lambda view: bool((view.flags or 0) & mask), doc=doc)


class PacketView:
    """A packet as it arrived. Create it from the packet's bytes, its directed link and its arrival time.

    ``version`` is 4 or 6, or None if the bytes are not IP. ``protocol`` is the transport's number (6 is TCP). TCP and
    UDP packets have ``source_port`` and ``target_port``, except later fragments. TCP packets have ``flags``, ``seq``,
    ``ack`` (the number) and ``window``. ``size`` is the length of the complete packet in bytes, ``ttl`` the time to
    live or hop limit, ``now_ns`` CLOCK_MONOTONIC. ``transport_offset``, ``payload_offset`` and ``end`` are byte offsets
    in ``data``. Padding after the IP packet is after ``end``.
    """

    __slots__ = (
        "_payload",
        "_scapy_packets",
        "ack",
        "data",
        "end",
        "flags",
        "is_fragment",
        "link",
        "malformed",
        "now_ns",
        "payload_offset",
        "protocol",
        "seq",
        "size",
        "source_port",
        "target_port",
        "transport_offset",
        "ttl",
        "version",
        "window",
    )

    def __init__(self, data: bytes, link: Link | None = None, now_ns: int = 0) -> None:
        self.data = data
        self.link = link
        self.now_ns = now_ns
        self.size = size = len(data)
        self.version: int | None = None
        self.protocol: int | None = None
        self.source_port: int | None = None
        self.target_port: int | None = None
        self.flags: int | None = None
        self.seq: int | None = None
        self.ack: int | None = None
        self.window: int | None = None
        self.ttl: int | None = None
        self.is_fragment = False
        self.malformed: str | None = None
        self.transport_offset = self.payload_offset = self.end = size
        self._payload: bytes | None = None
        self._scapy_packets: tuple[Any, ...] = ()

        # The common case, IPv4 and TCP, is inlined: a call costs more than the parsing.
        if size >= 20 and 0x45 <= data[0] <= 0x4F:  # version 4, and a header of 5 to 15 words
            first, total, fragment, ttl, protocol = _IPV4(data)
            self.version = 4
            self.ttl = ttl
            self.protocol = protocol
            offset = (first & 0x0F) * 4
            if total != size and not self._set_end(total, offset):
                return
            if offset > self.end:
                self._mark_malformed(f"IPv4 header of {offset} bytes in a packet of {self.end}")
                return
            self.transport_offset = self.payload_offset = offset
            if fragment & 0x3FFF:  # the flag "more fragments", or an offset
                self.is_fragment = True
                if fragment & 0x1FFF:  # a later fragment has no transport header
                    return
            self._parse_transport(protocol, offset)
        else:
            self._parse_other()

    def _set_end(self, total: int, header: int) -> bool:
        """Set the packet's end to its stated ``total`` length. If that is impossible, mark it and return False."""
        if total > self.size:
            self._mark_malformed(f"total length {total} in a packet of {self.size} bytes")
            return False
        if total < header:
            self._mark_malformed(f"total length {total} is shorter than the header of {header} bytes")
            return False
        self.end = total
        return True

    def _mark_malformed(self, reason: str) -> None:
        self.malformed = reason
        self.transport_offset = self.payload_offset = self.end

    def _parse_other(self) -> None:
        """Parse a packet without a valid IPv4 header: it is IPv6, or malformed."""
        data = self.data
        if not data:
            self._mark_malformed("empty packet")
            return
        version = data[0] >> 4
        if version == 6 and self.size >= 40:
            self._parse_ipv6()
        elif version in (4, 6):
            self.version = version
            if version == 4 and self.size >= 20:
                self._mark_malformed(f"IPv4 header length of {(data[0] & 15) * 4} bytes, at least 20 are needed")
            else:
                self._mark_malformed(f"short IPv{version} header: {self.size} bytes")
        else:
            self._mark_malformed(f"IP version {version}")

    def _parse_ipv6(self) -> None:
        """Parse the IPv6 header, skip the chain of extension headers, and parse the transport header."""
        data = self.data
        length, next_header, self.ttl = _IPV6(data)
        self.version = 6
        if not self._set_end(IPV6_HEADER_BYTES + length, IPV6_HEADER_BYTES):
            return

        offset = IPV6_HEADER_BYTES
        for _ in range(_MAX_EXTENSIONS):
            if next_header not in _EXTENSIONS:
                break
            if offset + 8 > self.end:
                self._mark_malformed(f"IPv6 extension header {next_header} cut short at byte {offset}")
                return

            kind = next_header
            next_header = data[offset]
            if kind == _FRAGMENT:
                fragment = _FRAGMENT6(data, offset)[1]
                self.is_fragment = bool(fragment & 0xFFF9)  # an offset, or the flag "more fragments"
                extension_size = 8
            else:
                fragment = 0
                # The length field leaves out the first 8 bytes. Its unit is 8 bytes, or 4 for authentication.
                unit = 4 if kind == _AUTHENTICATION else 8
                extension_size = 8 + data[offset + 1] * unit
            offset += extension_size
            if offset > self.end:
                self._mark_malformed(f"IPv6 extension header {kind} reaches past the packet's end")
                return
            if fragment & 0xFFF8:  # a later fragment has no transport header
                self.protocol = next_header
                self.transport_offset = self.payload_offset = offset
                return
        else:
            self._mark_malformed(f"more than {_MAX_EXTENSIONS} IPv6 extension headers")
            return

        self.protocol = next_header
        self.transport_offset = self.payload_offset = offset
        if next_header != _NO_NEXT:
            self._parse_transport(next_header, offset)

    def _parse_transport(self, protocol: int, offset: int) -> None:
        """Read the TCP, UDP or ICMP header at ``offset``, and find the payload. A malformed packet has none."""
        end = self.end
        if protocol == TCP:
            if end - offset < 20:
                self.malformed = f"short TCP header: {end - offset} bytes"
                self.payload_offset = end
                return
            source, target, seq, ack, data_offset, flags, window = _TCP(self.data, offset)
            self.source_port = source
            self.target_port = target
            self.flags = flags
            self.seq = seq
            self.ack = ack
            self.window = window
            header = (data_offset >> 4) * 4  # in bytes
            if header < 20 or offset + header > end:
                self.malformed = f"TCP header length of {header} bytes in a segment of {end - offset}"
                self.payload_offset = end
            else:
                self.payload_offset = offset + header
        elif protocol == UDP:
            if end - offset < 8:
                self.malformed = f"short UDP header: {end - offset} bytes"
                self.payload_offset = end
                return
            self.source_port, self.target_port = _PORTS(self.data, offset)
            length = int.from_bytes(self.data[offset + 4 : offset + 6], "big")
            # Zero is IPv6's jumbogram (RFC 2675). The length in a first fragment is that of the complete datagram.
            if 0 < length < 8 or (length > end - offset and not self.is_fragment):
                self.malformed = f"UDP length {length} in a datagram of {end - offset} bytes"
                self.payload_offset = end
                return
            self.payload_offset = offset + 8
        elif protocol in (ICMP, ICMPV6):
            if end - offset < 8:
                self.malformed = f"short ICMP header: {end - offset} bytes"
                self.payload_offset = end
            else:
                self.payload_offset = offset + 8

    @property
    def source(self) -> str | None:
        """The name of the host that sent the packet, or None if the link is unknown."""
        return self.link.source if self.link is not None else None

    @property
    def target(self) -> str | None:
        """The name of the host that the packet is sent to, or None if the link is unknown."""
        return self.link.target if self.link is not None else None

    def _address(self, ipv4_offset: int, ipv6_offset: int) -> str | None:
        if self.version == 4 and self.size >= 20:
            return socket.inet_ntop(socket.AF_INET, self.data[ipv4_offset : ipv4_offset + 4])
        if self.version == 6 and self.size >= 40:
            return socket.inet_ntop(socket.AF_INET6, self.data[ipv6_offset : ipv6_offset + 16])
        return None

    @property
    def source_address(self) -> str | None:
        """The packet's source address. On arrival, it is the sender's real address."""
        return self._address(12, 8)

    @property
    def target_address(self) -> str | None:
        """The packet's target address.

        On arrival, this is the address that the sender dialled, which may be a presented address.
        """
        return self._address(16, 24)

    @property
    def payload(self) -> bytes:
        """The payload of the transport protocol, or of the IP packet if that is unknown. Empty if malformed."""
        payload = self._payload
        if payload is None:
            payload = self._payload = self.data[self.payload_offset : self.end]
        return payload

    @property
    def payload_size(self) -> int:
        """The payload's length in bytes, computed without copying the payload."""
        return self.end - self.payload_offset

    syn = _flag(SYN, "TCP's SYN flag: the start of a connection.")
    is_ack = _flag(ACK, "TCP's ACK flag (``ack`` is the acknowledgement number).")
    fin = _flag(FIN, "TCP's FIN flag: the sender's last byte.")
    rst = _flag(RST, "TCP's RST flag: the connection is reset.")
    psh = _flag(PSH, "TCP's PSH flag: usually the end of one write.")

    @property
    def flow(self) -> bytes:
        """A key for one direction of a connection: addresses, protocol and ports as bytes."""
        end = self.transport_offset + 4 if self.source_port is not None else self.transport_offset
        addresses = self.data[12:20] if self.version == 4 else self.data[8:40]
        return addresses + bytes((self.protocol or 0,)) + self.data[self.transport_offset : end]

    @property
    def connection(self) -> Connection | None:
        """The two ends as ``((host, port), (host, port))``, equal for both directions. None without ports.

        Hosts are names if the link is known, else addresses. With presented addresses, the two directions of a
        connection have different pairs of addresses, so the addresses could not identify it.
        """
        source = self.source_port
        target = self.target_port
        if source is None or target is None:
            return None
        if self.link is not None:
            sender = (self.link.source, source)
            receiver = (self.link.target, target)
        else:
            sender = (self.source_address or "", source)
            receiver = (self.target_address or "", target)
        return (sender, receiver) if sender <= receiver else (receiver, sender)

    def scapy(self) -> Any:
        """Return the packet as a scapy ``IP``, ``IPv6`` or ``Raw`` object. This takes about a millisecond."""
        from scapy.layers.inet import IP  # importing scapy takes half a second, so it is done only if needed
        from scapy.layers.inet6 import IPv6
        from scapy.packet import Raw

        packet = {4: IP, 6: IPv6}.get(self.version or 0, Raw)(self.data)
        self._scapy_packets += (packet,)
        return packet

    def __repr__(self) -> str:
        ends = f"{self.source_address}:{self.source_port} > {self.target_address}:{self.target_port}"
        trouble = f" malformed: {self.malformed}" if self.malformed else ""
        return f"<PacketView {self.link or ''} {ends} protocol {self.protocol} {self.size} B{trouble}>"


def take_scapy_packets(view: PacketView) -> tuple[Any, ...]:
    """Return the objects that ``view.scapy()`` has made since the last call."""
    packets = view._scapy_packets
    view._scapy_packets = ()
    return packets


_CHECKSUM_AT = {TCP: 16, UDP: 6, ICMP: 2, ICMPV6: 2}  # offset in the transport header


def _pseudo_header(data: bytes, version: int, protocol: int, length: int) -> bytes:
    """Return the pseudo header by RFC 9293 section 3.1 or RFC 8200 section 8.1. ICMP for IPv4 has none."""
    if version == 6:
        return data[8:40] + length.to_bytes(4, "big") + bytes((0, 0, 0, protocol))
    return b"" if protocol == ICMP else data[12:20] + bytes((0, protocol)) + length.to_bytes(2, "big")


def _has_complete_transport(view: PacketView) -> bool:
    return not (view.malformed or view.is_fragment) and view.protocol in _CHECKSUM_AT


def transport_sum_is_valid(data: bytes) -> bool | None:
    """Whether the transport checksum is correct. None if there is none to check (fragments, unknown protocols)."""
    view = PacketView(data)
    if not _has_complete_transport(view):
        return None
    start = view.transport_offset
    protocol = view.protocol or 0
    if protocol == UDP and data[start + 6 : start + 8] == b"\0\0":
        return None  # UDP's checksum is optional, and zero means none
    pseudo = _pseudo_header(data, view.version or 4, protocol, view.end - start)
    return internet_checksum(pseudo + data[start : view.end]) == 0


def repaired(data: bytes) -> bytes:
    """Return the packet with correct IPv4 header and transport checksums.

    A UDP checksum of zero (none) stays. The transport checksum of fragments and malformed packets is not changed.
    """
    view = PacketView(data)
    packet = bytearray(data)
    header_size = (data[0] & 15) * 4 if data else 0
    if view.version == 4 and IPV4_HEADER_BYTES <= header_size <= view.end:
        packet[IPV4_CHECKSUM] = b"\0\0"
        packet[IPV4_CHECKSUM] = internet_checksum(bytes(packet[:header_size])).to_bytes(2, "big")

    if _has_complete_transport(view):
        start = view.transport_offset
        protocol = view.protocol or 0
        offset = start + _CHECKSUM_AT[protocol]
        if protocol != UDP or packet[offset : offset + 2] != b"\0\0":
            packet[offset : offset + 2] = b"\0\0"
            pseudo = _pseudo_header(data, view.version or 4, protocol, view.end - start)
            checksum = internet_checksum(pseudo + bytes(packet[start : view.end]))
            if protocol == UDP and checksum == 0:  # RFC 768: zero would mean "none"
                checksum = 0xFFFF
            packet[offset : offset + 2] = checksum.to_bytes(2, "big")
    return bytes(packet)


def with_payload(data: bytes, payload: bytes) -> bytes:
    """Return the packet with another payload and correct lengths and checksums. Padding after it is removed.

    Fragments and malformed packets are returned unchanged. Raises ValueError if the packet would exceed 65,535 bytes.
    """
    view = PacketView(data)
    if view.malformed or view.is_fragment or view.version is None:
        return data
    return with_lengths(data[: view.payload_offset] + payload, view)


def with_lengths(data: bytes, original: PacketView) -> bytes:
    """Return an edited packet with correct lengths and checksums. Raises ValueError if it exceeds 65,535 bytes."""
    packet = bytearray(data)
    length = len(packet) if original.version == 4 else len(packet) - IPV6_HEADER_BYTES
    if length > 0xFFFF:
        raise ValueError(f"the rewritten packet has {len(packet)} bytes, and IP allows no more than 65535 bytes")

    length_offset = 2 if original.version == 4 else 4
    packet[length_offset : length_offset + 2] = length.to_bytes(2, "big")
    if original.protocol == UDP and not original.is_fragment:
        start = (packet[0] & 15) * 4 if original.version == 4 else original.transport_offset
        packet[start + 4 : start + 6] = (len(packet) - start).to_bytes(2, "big")
    return repaired(bytes(packet))


def ip_packet(ends: bytes, protocol: int, body: bytes) -> bytes:
    """Return an IP packet with correct checksums. ``ends`` are its source and target address, 8 or 32 bytes."""
    ttl = 64
    if len(ends) == IPV4_PAIR_BYTES:
        version_and_length = 0x45
        dont_fragment = 0x4000
        header = pack("!BxHxxHBBxx", version_and_length, IPV4_HEADER_BYTES + len(body), dont_fragment, ttl, protocol)
    else:
        header = pack("!BxxxHBB", 6 << 4, len(body), protocol, ttl)
    return repaired(header + ends + body)
