"""The names of NetfilterQueue and scapy that users try on a view, and what replaces each."""

from __future__ import annotations

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.rules.message_view import MessageView

NETFILTER_QUEUE = {
    "get_payload": "{view}.data",
    "get_payload_len": "{view}.size",
    "get_timestamp": "time.time(), or {view}.now_ns / 1e9 for intervals",
    "set_payload": "return rewrite(data), with the same data",
    "accept": "return accept()",
    "drop": "return drop()",
    "retain": "return delay(ms), or return work(task, hold=True)",
}

# ``src`` and ``dst`` are not aliases, because a node's name compared with an address would silently never match.
_SCAPY = {
    "src": "{view}.source for the sender's name, or {view}.source_address for a packet's address",
    "dst": "{view}.target for the receiver's name, or {view}.target_address for a packet's address",
    "sport": "{view}.source_port",
    "dport": "{view}.target_port",
    "load": "{view}.payload",
    **{method: f"{{view}}.scapy().{method}" for method in ("haslayer", "getlayer", "show", "summary")},
}


def add_replacement(error: BaseException) -> None:
    """Add to the text of an error what to write instead, if it is about one of these names on a view."""
    if not isinstance(error, AttributeError) or not isinstance(error.obj, PacketView | MessageView):
        return
    if replacement := (NETFILTER_QUEUE | _SCAPY).get(error.name or ""):
        error.args = (f"a view has no {error.name}: write {replacement.format(view='view')}",)
