"""A read-only view of an IP packet's header fields, parsed with struct instead of scapy, and Internet checksums.

It supports IPv4 with options (RFC 791), IPv6 with extension headers (RFC 8200), TCP (RFC 9293), UDP, ICMP, and any
other protocol. No input raises an exception: missing fields are None, and ``malformed`` describes what is wrong.
"""

from __future__ import annotations

import socket
from struct import Struct
from typing import Any

from raftmon.setup.topology import Link

ICMP, TCP, UDP, ICMPV6 = 1, 6, 17, 58
FIN, SYN, RST, PSH, ACK, URG = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20

Connection = tuple[tuple[str, int], tuple[str, int]]

_IPV4 = Struct("!BxHxxHBB").unpack_from  # version and header length, total length, fragment, ttl, protocol
_IPV6 = Struct("!xxxxHBB").unpack_from  # payload length, next header, hop limit
_TCP = Struct("!HHIIBBH").unpack_from
_PORTS = Struct("!HH").unpack_from
_FRAGMENT6 = Struct("!BxH").unpack_from
_EXTENSIONS = frozenset({0, 43, 44, 51, 60, 135, 139, 140})  # RFC 8200 section 4, RFC 4302, 6275, 7401, 5533
_FRAGMENT, _AUTHENTICATION, _NO_NEXT = 44, 51, 59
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
        # The common case, IPv4 and TCP, is inlined: a call costs more than the parsing.
        if size >= 20 and 0x45 <= data[0] <= 0x4F:
            first, total, fragment, ttl, protocol = _IPV4(data)
            self.version = 4
            self.ttl = ttl
            self.protocol = protocol
            offset = (first & 0x0F) * 4
            if total != size and not self._set_end(total, offset):
                return
            if offset > self.end:
                self._refuse(f"IPv4 header of {offset} bytes in a packet of {self.end}")
                return
            self.transport_offset = self.payload_offset = offset
            if fragment & 0x3FFF:
                self.is_fragment = True
                if fragment & 0x1FFF:  # a later fragment has no transport header
                    return
            self._parse_transport(protocol, offset)
        else:
            self._parse_other()

    def _set_end(self, total: int, header: int) -> bool:
        if total > self.size:
            self._refuse(f"total length {total} in a packet of {self.size} bytes")
            return False
        if total < header:
            self._refuse(f"total length {total} is shorter than the header of {header} bytes")
            return False
        self.end = total
        return True

    def _refuse(self, reason: str) -> None:
        self.malformed = reason
        self.transport_offset = self.payload_offset = self.end

    def _parse_other(self) -> None:
        data = self.data
        if not data:
            self._refuse("empty packet")
            return
        version = data[0] >> 4
        if version == 6 and self.size >= 40:
            self._parse_ipv6()
        elif version in (4, 6):
            self.version = version
            if version == 4 and self.size >= 20:
                self._refuse(f"IPv4 header length of {(data[0] & 15) * 4} bytes, at least 20 are needed")
            else:
                self._refuse(f"short IPv{version} header: {self.size} bytes")
        else:
            self._refuse(f"IP version {version}")

    def _parse_ipv6(self) -> None:
        data = self.data
        length, following, self.ttl = _IPV6(data)
        self.version = 6
        if not self._set_end(40 + length, 40):
            return
        offset = 40
        for _ in range(_MAX_EXTENSIONS):
            if following not in _EXTENSIONS:
                break
            if offset + 8 > self.end:
                self._refuse(f"IPv6 extension header {following} cut short at byte {offset}")
                return
            kind, following = following, data[offset]
            if kind == _FRAGMENT:
                fragment = _FRAGMENT6(data, offset)[1]
                self.is_fragment = bool(fragment & 0xFFF9)
                step = 8
            else:
                fragment = 0
                step = (data[offset + 1] + 2) * 4 if kind == _AUTHENTICATION else (data[offset + 1] + 1) * 8
            offset += step
            if offset > self.end:
                self._refuse(f"IPv6 extension header {kind} reaches past the packet's end")
                return
            if fragment & 0xFFF8:
                self.protocol = following
                self.transport_offset = self.payload_offset = offset
                return
        else:
            self._refuse(f"more than {_MAX_EXTENSIONS} IPv6 extension headers")
            return
        self.protocol = following
        self.transport_offset = self.payload_offset = offset
        if following != _NO_NEXT:
            self._parse_transport(following, offset)

    def _parse_transport(self, protocol: int, offset: int) -> None:
        end = self.end
        if protocol == 6:
            if end - offset < 20:
                self.malformed = f"short TCP header: {end - offset} bytes"
                self.payload_offset = end
                return
            source, target, seq, ack, header, flags, window = _TCP(self.data, offset)
            self.source_port = source
            self.target_port = target
            self.flags = flags
            self.seq = seq
            self.ack = ack
            self.window = window
            header = (header >> 4) * 4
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

    def _address(self, first4: int, first6: int) -> str | None:
        if self.version == 4 and self.size >= 20:
            return socket.inet_ntop(socket.AF_INET, self.data[first4 : first4 + 4])
        if self.version == 6 and self.size >= 40:
            return socket.inet_ntop(socket.AF_INET6, self.data[first6 : first6 + 16])
        return None

    @property
    def source_address(self) -> str | None:
        """The packet's source address. On arrival, it is the sender's real one."""
        return self._address(12, 8)

    @property
    def target_address(self) -> str | None:
        """The packet's target address. On arrival, it is the one that the sender knows (it may be presented)."""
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
        source, target = self.source_port, self.target_port
        if source is None or target is None:
            return None
        if self.link is not None:
            here, there = (self.link.source, source), (self.link.target, target)
        else:
            here, there = (self.source_address or "", source), (self.target_address or "", target)
        return (here, there) if here <= there else (there, here)

    def scapy(self) -> Any:
        """Return the packet as a scapy ``IP``, ``IPv6`` or ``Raw`` object. This takes about a millisecond."""
        from scapy.layers.inet import IP  # importing scapy takes half a second, so it is done only if needed
        from scapy.layers.inet6 import IPv6
        from scapy.packet import Raw

        return {4: IP, 6: IPv6}.get(self.version or 0, Raw)(self.data)

    def __repr__(self) -> str:
        ends = f"{self.source_address}:{self.source_port} > {self.target_address}:{self.target_port}"
        trouble = f" malformed: {self.malformed}" if self.malformed else ""
        return f"<PacketView {self.link or ''} {ends} protocol {self.protocol} {self.size} B{trouble}>"


_CHECKSUM_AT = {TCP: 16, UDP: 6, ICMP: 2, ICMPV6: 2}  # offset in the transport header


def internet_checksum(data: bytes) -> int:
    """Return the complement of the ones' complement sum of 16-bit words. An odd length is padded with a zero."""
    if len(data) & 1:
        data += b"\0"
    # 2**16 is 1 modulo 0xFFFF, so the data as one large integer has the same remainder as the sum of its words.
    total = int.from_bytes(data, "big")
    rest = total % 0xFFFF
    return 0xFFFF - (rest or (0xFFFF if total else 0))


def _pseudo_header(data: bytes, version: int, protocol: int, length: int) -> bytes:
    """Return the pseudo header by RFC 9293 section 3.1 or RFC 8200 section 8.1. ICMP for IPv4 has none."""
    if version == 6:
        return data[8:40] + length.to_bytes(4, "big") + bytes((0, 0, 0, protocol))
    return b"" if protocol == ICMP else data[12:20] + bytes((0, protocol)) + length.to_bytes(2, "big")


def _whole_transport(view: PacketView) -> bool:
    return not (view.malformed or view.is_fragment) and view.protocol in _CHECKSUM_AT


def transport_sum_is_valid(data: bytes) -> bool | None:
    """Whether the transport checksum is correct. None if there is none to check (fragments, unknown protocols)."""
    view = PacketView(data)
    if not _whole_transport(view):
        return None
    start, protocol = view.transport_offset, view.protocol or 0
    if protocol == UDP and data[start + 6 : start + 8] == b"\0\0":
        return None
    pseudo = _pseudo_header(data, view.version or 4, protocol, view.end - start)
    return internet_checksum(pseudo + data[start : view.end]) == 0


def completed(data: bytes) -> bytes:
    """Return the packet with its transport checksum, if the sender left that to the network card.

    The kernel then stores only the sum of the pseudo header (CHECKSUM_PARTIAL, linux/skbuff.h).
    """
    if len(data) < 20 or data[0] >> 4 != 4 or data[6] & 0x3F or data[7]:  # or a fragment
        return data
    start, protocol = (data[0] & 15) * 4, data[9]
    length = len(data) - start
    if start < 20 or length < {TCP: 20, UDP: 8}.get(protocol, 0xFFFF) or int.from_bytes(data[2:4], "big") != len(data):
        return data
    at = start + _CHECKSUM_AT[protocol]
    begun = 0xFFFF - internet_checksum(_pseudo_header(data, 4, protocol, length))
    if int.from_bytes(data[at : at + 2], "big") != begun:
        return data
    whole = internet_checksum(data[start:])
    return data[:at] + (whole or (0xFFFF if protocol == UDP else 0)).to_bytes(2, "big") + data[at + 2 :]


def repaired(data: bytes) -> bytes:
    """Return the packet with correct IPv4 header and transport checksums.

    A UDP checksum of zero (none) stays. The transport checksum of fragments and malformed packets is not changed.
    """
    view = PacketView(data)
    out = bytearray(data)
    header = (data[0] & 15) * 4 if data else 0
    if view.version == 4 and 20 <= header <= view.end:
        out[10:12] = b"\0\0"
        out[10:12] = internet_checksum(bytes(out[:header])).to_bytes(2, "big")
    if _whole_transport(view):
        start, protocol = view.transport_offset, view.protocol or 0
        at = start + _CHECKSUM_AT[protocol]
        if protocol != UDP or out[at : at + 2] != b"\0\0":
            out[at : at + 2] = b"\0\0"
            pseudo = _pseudo_header(data, view.version or 4, protocol, view.end - start)
            value = internet_checksum(pseudo + bytes(out[start : view.end]))
            if protocol == UDP and value == 0:  # RFC 768: zero would mean "none"
                value = 0xFFFF
            out[at : at + 2] = value.to_bytes(2, "big")
    return bytes(out)


def with_payload(data: bytes, payload: bytes) -> bytes:
    """Return the packet with another payload and correct lengths and checksums. Padding after it is removed.

    Fragments and malformed packets are returned unchanged. Raises ValueError if the packet would exceed 65,535 bytes.
    """
    view = PacketView(data)
    if view.malformed or view.is_fragment or view.version is None:
        return data
    out = bytearray(data[: view.payload_offset]) + payload
    length = len(out) if view.version == 4 else len(out) - 40
    if length > 0xFFFF:
        raise ValueError(f"a payload of {len(payload)} bytes makes an IP packet of more than 65535 bytes")
    at = 2 if view.version == 4 else 4
    out[at : at + 2] = length.to_bytes(2, "big")
    if view.protocol == UDP:
        start = view.transport_offset
        out[start + 4 : start + 6] = (len(out) - start).to_bytes(2, "big")
    return repaired(bytes(out))


def ip_packet(ends: bytes, protocol: int, body: bytes) -> bytes:
    """Return an IP packet with correct checksums. ``ends`` are its source and target address, 8 or 32 bytes."""
    if len(ends) == 8:
        total = (20 + len(body)).to_bytes(2, "big")
        return repaired(b"\x45\0" + total + b"\0\0\x40\0" + bytes((64, protocol, 0, 0)) + ends + body)
    return repaired(b"\x60\0\0\0" + len(body).to_bytes(2, "big") + bytes((protocol, 64)) + ends + body)
