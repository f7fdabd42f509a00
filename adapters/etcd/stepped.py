"""Controls etcd for the debugger: as for a search, but with etcd's own timers, and delivery to stopped nodes."""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.adapters.etcd.network import EtcdNetwork
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.search.debugger.target import SteppedNetwork
from raftmon.monitor.control.client import TakenMessage


class SteppedEtcd(SteppedNetwork, EtcdNetwork):
    """See ``ControlledNetwork``. The monitor delivers messages, because a stopped node answers later."""

    stands = True
    # These nodes are slower: they use a disk, and their own timers.
    wins_s = 0.3
    election_s = 3.0
    converge_s = 240.0
    answer_s = ask_again_s = 60.0

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._delivered_ids: set[int] = set()

    def converge(self) -> None:
        """See ``EtcdNetwork``. Also wait for the nodes that the heal of a fault has just restarted."""
        for node in self.nodes:
            if self._cluster.processes(node) and not self._are_listening([node], self.election_s):
                self._rejoining.setdefault(node, None)
        super().converge()

    def give(self, message: TakenMessage) -> None:
        """See ``ControlledNetwork``. A message that is delivered again is posted directly, to a running node."""
        if message.message == self._early:  # ``give_early`` has delivered the message with this id
            self._early = 0
            return
        if message.message in self._delivered_ids:
            super().give(message)
            return
        self._delivered_ids.add(message.message)
        self._monitor.give(message.message)

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        message_ids = [taken.message for taken in messages if taken.message not in self._delivered_ids]
        self._delivered_ids.update(message_ids)
        if message_ids:
            self._monitor.give(*message_ids)
