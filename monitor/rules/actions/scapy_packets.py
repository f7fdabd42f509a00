"""Sends the scapy packets that a user's ``packet(view)`` returned instead of the original."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules.actions.changed_packets import check_addresses
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.setup.errors import InputError

_DERIVED_FIELDS = {
    "IP": ("ihl", "len", "chksum"),
    "IPv6": ("plen",),
    "TCP": ("dataofs", "chksum"),
    "UDP": ("len", "chksum"),
    "ICMP": ("chksum",),
}
"""The fields of each layer that scapy computes if they are deleted."""


def is_scapy_packet(result: object) -> bool:
    """Whether a rule's result is a scapy packet. This does not import scapy."""
    return isinstance(result, getattr(sys.modules.get("scapy.packet"), "Packet", ()))


def is_changed(packet: Any, view: PacketView) -> bool:
    """Whether a result of ``view.scapy()`` has been changed."""
    try:
        data = bytes(packet)
    except Exception:  # a field has a value that scapy cannot encode
        return True
    return data != view.data and data != bytes(view.scapy())


def replace_packet(packets: Sequence[Any], decision: Decision) -> bool:
    """Replace the packet of a decision by these scapy packets, and return whether that changed it.

    Lengths and checksums are computed, except those that the user set. Raises InputError if a packet has no IP header,
    other addresses, or a field that scapy cannot encode.
    """
    encoded = [_encode(packet, decision.view) for packet in packets]
    return encoded != [decision.view.data] and decision.set_packets(encoded)


def _encode(packet: Any, view: PacketView) -> bytes:
    try:
        if bytes(packet) == view.data:
            return view.data
        data = bytes(_reset_derived_fields(packet.copy(), view))
    except Exception as error:  # its traceback has no line of the user's
        raise InputError(f"scapy cannot encode the returned packet, so check what the rule assigns: {error}") from None

    if type(packet).__name__ not in ("IP", "IPv6"):
        raise InputError(f"the rule returned a {type(packet).__name__} layer; return the whole packet of view.scapy()")
    check_addresses(data, view)
    return data


def _reset_derived_fields(packet: Any, view: PacketView) -> Any:
    """Delete the lengths and checksums that still have their original values, and return the packet."""
    original = view.scapy()
    for layer, names in _DERIVED_FIELDS.items():
        covers_other_fragments = view.is_fragment and not layer.startswith("IP")
        if covers_other_fragments or layer not in packet or layer not in original:
            continue
        for name in names:
            if getattr(packet[layer], name) == getattr(original[layer], name):
                delattr(packet[layer], name)
    return packet
