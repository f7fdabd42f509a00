"""Checks whether the nodes of a run ever communicated. Three clusters of one node are not a cluster of three.

Each of them serves its clients correctly, but together their responses are wrong, without a fault of the system.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path

from raftmon.driver.quantities import enumerated
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.numeric_order import sort_numerically

APART_ADVICE = (
    "make sure that each node knows the others' names and addresses (raftmon run --shell, then the nodes' logs); if "
    "they need not talk, give the adapter peers_talk = False"
)

_IP_PROTOCOL = slice(9, 10)
_ICMP = b"\x01"  # the protocol in an IPv4 header; a response such as "port unreachable" is not data
_MAX_PACKETS = 3_000_000
"""The number of packets to read. Nodes that communicate do so within the first few packets."""


def apart(nodes: Sequence[str], packets: Mapping[str, int], capture: Path) -> list[list[str]]:
    """Return the groups of nodes between which no data passed. There is a single group if the nodes are one cluster.

    ``packets`` is the number of packets by link (``links`` of monitor.json). Connection attempts are not data, unless a
    rule stopped them. Without a capture, every packet counts.
    """
    groups = connected_groups(nodes, (link for link, count in packets.items() if count))
    if len(groups) > 1 or not capture.exists():
        return groups
    return connected_groups(nodes, _links_with_data(capture))


def apart_sentence(groups: Sequence[Sequence[str]]) -> str:
    """Describe which nodes do not communicate."""
    largest = max(groups, key=len)
    # The nodes outside the largest group are named, or all nodes if each is alone.
    outside = groups if len(largest) == 1 else [group for group in groups if group is not largest]
    names = enumerated([node for group in outside for node in group])
    if len(largest) == 1:
        return f"{names} exchanged no data: each is a cluster of its own, or out of service"
    return f"{names} exchanged no data with {enumerated(largest)}: they do not form one cluster"


def connected_groups(nodes: Sequence[str], links: Iterable[str]) -> list[list[str]]:
    """Return the groups of nodes that these links (``n1->n2``) connect. Stops reading once all are connected."""
    groups = [{node} for node in nodes]
    for link in links:
        ends = set(link.split("->"))
        touched = [group for group in groups if group & ends]
        if len(touched) == 2 and ends.issubset(nodes):
            first, second = touched
            first.update(second)
            groups.remove(second)
        if len(groups) == 1:
            break
    return [sort_numerically(group) for group in groups]


def _links_with_data(capture: Path) -> Iterator[str]:
    """Yield the link of each packet that carries data, or that a rule stopped."""
    from raftmon.monitor.packets.capture_reader import read_capture
    from raftmon.monitor.packets.tcp_table import read_segment
    from raftmon.monitor.raft.treatment import parse_treatment

    with contextlib.suppress(RaftmonError):  # a truncated capture is used as far as it goes
        for packet in islice(read_capture(capture), _MAX_PACKETS):
            if not packet.data:  # it only carries the monitor's comment
                continue
            segment = read_segment(packet.data)
            has_data = bool(segment.payload) if segment is not None else packet.data[_IP_PROTOCOL] != _ICMP
            if has_data or parse_treatment(packet.comment).steps:
                yield packet.interface
