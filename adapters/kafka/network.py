"""Search on Kafka."""

from __future__ import annotations

import contextlib
import time

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.spliced_network import CONVERGE_S, MARK, InOrderNetwork
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.setup.errors import RaftmonError


class KafkaNetwork(InOrderNetwork):
    """Controls the messages that replicate the registers' log. They stay in order, as responses need their requests."""

    ask_again_s = 5.0  # each client begins by reading that log

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        groups: set[str] = set()

        def note(message: TakenMessage) -> None:
            if message.kind == "MsgApp" and message.entries and message.group:  # the cluster's metadata have no name
                groups.add(message.group)

        # Write a register, to learn from the resulting append which group replicates the registers.
        deadline = time.monotonic() + CONVERGE_S
        while not groups:  # partitions have no leader until the brokers are known again
            if time.monotonic() > deadline:
                raise RaftmonError(f"no log of Kafka's took a write within {CONVERGE_S:g} s")
            with contextlib.closing(self._begin_operation(self.nodes[0], self.nodes[0], "write", MARK, 0)) as write:
                self._deliver_until(write.poll, self.ask_again_s, note)

        # From here on, take only the messages of that group from the network.
        self._taken.close()
        self._taken = TakenMessages(cluster.folder.control_socket, "search", groups.pop(), in_order=True)
