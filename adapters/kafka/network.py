"""Search on Kafka."""

from __future__ import annotations

import contextlib
import time

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.search.messages.spliced_network import EVEN_S, MARK, InOrderNetwork
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.setup.errors import RaftmonError


class KafkaNetwork(InOrderNetwork):
    """Kafka, whose answers are understood with their requests, too. Taken are those of the registers' log alone."""

    ask_again_s = 5.0  # each client begins by reading that log

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        groups: set[str] = set()

        def note(one: TakenMessage) -> None:
            if one.kind == "MsgApp" and one.entries and one.group:  # the cluster's metadata have no name
                groups.add(one.group)

        deadline = time.monotonic() + EVEN_S
        while not groups:  # partitions have no leader until the brokers are known again
            if time.monotonic() > deadline:
                raise RaftmonError(f"no log of Kafka's took a write within {EVEN_S:g} s")
            with contextlib.closing(self._asked(self.nodes[0], self.nodes[0], "write", MARK, 0)) as first:
                self._pump(first.poll, self.ask_again_s, note)
        self._taken.close()
        self._taken = TakenMessages(cluster.folder.control_socket, "search", groups.pop(), in_order=True)
