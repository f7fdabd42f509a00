"""Sends the scapy packet that a user's ``packet(view)`` returned instead of the original."""

from __future__ import annotations

import sys
from typing import Any

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules.actions.decision import Decision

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


def replace_packet(packet: Any, decision: Decision) -> bool:
    """Replace the packet of a decision, and return whether that changed it.

    Lengths and checksums are computed, except those that the user set. Raises ValueError if the packet has no IP header
    or other addresses.
    """
    view = decision.view
    if bytes(packet) == view.data:
        return False
    if type(packet).__name__ not in ("IP", "IPv6"):
        raise ValueError(f"the rule returned a {type(packet).__name__} layer; return the whole packet of view.scapy()")

    data = bytes(_reset_derived_fields(packet.copy(), view))
    changed = PacketView(data)
    if (changed.source_address, changed.target_address) != (view.source_address, view.target_address):
        raise ValueError("the rule changed an address, but the monitor delivers a packet on its link; keep src and dst")

    decision.data = data
    decision.comments.append(f"rewrite {view.size} B to {len(data)} B")
    return True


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
