"""The parts of a running monitor that the operations of the control socket use."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.queue.delivery import Delivery
from raftmon.monitor.queue.handler import PacketHandler
from raftmon.monitor.queue.kernel_path import ClientLinks
from raftmon.monitor.queue.loop import QueueLoop
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.recorder.leader_board import LeaderView
from raftmon.monitor.rules.engine import RuleEngine
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.setup.topology import Link


class MonitorParts(Protocol):
    """Implemented by ``raftmon.monitor.process.Monitor``, which describes the attributes."""

    names: list[str]
    loop: QueueLoop
    handler: PacketHandler
    engine: RuleEngine
    messages: MessageRules
    delivery: Delivery
    nodes: NodeSignals
    leaders: LeaderView
    clients: ClientLinks | None
    find: Callable[[int], RaftMessage] | None
    rules_waiting: dict[str, str]
    rules_refused: dict[str, str]

    @property
    def links(self) -> Sequence[Link]:
        """All links between the hosts."""

    @property
    def sees_tls(self) -> bool:
        """Whether the nodes talk TLS."""

    def counters(self) -> dict[str, Any]:
        """Return all counters, as in ``monitor.json``."""
