"""Controls etcd for the debugger and frozen tests: as for a search, but with its own timers."""

from __future__ import annotations

from typing import cast

from raftmon.adapters.etcd.adapter import EtcdAdapter
from raftmon.adapters.etcd.network import EtcdNetwork
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.stepped_network import SteppedNetwork


class SteppedEtcd(SteppedNetwork, EtcdNetwork):
    """See ``ControlledNetwork``. The monitor delivers messages, because a stopped node answers later."""

    stands = True
    needs_no_time = True
    outlives_sender = True
    # These nodes are slower: they use a disk, and their own timers.
    wins_s = 0.3
    election_s = 3.0
    converge_s = 240.0
    answer_s = ask_again_s = 60.0

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.tick_s = cast(EtcdAdapter, cluster.adapter).server_settings.heartbeat_ms / 1000

    def converge(self) -> None:
        """See ``EtcdNetwork``. Also wait for the nodes that the heal of a fault has just restarted."""
        for node in self.nodes:
            if self._cluster.processes(node) and not self._are_listening([node], self.election_s):
                self._rejoining.setdefault(node, None)
        super().converge()
