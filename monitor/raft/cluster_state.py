"""The state of a cluster as ``Tracker`` records it: its groups, their nodes and elections, and the changes."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(slots=True)
class NewestLeader:
    """``node`` is the leader in ``term``, or None and 0 if no leader was observed. The first one in a term counts."""

    node: str | None = None
    term: int = 0

    def heard(self, node: str, term: int) -> bool:
        """Add a leader's message (``LEADER_KINDS``). Return whether this is the first leader of a newer term."""
        if term < self.term or (term == self.term and self.node is not None):
            return False
        self.node = node
        self.term = term
        return True

    def rename(self, old: str, new: str) -> None:
        """Replace the name of a node."""
        if self.node == old:
            self.node = new


@dataclass(slots=True)
class NodeState:
    """The state of one node in one group, according to the messages.

    ``commit`` is the commit index that leaders sent to the node, ``match`` the last index that it is known to have.
    """

    name: str
    term: int = 0
    role: str = "unknown"
    commit: int = 0
    match: int = 0


@dataclass(slots=True)
class Election:
    """One candidacy. ``end_ns`` is the time of the first message of the term's leader, None if there is none.

    ``cause`` is ``transfer``, ``start`` (no leader was known), ``silence`` (no message from the leader for
    ``silent_ms``) or ``unknown``. ``votes`` are the nodes that granted a vote. The candidate's own vote is not sent.
    """

    group: str
    term: int
    candidate: str
    start_ns: int
    cause: str
    silent_ms: float | None = None
    end_ns: int | None = None
    winner: str | None = None
    votes: set[str] = field(default_factory=set)
    pre_vote_ns: int | None = None


@dataclass(frozen=True, slots=True)
class ClusterChange:
    """A change that a message shows. ``what`` is ``leader``, ``term``, ``role`` or ``election``."""

    time_ns: int
    group: str
    what: str
    node: str
    value: str | int
    packet: int


@dataclass(slots=True)
class GroupState:
    """One Raft group. The name is "" in systems with one group, such as etcd."""

    name: str
    newest: NewestLeader = field(default_factory=NewestLeader)
    nodes: dict[str, NodeState] = field(default_factory=dict)

    @property
    def leader(self) -> str | None:
        """Return the leader of the newest term that has one, or None."""
        return self.newest.node

    @property
    def leader_term(self) -> int:
        """Return the newest term that has a leader, or 0."""
        return self.newest.term
