"""Follows each node's role and term through the steps of a frozen cluster."""

from __future__ import annotations

from dataclasses import dataclass

from raftmon.driver.analysis.account.record import Role
from raftmon.driver.testing.fixtures.recorded_messages import Message
from raftmon.driver.testing.frozen.journal import Journal, Outcome
from raftmon.monitor.raft.message import LEADER_KINDS

_RESPONSES = ("MsgAppResp", "MsgHeartbeatResp", "MsgVoteResp")


@dataclass(slots=True)
class NodeState:
    """A node ``has_lease`` if it leads, or has heard a leader since it last timed out. It then grants no vote."""

    role: Role = Role.FOLLOWER
    term: int = 0
    has_lease: bool = False

    def receive(self, message: Message) -> None:
        """Apply a delivered message. Whether a request for a vote counts is shown only by its response."""
        if message.kind in LEADER_KINDS and message.term >= self.term:
            self._become(Role.FOLLOWER, message.term, has_lease=True)
        elif message.kind in _RESPONSES or (message.kind == "MsgPreVoteResp" and message.reject):
            self._adopt(message.term)

    def send(self, message: Message) -> None:
        """Apply a message that the node has sent."""
        if message.kind == "MsgPreVote":
            self._become(Role.PRE_CANDIDATE, self.term)
        elif message.kind == "MsgVote":
            self._become(Role.CANDIDATE, message.term)
        elif message.kind in LEADER_KINDS and message.term >= self.term:
            self._become(Role.LEADER, message.term, has_lease=True)
        elif message.kind in _RESPONSES:
            self._adopt(message.term)

    def _adopt(self, term: int) -> None:
        if term > self.term:
            self._become(Role.FOLLOWER, term)

    def _become(self, role: Role, term: int, *, has_lease: bool = False) -> None:
        self.role, self.term, self.has_lease = role, term, has_lease


class NodeStates:
    """Reads a journal as it grows. At its beginning, each node may have a lease of ``term``."""

    def __init__(self, journal: Journal, nodes: list[str], term: int) -> None:
        self._journal = journal
        self._states = {node: NodeState(term=term, has_lease=True) for node in nodes}
        self._read_steps = 0

    def read(self, node: str) -> NodeState:
        """Return a node's state, as if it were running. The journal must have all messages."""
        for step in self._journal.steps[self._read_steps :]:
            for held, outcome in step.handled:
                if outcome in (Outcome.DELIVERED, Outcome.COPIED):
                    self._get(held.taken.target).receive(self._journal.messages[held.id])
            for message in self._journal.list_released(step):
                self._get(message.target).receive(message)
            for message in sorted(self._journal.list_sent(step), key=lambda message: message.id):
                self._get(message.source).send(message)
                if message.id in step.ruled and message.delivered:
                    self._get(message.target).receive(message)
            for note in step.lives:
                if note.ends_process:
                    self._states[note.node] = NodeState(term=self._get(note.node).term)
        self._read_steps = len(self._journal.steps)
        return self._get(node)

    def _get(self, node: str) -> NodeState:
        return self._states.setdefault(node, NodeState())
