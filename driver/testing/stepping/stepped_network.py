"""The networks of clusters whose time is under control, as in ``raftmon step`` and in frozen tests."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Collection, Iterable

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.testing.stepping.adapter_clients import AdapterClients
from raftmon.driver.testing.stepping.controlled_network import ControlledNetwork, PendingOperation, Start
from raftmon.monitor.control.client import TakenMessage, TakenMessages
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.plugins.names import by_name

_SPECIAL_NETWORKS = {"etcd": "raftmon.adapters.etcd.stepped:SteppedEtcd"}
_MARK = "raftmon-even"
_CONVERGE_S = 240.0
_CALM_S = 0.3  # without new entries
_TICKS_PER_TIMEOUT = 10
_COPIED = 5000  # messages that have arrived and can come once more


class SteppedNetwork(ControlledNetwork):
    """A ControlledNetwork whose nodes are stopped between the steps. ``tick_s`` is the interval of heartbeats."""

    beats = True
    lasts_s = 1e9
    stands = False
    """Whether a node's election timer can be made to expire."""
    why_not: str | None = None
    """Why single messages cannot be delivered. Then all of them pass by themselves."""
    clients: int | None = None
    """The process id of the clients, which are stopped with the nodes."""
    records_fates = True
    needs_no_time = False
    """Whether the nodes are Go programs that finish all their work while their clocks stand still."""
    outlives_sender = False
    """Whether a message can still be delivered after its sender has crashed."""
    _early = 0

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.tick_s = traits_of(cluster.adapter).election_timeout_s[0] / _TICKS_PER_TIMEOUT
        self._lost: set[int] = set()
        self._delivered: dict[int, None] = {}  # the numbers, the oldest first

    def give(self, message: TakenMessage) -> None:
        if message.message == self._early:  # ``give_early`` has delivered it
            self._early = 0
        else:
            self.give_all([message])

    def give_all(self, messages: Iterable[TakenMessage]) -> None:
        """Deliver messages in this order, in one request. One request each would be too slow on a busy machine."""
        numbers = [message.message for message in messages if self.arrives(message)]
        if numbers:
            self._monitor.give(*numbers, keep=True)
        for number in numbers:
            self._waiting.pop(number, None)
            self._delivered[number] = None

        # The monitor keeps delivered messages so that they can be copied. Release the oldest ones.
        if (excess := len(self._delivered) - _COPIED) > 0:
            self.lose(list(itertools.islice(self._delivered, excess)))

    def lose(self, numbers: Collection[int]) -> None:
        """Discard the messages with these numbers for good."""
        if numbers:
            self._monitor.lose(*numbers)
        self._lost.update(numbers)
        for number in numbers:
            self._waiting.pop(number, None)
            self._delivered.pop(number, None)

    def give_early(self, message: TakenMessage) -> None:
        """Deliver a message to a stopped node, just before it continues and ``give`` is called for the message."""
        self.give(message)
        self._early = message.message

    def arrives(self, message: TakenMessage) -> bool:
        """Whether an in-flight message can still be delivered. False if its connection has broken."""
        return message.message not in self._lost

    def can_pass(self, source: str, target: str, alive: Collection[str]) -> bool:
        """Whether a message on this link can still be delivered while only the nodes ``alive`` run."""
        return target in alive and (source in alive or self.outlives_sender)

    def close(self) -> None:
        """Deliver the messages in flight, and let all others pass again."""
        with contextlib.suppress(RaftmonError):  # the monitor has died
            self.lose(list(self._delivered))
        super().close()


class SteppedSystem(SteppedNetwork):
    """The network of any system. ``group`` is the prefix of the Raft groups whose messages are controlled."""

    answer_s = 60.0
    ask_again_s = 3.0
    needs_all = False
    _clients: AdapterClients

    def __init__(self, cluster: Cluster, group: str = "") -> None:
        super().__init__(cluster)
        try:
            self._taken = TakenMessages(cluster.folder.control_socket, "step", group, records_fates=True)
        except InputError as error:
            # The monitor cannot hold this system's messages. Keep the reason, and let them pass.
            self.why_not = str(error)
            self._taken = TakenMessages(cluster.folder.control_socket, "step", takes=False)

        self._clients = AdapterClients(cluster)
        self.clients = self._clients.pid
        self._marker_count = 0
        self._last_entries_at_s = 0.0  # when entries were last on their way

    def _new(self) -> list[TakenMessage]:
        """Return the newly held messages. Note when entries were last sent, and any leader of a newer term."""
        messages = super()._new()
        for message in messages:
            if message.entries:
                self._last_entries_at_s = time.monotonic()
            if message.kind in LEADER_KINDS and message.term > self.start.term:
                last_index = max(message.index + message.entries, self.start.index)
                self.start = Start(leader=message.source, term=message.term, index=last_index)
        return messages

    def kill(self, node: str) -> None:
        """Crash a node. Messages in flight from and to it are lost with its connections."""
        self._crash(node)
        self.new()  # collects the last messages
        others = set(self.nodes) - {node}
        waiting = self._waiting.values()
        self.lose([each.message for each in waiting if not self.can_pass(each.source, each.target, others)])

    def ask(self, f: str, node: str, key: str, value: int | None) -> PendingOperation:
        return self._clients.ask(f, node, key, value)

    def converge(self) -> None:
        """Restart crashed nodes, and deliver messages until a write is acknowledged and no more entries are sent."""
        self._restart_down_nodes()
        deadline = time.monotonic() + _CONVERGE_S
        while time.monotonic() < deadline:
            self._marker_count += 1
            node = self.nodes[self._marker_count % len(self.nodes)]  # each attempt uses the next node
            mark = self.ask("write", node, _MARK, self._marker_count)
            self._deliver_until(mark.poll, self.ask_again_s)
            self._last_entries_at_s = max(self._last_entries_at_s, time.monotonic())

            if mark.outcome is Outcome.OK and self._deliver_until(self._is_calm, self.ask_again_s):
                # Held messages normally reveal the leader. Correct that if none are held, or if it is outdated.
                leader = self._cluster.find_leader()
                holds_no_messages = self.why_not is not None
                if leader is not None and (holds_no_messages or leader.node != self.start.leader):
                    self.start = Start(leader.node, leader.term, self.start.index)
                return
        raise RaftmonError(
            f"no write was acknowledged within {_CONVERGE_S:g} s, or the nodes never finished replicating it"
        )

    def _is_calm(self) -> bool:
        return time.monotonic() - self._last_entries_at_s > _CALM_S


def is_idle_heartbeat(message: TakenMessage) -> bool:
    """Whether the message is a heartbeat or its response, and no read waits for it."""
    return message.kind in ("MsgHeartbeat", "MsgHeartbeatResp") and not message.context


def take_network(cluster: Cluster, groups: str) -> SteppedNetwork:
    """Take control of the messages of the Raft groups with the prefix ``groups``. Raises InputError."""
    class_name = _SPECIAL_NETWORKS.get(cluster.adapter.name)
    if class_name is None:
        return SteppedSystem(cluster, groups)
    network: SteppedNetwork = by_name(class_name)(cluster)
    return network
