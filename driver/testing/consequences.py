"""Derives from a fault's effect what a cluster has to do while the fault lasts."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Sequence

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.driver.run.faults.links import PARTITIONS
from raftmon.setup.topology import Link


def cuts_links(fault: str) -> bool:
    """Whether a fault lets nothing through its links. Others, such as delays, only disturb the messages."""
    return fault in (*PARTITIONS, "cut")


def count_voters(adapter: Adapter, nodes: Sequence[str]) -> int:
    """Return how many of the nodes vote."""
    return min(len(nodes), hooks(adapter).most_voters or len(nodes))


def undisturbed_majority(
    nodes: Sequence[str], down: Collection[str], cut: Collection[Link], voters: int
) -> tuple[str, ...]:
    """Return a majority of running nodes that all hear each other and hear no other node. Empty if there is none.

    Only such a majority has to make progress. A node that is heard but does not hear may depose every leader (Jensen,
    Howard, Mortier: "Examining Raft's behaviour during partial network failures", HAOC 2021). Only the number of
    ``voters`` is known, so each node outside the group may be one of them.
    """
    running = [node for node in nodes if node not in down]
    heard_by = {node: tuple(other for other in running if Link(other, node) not in cut) for node in running}
    for group in heard_by.values():
        if 2 * (len(nodes) - len(group)) < voters and all(heard_by[member] == group for member in group):
            return group
    return ()


def possible_leaders(nodes: Sequence[str], down: Collection[str], cut: Collection[Link]) -> list[str]:
    """Return the running nodes that exchange messages with a majority, themselves included."""
    running = [node for node in nodes if node not in down]
    peers = dict.fromkeys(running, 1)
    for node, other in itertools.permutations(running, 2):
        if Link(node, other) not in cut and Link(other, node) not in cut:
            peers[node] += 1
    return [node for node, count in peers.items() if 2 * count > len(nodes)]
