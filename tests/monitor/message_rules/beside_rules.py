"""A rules file for ``test_beside_packet_rules.py``. It acts on the large messages of the port in each row."""

import time

from scapy.layers.inet import TCP
from scapy.packet import Raw

from raftmon.rules import Copy, Task, Verdict, rewrite, work

match = 'n1->n2 port 3000..3099 payload has "bbbbbb"'

_nap = Task("nap", lambda: time.sleep(0.3))
_dropped = []


def _changed(payload):
    return payload.replace(b"bbbbbb", b"c`cc`c")


def _drop_first(view):
    if not _dropped:
        _dropped.append(view.seq)
        return Verdict(())
    return None


def _slice(view):
    first, second = view.scapy(), view.scapy()
    first[TCP].payload = Raw(view.payload[:5])
    second[TCP].payload = Raw(view.payload[5:])
    second[TCP].seq = (view.seq + 5) % 2**32
    return [first, second]


BY_PORT = {
    3000: lambda _view: rewrite(_changed),
    3001: lambda view: rewrite(_changed(view.payload)),
    3002: lambda _view: Verdict((Copy(),), comment="fire-and-forget"),
    3003: lambda view: Verdict((Copy(view.now_ns + 300_000_000),)),
    3004: _drop_first,
    3005: lambda _view: work(_nap, hold=True),
    3006: _slice,
}


def packet(view):
    return BY_PORT[view.source_port](view)
