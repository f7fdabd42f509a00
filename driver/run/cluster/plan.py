"""The plan from which ``Cluster.create`` makes the cluster of a run, a test, a scenario, a search or a contract."""

from __future__ import annotations

from typing import NamedTuple, Self

from raftmon.adapters.base import Adapter
from raftmon.adapters.hooks import hooks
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
