"""Compares the packets that a rule has made with the one that it got."""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.monitor.packets.view import PacketView, with_lengths, with_payload
from raftmon.monitor.splice.segments import distance, ports_of
from raftmon.setup.errors import InputError


def check_addresses(data: bytes, original: PacketView) -> None:
    """Raise InputError if a packet has other addresses than the original."""
    changed = PacketView(data)
    if (changed.source_address, changed.target_address) != (original.source_address, original.target_address):
        raise InputError("the rule changed an address, but the monitor delivers a packet on its link; keep src and dst")


def apply_payload(packet: bytes, payload: bytes) -> bytes:
    """Return the packet with the payload that a rule gave to ``rewrite``, and with correct lengths and checksums.

    NetfilterQueue's "payload" is the whole packet. So if the bytes begin with this packet's headers, they replace it.
    Raises InputError if they change an address, and ValueError if they are too long.
    """
    view = PacketView(packet)
    if payload in (view.payload, packet):
        return packet
    if not _begins_with_headers(payload, view) or _begins_with_headers(view.payload, view):  # as in a tunnel
        return with_payload(packet, payload)
    check_addresses(payload, view)
    return with_lengths(payload, view)


def _begins_with_headers(data: bytes, packet: PacketView) -> bool:
    """Whether bytes begin with the headers of this packet. A rule may have changed its addresses or its ports."""
    view = PacketView(data)
    if view.source_address is None or view.version != packet.version:
        return False
    if view.source_address == packet.source_address or view.target_address == packet.target_address:
        return True
    return packet.source_port is not None and data.startswith(ports_of(packet), packet.transport_offset)


def changes_payload(packets: Iterable[bytes], original: PacketView) -> bool:
    """Whether the receiver gets other data than was sent. Headers do not count, nor how TCP or IP divide the data."""
    return not all(_has_original_bytes(PacketView(packet), original) for packet in packets)


def _has_original_bytes(part: PacketView, original: PacketView) -> bool:
    if part.is_fragment:
        return part.payload in original.payload
    if part.seq is None or original.seq is None:
        return part.payload == original.payload
    start = distance(part.seq, original.seq)
    return not part.payload or (start >= 0 and original.payload.startswith(part.payload, start))
