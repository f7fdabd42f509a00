"""The plan from which ``Cluster.create`` makes the cluster of a run, a test, a scenario, a search or a contract."""

from __future__ import annotations

import time
from typing import Any, NamedTuple, Self

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
from raftmon.adapters.raft_traits import traits_of
from raftmon.adapters.registry import system
from raftmon.driver.run.cluster.options import ClusterOptions
from raftmon.setup.topology import Topology


class ClusterPlan(NamedTuple):
    """All that defines a cluster, except its folder."""

    topology: Topology
    adapter: Adapter
    options: ClusterOptions

    @classmethod
    def star(
        cls,
        options: ClusterOptions,
        nodes: int,
        client_hosts: int = 1,
        spares: int = 0,
        *,
        transparent: bool = False,
        adapter: Adapter | None = None,
    ) -> Self:
        """Plan a cluster with equal links. The default adapter is that of ``options.system``. Raises InputError."""
        if adapter is None:
            adapter = system(options.system, options.system_options)

        # Only the monitor translates presented addresses, and some systems cannot use them.
        uses_real_addresses = transparent or not options.monitored or hooks(adapter).transparent
        topology = Topology.star(nodes, client_hosts, transparent=uses_real_addresses)
        return cls(topology.with_spares(spares), adapter, options)

    def describe(self) -> dict[str, Any]:
        """Return the nodes, declarations and clocks for config.json. A verdict is made from the folder alone."""
        return {
            "nodes": {node.name: [node.address, node.presented] for node in self.topology.nodes},
            **record_declarations(self.adapter),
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
