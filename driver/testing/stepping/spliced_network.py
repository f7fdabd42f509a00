"""Systems whose messages are removed from their TCP connections, and inserted again when they are delivered.

Elections and heartbeats depend on the nodes' own timers. So a schedule must end before a follower without messages
starts an election, and a crash takes as long as an election. The leader cannot be chosen. In a schedule, n1 is
therefore the node that was the leader at the start, and n2 and n3 are the others in their order.
"""

from __future__ import annotations

import contextlib
import time
from dataclasses import replace

from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.adapter_clients import AdapterClients
from raftmon.driver.testing.stepping.controlled_network import ControlledNetwork, PendingOperation, Start
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.numeric_order import sort_numerically

MARK = "raftmon-even"
CONVERGE_S = 90.0
_LOOK_S = 0.001


class SplicedNetwork(ControlledNetwork):
    """See ``ControlledNetwork``. Operations use the adapter's clients."""

    beats = True
    lasts_s = 3.0
    naps_s = 0.012  # PySyncObj's loop takes 10 ms
    groups = ""
    """Prefix of the Raft groups whose messages are held."""
    _clients: AdapterClients

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self._taken = TakenMessages(cluster.folder.control_socket, "search", self.groups, in_order=True)
        self._clients = AdapterClients(cluster)
        self._marker_count = 0
        self._last_log_summary = ""
        self._real_names = {name: name for name in self.nodes}  # a node's name in the schedule -> its real name

    def close(self) -> None:
        """Drop the messages in flight, and let all others pass again."""
        with contextlib.suppress(RaftmonError):
            self._monitor.lose()
        super().close()

    def new(self) -> list[TakenMessage]:
        names = {node: name for name, node in self._real_names.items()}
        return [replace(message, source=names[message.source], target=names[message.target]) for message in self._new()]

    def give(self, message: TakenMessage) -> None:
        self._monitor.give(message.message, keep=True)
        self._waiting.pop(message.message, None)

    def kill(self, node: str) -> None:
        """Crash a node, given by its name in the schedule. Its messages in flight are lost."""
        dead = self._real_names[node]
        self._crash(dead)
        self._new()  # collects its last messages
        lost_numbers = [number for number, message in self._waiting.items() if message.source == dead]
        for number in lost_numbers:
            del self._waiting[number]

    def revive(self, node: str) -> None:
        super().revive(self._real_names[node])

    def ask(self, f: str, node: str, key: str, value: int | None) -> PendingOperation:
        return self._begin_operation(self._real_names[node], node, f, key, value)

    def _begin_operation(self, node: str, name: str, f: str, key: str, value: int | None) -> PendingOperation:
        """Begin an operation through ``node``, which has the name ``name`` in the schedule."""
        return self._clients.ask(f, node, key, value, name=name)

    def converge(self) -> None:
        """Bring the cluster to a leader and equal logs, by delivering all messages and replicating one more write.

        Messages are not dropped, because TCP needs seconds to repair a gap. The surviving nodes elect a leader before a
        crashed node returns, because that node might otherwise become the leader again.
        """
        if self._down:
            self._replicate_marker([node for node in self.nodes if node not in self._down])
            self._restart_down_nodes()
        start = self._replicate_marker(list(self.nodes))

        # The leader becomes n1 of the next schedule.
        leader_first = sorted(self.nodes, key=lambda node: node != start.leader)
        self._real_names = dict(zip(self.nodes, leader_first, strict=True))
        self.start = replace(start, leader=self.nodes[0])

    def _replicate_marker(self, nodes: list[str]) -> Start:
        """Deliver all messages until a write is acknowledged and all of these nodes have it in their logs."""
        deadline = time.monotonic() + CONVERGE_S
        while time.monotonic() < deadline:
            with contextlib.suppress(RaftmonError):
                if (start := self._try_marker(nodes)) is not None:
                    return start
            time.sleep(_LOOK_S)
        raise RaftmonError(
            f"no leader of {', '.join(nodes)} had the same log as all within {CONVERGE_S:g} s: {self._last_log_summary}"
        )

    def _try_marker(self, nodes: list[str]) -> Start | None:
        """Write a marker through the next node in turn, and deliver messages until all ``nodes`` have equal logs.

        Return the leader with its term and last index, or None if the write fails or the logs stay unequal.
        """
        logs = _LogLengths()
        self._marker_count += 1
        node = nodes[self._marker_count % len(nodes)]
        mark = self._begin_operation(node, node, "write", MARK, self._marker_count)

        try:
            has_response = self._deliver_until(mark.poll, self.ask_again_s, logs.note)
        finally:
            mark.close()

        is_acknowledged = has_response and mark.outcome is Outcome.OK
        if is_acknowledged and self._deliver_until(lambda: logs.same(nodes), self.ask_again_s, logs.note):
            return Start(logs.leader, logs.term, logs.last)
        self._last_log_summary = str(logs)
        return None


class InOrderNetwork(SplicedNetwork):
    """The network of hashicorp/raft. All nodes restart, because connections must be followed from the start."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        for node in self.nodes:
            self.kill(node)
        self._restart_down_nodes()


class _LogLengths:
    """The length of each node's log, according to the newest leader's appends and their responses."""

    def __init__(self) -> None:
        self.leader = ""
        self.term = 0
        self.last = 0
        self._follower_indexes: dict[str, int] = {}

    def note(self, message: TakenMessage) -> None:
        """Learn the leader's last index from its appends and heartbeats, and a follower's from its responses."""
        if message.kind in ("MsgApp", "MsgHeartbeat") and message.term >= self.term:
            if message.term > self.term or message.source != self.leader:
                self.leader = message.source
                self.term = message.term
                self._follower_indexes = {}
            self.last = max(self.last, message.index + message.entries)
        elif message.kind == "MsgAppResp" and message.target == self.leader:
            self._follower_indexes[message.source] = message.index

    def __str__(self) -> str:
        followers = ", ".join(f"{node} has {index}" for node, index in sort_numerically(self._follower_indexes.items()))
        return f"{self.leader or 'nobody'} led with {self.last} entries, {followers or 'and no node answered'}"

    def same(self, nodes: list[str]) -> bool:
        """Whether all of these nodes have the leader's last entry."""
        return self.last > 0 and all(
            self._follower_indexes.get(node, 0) >= self.last for node in nodes if node != self.leader
        )
