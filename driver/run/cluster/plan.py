"""What config.json has about every cluster."""

from __future__ import annotations

import time
from typing import Any

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.setup.topology import Topology


def describe_cluster(topology: Topology, adapter: Adapter) -> dict[str, Any]:
    """Return the nodes, declarations and clocks for config.json. A verdict is made from the folder alone."""
    return {
        "nodes": {node.name: [node.address, node.presented] for node in topology.nodes},
        **record_declarations(adapter),
        "monotonic_ns": time.monotonic_ns(),
        "wall_ns": time.time_ns(),
    }


def record_declarations(adapter: Adapter) -> dict[str, Any]:
    """Return what the adapter declares about its system, for config.json."""
    declared, traits = hooks(adapter), traits_of(adapter)
    return {
        "promises": dict(declared.promises),
        "survives": list(declared.survives),
        "needs_majority": declared.needs_majority,
        "peers_talk": declared.peers_talk,
        "election_timeout_s": traits.election_timeout_s[1],
        "reads": traits.reads,
    }
