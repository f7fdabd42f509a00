"""Remembers the SYNs of connections, because a splicer that joins later needs their window scale and segment size."""

from __future__ import annotations

from raftmon.monitor.packets.view import PacketView
from raftmon.monitor.splice.segments import parse, ports_of, reverse_ports
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link

_MAX_SYNS = 32_768


class HandshakeTable:
    """The latest SYN of each flow. If there are too many, the oldest is forgotten."""

    def __init__(self) -> None:
        self._syns: dict[tuple[Link | None, bytes], bytes] = {}

    def add(self, syn: PacketView) -> None:
        """Remember a SYN of either end."""
        flow = syn.link, ports_of(syn)
        self._syns.pop(flow, None)
        self._syns[flow] = syn.data
        if len(self._syns) > _MAX_SYNS:
            del self._syns[next(iter(self._syns))]

    def inform(self, splicer: Splicer, view: PacketView, *, forth: bool) -> None:
        """Give a splicer the options of its connection, if they are known. ``view`` travels in direction ``forth``."""
        assert view.link is not None
        ports = ports_of(view)
        own = parse(self._syns.get((view.link, ports), b""))
        other = parse(self._syns.get((view.link.reverse, reverse_ports(ports)), b""))
        if own is not None and other is not None:
            splicer.learn_options(forth, own)
            splicer.learn_options(not forth, other)
