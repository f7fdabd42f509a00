"""Reads the members of a cluster from its nodes."""

from __future__ import annotations

from typing import Any

from raftmon.adapters.capabilities import Learners
from raftmon.setup.topology import Host, node_at

ASK_S = 5.0
VOTER = "voter"
LEARNER = "learner"
REMOVED = "removed"


def read_roles(system: Any, through: Host, timeout_s: float = ASK_S) -> dict[str, str]:
    """Return ``voter`` or ``learner`` for each member, by node, as one node knows them."""
    # Nodes are compared, because a new member may be listed by address at first, and by name a moment later.
    nodes = list(map(node_of_member, system.members(through, timeout_s)))
    learners = set(map(node_of_member, system.learners(through, timeout_s))) if isinstance(system, Learners) else set()
    return {node: LEARNER if node in learners else VOTER for node in nodes}


def node_of_member(member: str) -> str:
    """Return the node's name for a member that is listed by its address, as in etcd before the member's first start."""
    address = member.rpartition("//")[2].rpartition(":")[0] if "//" in member else ""
    return node_at(address) if address else member
