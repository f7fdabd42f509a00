"""Computes Internet checksums (RFC 1071), and updates them when the addresses of a packet change (RFC 1624).

This file is also compiled where that can be done, with the types in ``_checksums.pxd``.
"""

from __future__ import annotations

import functools
import socket
import struct
from collections.abc import Callable

from raftmon.monitor.packets.headers import (
    IPV4_ADDRESSES,
    IPV4_CHECKSUM,
    IPV4_HEADER_BYTES,
    IPV4_PAIR_BYTES,
    IPV6_ADDRESSES,
    is_later_ipv4_fragment,
    locate_transport,
)

_TCP = socket.IPPROTO_TCP
_UDP = socket.IPPROTO_UDP
_MIN_HEADER_BYTES = {_TCP: 20, _UDP: 8}
_CHECKSUM_OFFSET = {_TCP: 16, _UDP: 6}
_NO_CHANGE = 0xFFFF  # a zero of ones' complement
# Of IPv4: version and header length, total length, fragment, protocol, and both addresses as one number.
_IPV4_FOR_SUM = struct.Struct("!BxHxxHxBxxQ").unpack_from
_HEADER_CHECKSUM_AT = IPV4_CHECKSUM.start
_ADDRESSES_AT = IPV4_ADDRESSES.start


def internet_checksum(data: bytes) -> int:
    """Return the complement of the ones' complement sum of 16-bit words. An odd length is padded with a zero."""
    if len(data) & 1:
        data += b"\0"
    # 2**16 is 1 modulo 0xFFFF, so the data as one large integer has the same remainder as the sum of its words.
    total = int.from_bytes(data, "big")
    word_sum = total % 0xFFFF
    if word_sum == 0 and total != 0:
        word_sum = 0xFFFF  # a ones' complement sum is zero only if all words are
    return 0xFFFF - word_sum


def completed(data: bytes, compute_checksum: Callable[[bytes], int] = internet_checksum) -> bytes:
    """Return the packet with its transport checksum, if the sender left that to the network card.

    The kernel then stores only the sum of the pseudo header (CHECKSUM_PARTIAL, linux/skbuff.h).
    """
    # Only complete TCP and UDP packets in IPv4 are considered.
    if len(data) < IPV4_HEADER_BYTES:
        return data
    first_byte, total_length, fragment, protocol, addresses = _IPV4_FOR_SUM(data)
    if first_byte >> 4 != 4 or fragment & 0x3FFF or total_length != len(data):  # 0x3FFF: more fragments, and offset
        return data
    start = (first_byte & 15) * 4
    length = total_length - start
    if start < IPV4_HEADER_BYTES or protocol not in _MIN_HEADER_BYTES or length < _MIN_HEADER_BYTES[protocol]:
        return data

    offset = start + _CHECKSUM_OFFSET[protocol]
    partial_sum = (addresses + protocol + length) % 0xFFFF or 0xFFFF  # as in ``internet_checksum``
    if data[offset] << 8 | data[offset + 1] != partial_sum:
        return data

    # The field already holds the pseudo header's sum, so the segment's own bytes are enough.
    checksum = compute_checksum(data[start:])
    if protocol == _UDP and checksum == 0:  # RFC 768: zero would mean "none"
        checksum = 0xFFFF
    return data[:offset] + checksum.to_bytes(2, "big") + data[offset + 2 :]


def _word_sum(data: bytes) -> int:
    return int.from_bytes(data, "big") % 0xFFFF  # 2**16 = 1 modulo 2**16 - 1: the ones' complement sum


@functools.lru_cache(maxsize=4096)
def _find_change(old: bytes, new: bytes) -> int:
    """Return ~m + m' of RFC 1624: what replacing ``old`` with ``new`` adds to a ones' complement sum."""
    return 0xFFFF - _word_sum(old) + _word_sum(new)


def is_neutral(old: bytes, new: bytes) -> bool:
    """Whether replacing ``old`` with ``new`` (both of even length) leaves an Internet checksum valid."""
    return _find_change(old, new) == _NO_CHANGE


def _update_checksum(packet: bytearray, offset: int, change: int) -> None:
    """Update the checksum at ``offset`` by RFC 1624, equation 3: HC' = ~(~HC + ~m + m')."""
    total = 0xFFFF - (packet[offset] << 8 | packet[offset + 1]) + change
    checksum = -total % 0xFFFF  # the complement of ``total`` with its carries added back
    packet[offset] = checksum >> 8
    packet[offset + 1] = checksum & 0xFF


def readdress(data: bytes, addresses: bytes) -> bytes:
    """Return the IP packet with other ``addresses`` (source and destination, 8 or 32 bytes), and updated checksums.

    A valid checksum stays valid, a wrong one stays wrong by the same amount. Only the first fragment of a datagram has
    a transport checksum. A header that is too short for one is left unchanged. With IPv6, the transport checksum is
    updated only if the transport header follows directly.
    """
    is_ipv4 = len(addresses) == IPV4_PAIR_BYTES
    start = _ADDRESSES_AT if is_ipv4 else IPV6_ADDRESSES.start
    end = start + len(addresses)
    old = data[start:end]
    if old == addresses or len(old) < len(addresses):  # a rule may have cut the header
        return data
    change = _find_change(old, addresses)
    if change == _NO_CHANGE:
        return data[:start] + addresses + data[end:]

    packet = bytearray(data)
    packet[start:end] = addresses
    if is_ipv4:
        _update_checksum(packet, _HEADER_CHECKSUM_AT, change)
    if not (is_ipv4 and is_later_ipv4_fragment(data)):
        _update_transport_checksum(packet, change)
    return bytes(packet)


def _update_transport_checksum(packet: bytearray, change: int) -> None:
    """Update the TCP or UDP checksum in place, after the word sum of the packet's addresses has changed."""
    header_length, protocol = locate_transport(packet)
    if protocol not in _CHECKSUM_OFFSET:
        return

    start = header_length + _CHECKSUM_OFFSET[protocol]
    end = start + 2
    is_absent = protocol == _UDP and packet[start:end] == b"\0\0"  # RFC 768: a UDP sender may leave it out
    if len(packet) < end or is_absent:
        return

    _update_checksum(packet, start, change)
    if protocol == _UDP and packet[start:end] == b"\0\0":
        packet[start:end] = b"\xff\xff"  # the other form of zero, which does not mean "absent"
