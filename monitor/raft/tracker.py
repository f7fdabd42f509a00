"""Tracks the state of a cluster by its messages: leader, term, role, commit and match of each node, and elections.

Pure: it takes messages and returns changes. docs/reference/raft.md explains what the messages show.

This file is also compiled where that can be done, with the types in ``_tracker.pxd``.
"""

from __future__ import annotations

from raftmon.monitor.raft.cluster_state import ClusterChange, Election, GroupState, NodeState
from raftmon.monitor.raft.message import LEADER_KINDS, RaftMessage

SUPERSEDED = "superseded"
"""The role of a former leader or candidate after another node became the leader, until it sends a message."""
PRE_CANDIDATE = "pre-candidate"
"""The role of a node that requests pre-votes (Ongaro 2014, section 9.6)."""
_MAX_ELECTIONS = 10_000
_MAX_GROUPS = 10_000
_MAX_NODES = 4096
_TRANSFER_NS = 1_000_000_000  # an election this soon after a MsgTimeoutNow is caused by it


class Tracker:
    """Tracks all Raft groups. ``feed`` needs the messages in the order of the recording."""

    def __init__(self) -> None:
        self.groups: dict[str, GroupState] = {}
        self.elections: list[Election] = []
        self.last_transfer: dict[str, tuple[str, int]] = {}  # group -> receiver and time of its last MsgTimeoutNow
        self._undecided: dict[tuple[str, int], Election] = {}  # the newest candidacy of each term without a leader
        self._candidacies: dict[tuple[str, int, str], Election] = {}  # every candidacy: its last votes may still come
        self._pre_votes: dict[tuple[str, str], int] = {}  # (group, node) -> when it began to request pre-votes
        self._pre_vote_terms: dict[tuple[str, str], int] = {}  # by (group, node): the term in its latest pre-vote
        self._leader_heard: dict[tuple[str, str], int] = {}  # (group, node) -> when it last heard from a leader

    def feed(self, message: RaftMessage, delivered: bool = True) -> list[ClusterChange]:
        """Add a message, and return what it changed. Only a delivered message ends the silence of a leader."""
        source = message.source
        if source is None:
            return []

        group = self.groups.get(message.group)
        if group is None:
            if len(self.groups) >= _MAX_GROUPS:
                return []
            group = self.groups[message.group] = GroupState(message.group)

        node = group.nodes.get(source)
        if node is None:
            if len(group.nodes) >= _MAX_NODES:
                return []
            node = group.nodes[source] = NodeState(source)

        changes = self._update_term(node, message) if message.term > node.term else []
        self._update_roles(group, node, message, changes, delivered)
        return changes

    def _update_term(self, node: NodeState, message: RaftMessage) -> list[ClusterChange]:
        """Raise the sender's term to the higher one of its message, and return the changes."""
        changes: list[ClusterChange] = []
        kind = message.kind
        term = message.term
        is_future_term = kind == "MsgPreVote" or (kind == "MsgPreVoteResp" and not message.reject)
        is_term_of_request = (message.extra or {}).get("request_term")
        if not is_future_term and not is_term_of_request:
            node.term = term
            changes.append(self._change(message, "term", node.name, term))
            # A node enters a new term as a follower, unless it acts as a candidate or as the leader.
            if node.role != "follower" and kind not in ("MsgVote", *LEADER_KINDS):
                node.role = "follower"
                changes.append(self._change(message, "role", node.name, "follower"))
        return changes

    def _update_roles(
        self, group: GroupState, node: NodeState, message: RaftMessage, changes: list[ClusterChange], delivered: bool
    ) -> None:
        """Update the roles of a message's sender ``node`` and of its receiver, and append to ``changes``."""
        kind = message.kind
        term = message.term
        target = group.nodes.get(message.target or "")
        if target and term > target.term and target.role == "leader" and delivered and self._deposes(message):
            target.role = "follower"
            target.term = term
            changes.append(self._change(message, "role", target.name, "follower"))

        if kind in LEADER_KINDS:
            # If this leader becomes a candidate later, the silence counts from its own last message.
            self._leader_heard[group.name, node.name] = message.time_ns
            if delivered and message.target is not None:
                self._leader_heard[group.name, message.target] = message.time_ns
            self._handle_leader_message(group, node, message, changes)
        elif kind in ("MsgVote", "MsgPreVote"):
            self._handle_vote_request(group, node, message, changes)
        elif kind == "MsgVoteResp" and not message.reject:
            election = self._candidacies.get((message.group, term, message.target or ""))
            if election is not None:
                election.votes.add(node.name)
        elif kind == "MsgAppResp" and not message.reject:
            if message.index > node.match:
                node.match = message.index
            self._set_role(node, "follower", message, changes)
        elif kind == "MsgHeartbeatResp":
            self._set_role(node, "follower", message, changes)

    @staticmethod
    def _deposes(message: RaftMessage) -> bool:
        """Whether a leader of an earlier term steps down on this message. It may ignore vote requests (4.2.3)."""
        own_term = not (message.extra or {}).get("request_term")
        kinds = ("MsgAppResp", "MsgHeartbeatResp", *LEADER_KINDS)
        return own_term and message.kind in kinds

    def replaced(self, name: str) -> None:
        """Reset the state of a node, because an empty node has replaced it."""
        for group in self.groups.values():
            if name in group.nodes:
                group.nodes[name] = NodeState(name)

    def rename(self, old: str, new: str) -> None:
        """Replace the id of a node by its name, which is known only after some messages."""
        for group in self.groups.values():
            state = group.nodes.pop(old, None)
            if state is not None:
                merged = group.nodes.setdefault(new, state)
                merged.name = new
                merged.match = max(merged.match, state.match)
                merged.commit = max(merged.commit, state.commit)
                merged.term = max(merged.term, state.term)
            group.newest.rename(old, new)

        self._candidacies = {
            (group, term, new if name == old else name): election
            for (group, term, name), election in self._candidacies.items()
        }
        for election in self.elections:
            election.candidate = new if election.candidate == old else election.candidate
            election.winner = new if election.winner == old else election.winner
            if old in election.votes:
                election.votes = (election.votes - {old}) | {new}

    @staticmethod
    def _change(message: RaftMessage, what: str, node: str, value: str | int) -> ClusterChange:
        return ClusterChange(message.time_ns, message.group, what, node, value, message.last_packet)

    def _set_role(self, node: NodeState, role: str, message: RaftMessage, changes: list[ClusterChange]) -> None:
        """Give a node the role that its message shows, unless the message is of an earlier term."""
        if node.role == role or message.term < node.term:
            return
        if node.role == "leader" and message.term == node.term and role == "follower":
            return  # a leader stays leader of its term
        node.role = role
        changes.append(self._change(message, "role", node.name, role))

    def _handle_leader_message(
        self, group: GroupState, node: NodeState, message: RaftMessage, changes: list[ClusterChange]
    ) -> None:
        """Update the group from a message that ``node`` sent as a leader: roles, log positions, and transfers."""
        is_new_leader = group.newest.heard(node.name, message.term)
        if is_new_leader:
            self._handle_new_leader(group, node, message, changes)
        if node.role != "leader" and message.term == group.leader_term:
            self._set_role(node, "leader", message, changes)

        target = message.target
        follower = group.nodes.get(target) if target is not None else None
        if message.kind in ("MsgApp", "MsgHeartbeat"):
            if message.kind == "MsgApp":
                last_index = message.entries[-1].index if message.entries else message.index
                if last_index > node.match:
                    node.match = last_index
            if message.commit > node.commit:
                node.commit = message.commit
            if follower is not None and follower.commit < message.commit and follower.commit < follower.match:
                follower.commit = min(message.commit, follower.match)  # it can commit only entries that it has
        elif message.kind == "MsgTimeoutNow" and target is not None:
            self.last_transfer[group.name] = (target, message.time_ns)

    def _handle_new_leader(
        self, group: GroupState, node: NodeState, message: RaftMessage, changes: list[ClusterChange]
    ) -> None:
        """Record that ``node`` has won the election of the message's term, and that its rivals are superseded."""
        term = message.term
        for other in group.nodes.values():
            if other.role in ("leader", "candidate", PRE_CANDIDATE) and other is not node and other.term <= term:
                other.role = SUPERSEDED  # even if the node does not know: it may be down or isolated
                changes.append(self._change(message, "role", other.name, SUPERSEDED))
        changes.append(self._change(message, "leader", node.name, term))

        newest_candidacy = self._undecided.pop((group.name, term), None)
        if newest_candidacy is not None:
            # The result goes to the winner's own candidacy, if that was recorded.
            election = self._candidacies.get((group.name, term, node.name), newest_candidacy)
            election.end_ns = message.time_ns
            election.winner = node.name

    def _handle_vote_request(
        self, group: GroupState, node: NodeState, message: RaftMessage, changes: list[ClusterChange]
    ) -> None:
        """Make the sender of a request for a vote a candidate, and record its election at the first request."""
        if message.kind == "MsgPreVote":
            if node.role == "leader" and message.term <= self._pre_vote_terms.get((group.name, node.name), -1):
                return  # it belongs to the election that the node has won, and TCP delivers it late
            self._pre_vote_terms[group.name, node.name] = message.term
            self._pre_votes.setdefault((group.name, node.name), message.time_ns)
            self._set_role(node, PRE_CANDIDATE, message, changes)  # it stays in its term, and no node votes yet
            return

        if message.term < node.term or (group.name, message.term, node.name) in self._candidacies:
            return  # long on its way, or sent again: the sender is past that term, or its candidacy is known
        has_leader = group.leader_term >= message.term  # the term has its leader already
        if not has_leader and node.role != "candidate" and message.term >= node.term:
            node.role = "candidate"
            changes.append(self._change(message, "role", node.name, "candidate"))

        cause, silent_ms = self._find_cause(group, node.name, message)
        pre_vote_ns = self._pre_votes.pop((group.name, node.name), None)
        election = Election(
            group.name, message.term, node.name, message.time_ns, cause, silent_ms, pre_vote_ns=pre_vote_ns
        )
        self._add_election(election, is_decided=has_leader)
        changes.append(self._change(message, "election", node.name, message.term))

    def _add_election(self, election: Election, *, is_decided: bool) -> None:
        """Store an election. Each table drops its oldest rows when it is full."""
        if len(self.elections) >= _MAX_ELECTIONS:
            del self.elections[: _MAX_ELECTIONS // 2]
        self.elections.append(election)

        self._candidacies[election.group, election.term, election.candidate] = election
        if len(self._candidacies) > _MAX_ELECTIONS:
            del self._candidacies[next(iter(self._candidacies))]

        if not is_decided:
            self._undecided[election.group, election.term] = election
        if len(self._undecided) > _MAX_ELECTIONS:
            del self._undecided[next(iter(self._undecided))]

    def _find_cause(self, group: GroupState, node: str, message: RaftMessage) -> tuple[str, float | None]:
        """Return why a node starts an election (see ``Election``), and for how many ms the leader was silent."""
        successor, transfer_ns = self.last_transfer.get(group.name, (None, 0))
        was_told_to = successor == node and message.time_ns - transfer_ns < _TRANSFER_NS
        if was_told_to or message.context == b"CampaignTransfer":
            return "transfer", None
        if group.leader is None:
            return "start", None

        heard_ns = self._leader_heard.get((group.name, node))
        if heard_ns is None:
            return "unknown", None
        return "silence", (message.time_ns - heard_ns) / 1e6
