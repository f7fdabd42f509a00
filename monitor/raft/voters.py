"""Tracks which nodes of a Raft group vote, and decides whether some nodes may be a majority.

Messages do not show a leader's configuration completely: a request to a stopped node is never sent, and etcd applies a
change of members at an unknown time. So in each term a node is certainly a voter, certainly a learner, or uncertain.
Uncertain nodes count in the leader's favour.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from raftmon.monitor.raft.directory import is_loopback, same_host
from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
from raftmon.monitor.raft.variant import Variant
from raftmon.monitor.raft.violations import Fact

# The ``detail`` of an operation ``conf_change``, whose ``key`` is the node.
ADD_VOTER = "add_node"
ADD_LEARNER = "add_learner"
REMOVE = "remove_node"
UPDATE = "update_node"
ALL_MEMBERS = "members: "
"""Begins the ``detail`` of an entry that lists all members, as in ``members: voter 10.0.0.1:8300, learner ...``."""

_MAX_CANDIDACIES = 20_000
_MAX_LEADERS = 32  # fewer than the terms of which Group keeps acknowledgements
_MAX_CHANGES = 1000


@dataclass(slots=True)
class Candidacy:
    """One node's attempt to become the leader of one term.

    ``last_term`` and ``last_index`` are the end of its log. ``first_commit`` is the commit index in its first append.
    ``joined`` maps voters that it added to the last index that it may have committed without them.
    """

    node: str
    last_term: int
    last_index: int
    request: Fact
    asked: set[str] = field(default_factory=set)
    granted: set[str] = field(default_factory=set)
    first_commit: int | None = None
    joined: dict[str, int] = field(default_factory=dict)

    def began_with(self, index: int, entry_term: int) -> bool:
        """Whether its log already had this entry of its own term. All nodes of a new cluster may begin with those."""
        return entry_term == self.last_term == self.request.term == 1 and index <= self.last_index


@dataclass(slots=True)
class MemberChange:
    """An entry that changes the members. ``action`` and ``node`` are empty if its content is not understood."""

    term: int
    index: int
    action: str
    node: str
    fact: Fact


class Electorate(NamedTuple):
    """The certain voters and learners besides a leader, and the number of changes with unknown content since."""

    voters: set[str]
    learners: set[str]
    unknown_changes: int


@dataclass(slots=True)
class Voters:
    """The elections and the changes of members in one group.

    - ``elected``: the candidacy of each term's leader, if it was recorded
    - ``founders``: the first members, or None unless the recording has every election since the cluster was new
    - ``receivers``: the nodes to which each node was seen to send
    - ``peer_hosts``: the hosts of those nodes
    - ``has_responses``: whether any response to a request for a vote was decoded
    """

    candidacies: dict[tuple[int, str], Candidacy] = field(default_factory=dict)
    newest_candidacy: dict[str, int] = field(default_factory=dict)
    elected: dict[int, Candidacy] = field(default_factory=dict)
    changes: dict[tuple[int, int], MemberChange] = field(default_factory=dict)
    founders: set[str] | None = None
    receivers: dict[str, set[str]] = field(default_factory=dict)
    has_responses: bool = False
    peer_hosts: dict[str, set[str]] = field(default_factory=dict)

    def add_link(self, source: str, target: str, channel: Channel) -> None:
        """Record that the recording has messages from ``source`` to ``target``, and the host that they go to."""
        self.receivers.setdefault(source, set()).add(target)
        if self.founders is not None and not self.changes:
            self.founders.update((source, target))

        # Where nodes share an address, each counts as a host of its own.
        host = channel.target_address.rpartition(":")[0]
        if not host or is_loopback(host) or same_host(channel.source_address, channel.target_address):
            host = target
        if len(self.peer_hosts.setdefault(source, set())) < 2:
            self.peer_hosts[source].add(host)

    def add_request(self, message: RaftMessage, source: str, target: str, fact: Fact) -> None:
        """Record a request for a vote."""
        candidacy = self.candidacies.get((message.term, source))
        if candidacy is None:
            candidacy = Candidacy(source, message.log_term, message.index, fact)
            self.candidacies[message.term, source] = candidacy
        elif (candidacy.last_term, candidacy.last_index) < (message.log_term, message.index):
            candidacy.last_term = message.log_term
            candidacy.last_index = message.index
            candidacy.request = fact

        candidacy.asked.add(target)
        self.newest_candidacy[source] = max(message.term, self.newest_candidacy.get(source, 0))

    def add_response(self, variant: Variant, message: RaftMessage, source: str, target: str) -> None:
        """Record a response to a request for a vote."""
        self.has_responses = True
        if message.reject:
            return

        terms = {message.term}
        if not (variant.asks_voters and message.channel.answers_bear_own_term):
            terms.add(self.newest_candidacy.get(target, 0))  # the response may have the voter's previous term
        for term in terms:
            if (term, target) in self.candidacies:
                self.candidacies[term, target].granted.add(source)

    def add_leader(self, variant: Variant, term: int, leader: str, nodes: Collection[str]) -> None:
        """Record the first message of a term's leader."""
        candidacy = self.candidacies.get((term, leader))
        if candidacy is None:
            self.founders = None  # an operator may have made it the only voter
            return

        if candidacy.last_term == variant.founding_term and not self.changes:
            # The leader's log is that of a new cluster, so all known nodes are its first voters.
            self.founders = set(nodes)
        self.elected[term] = candidacy
        if len(self.elected) > _MAX_LEADERS:
            del self.elected[min(self.elected)]

    def add_change(self, variant: Variant, entry: Entry, fact: Fact, name_of: Callable[[str], str]) -> None:
        """Record an entry that changes the members. ``name_of`` returns the name of a node with this id."""
        is_first_configuration = entry.index <= 1 or entry.term == variant.founding_term
        if is_first_configuration or (entry.term, entry.index) in self.changes:
            return

        change = MemberChange(entry.term, entry.index, action="", node="", fact=fact)  # empty: not understood
        operations = entry.operations if variant.changes_typed else ()
        if len(operations) == 1 and operations[0].detail in (ADD_VOTER, ADD_LEARNER, REMOVE, UPDATE):
            change.action = operations[0].detail
            change.node = name_of(operations[0].key.decode(errors="replace"))
        self.changes[entry.term, entry.index] = change
        if entry.term in self.elected:
            self.elected[entry.term].joined.pop(change.node, None)

        if len(self.changes) > _MAX_CHANGES:
            # Without the oldest change, the voters of the terms up to its own are no longer known.
            oldest = self.changes.pop(min(self.changes))
            self.founders = None
            self.elected = {term: leader for term, leader in self.elected.items() if term > oldest.term}

    def add_follower(self, term: int, node: str, last_index: int) -> None:
        """Record a leader's first message to a node. If the leader added that voter, it has applied the change."""
        if term not in self.elected:
            return

        # A leader that was the only voter may have committed more than it has sent.
        had_followers = bool(self.electorate(term, 0).voters)
        changes = [(change.term, change.action) for change in self.changes_of(node)]
        if had_followers and changes == [(term, ADD_VOTER)]:
            self.elected[term].joined[node] = last_index

    def changes_of(self, node: str) -> list[MemberChange]:
        """Return the changes of a node's role, oldest first."""
        changes = (self.changes[key] for key in sorted(self.changes))
        return [change for change in changes if change.node == node and change.action != UPDATE]

    def electorate(self, term: int, index: int | None) -> Electorate:
        """Return the other nodes that certainly are voters or learners when the leader of ``term`` commits ``index``.

        An index of None means the election itself, and 0 any time in the term.
        """
        leader = self.elected[term]
        # Start with the nodes that the leader asked for votes and with the first members, then apply the changes.
        voters = set(leader.asked)
        founders = set(self.founders or ())
        learners: set[str] = set()
        unknown_changes = 0

        for key in sorted(self.changes):
            change = self.changes[key]
            if change.term > term or change.action == UPDATE:
                continue

            # The requests for votes reflect the changes that the candidate knew to be committed.
            is_after_election = index is not None and (change.term == term or change.index > (leader.first_commit or 0))
            founders.discard(change.node)
            learners.discard(change.node)
            if not change.action:  # the change is not understood, so it may concern any node
                founders.clear()
                learners.clear()
                unknown_changes += is_after_election
            elif change.action == ADD_LEARNER and (change.term == term or change.node not in leader.asked):
                learners.add(change.node)

            if is_after_election:
                voters.discard(change.node)
            # An added voter counts only for entries that the leader cannot have committed without it.
            if change.action == ADD_VOTER and index and index > leader.joined.get(change.node, index):
                voters.add(change.node)

        return Electorate((voters | founders) - {leader.node}, learners, unknown_changes)

    def is_recorded(self, source: str, target: str) -> bool:
        """Whether the recording would have a message from ``source`` to ``target``.

        A capture that was made on one host lacks the links between the others.
        """
        if source not in self.receivers:
            return False
        return target in self.receivers[source] or source in self.receivers.get(target, ())

    def sees_links_of(self, node: str) -> bool:
        """Whether a node was seen to send to several others. A capture on another host has only one of its links.

        That host may have had several nodes in turn, as when a member is replaced. So the hosts must differ too.
        """
        return len(self.receivers.get(node, ())) > 1 and len(self.peer_hosts.get(node, ())) > 1

    def can_count(self, term: int) -> bool:
        """Whether the election of a term's leader and its links are in the recording."""
        return term in self.elected and self.sees_links_of(self.elected[term].node)

    def entry_term(self, leader_term: int, index: int) -> int:
        """Return the term of a leader's entry according to the ends of logs at elections, or 0 if that is unknown."""
        # A leader created all entries after the log with which it was elected. For an earlier entry, go back to the
        # leader that created the end of that log.
        term = leader_term
        while (leader := self.elected.get(term)) is not None and leader.last_term < term:
            if index > leader.last_index:
                return term
            term = leader.last_term
        return 0

    def rename(self, name_of: Callable[[str], str]) -> None:
        """Replace the ids of nodes by their names."""
        for candidacy in (*self.candidacies.values(), *self.elected.values()):
            candidacy.node = name_of(candidacy.node)
            candidacy.asked = set(map(name_of, candidacy.asked))
            candidacy.granted = set(map(name_of, candidacy.granted))
            candidacy.joined = {name_of(node): index for node, index in candidacy.joined.items()}
        self.candidacies = {(term, name_of(node)): value for (term, node), value in self.candidacies.items()}
        self.newest_candidacy = {node: term for term, node in sorted(self.candidacies)}

        for change in self.changes.values():
            change.node = name_of(change.node)
        if self.founders is not None:
            self.founders = set(map(name_of, self.founders))

        self.receivers = _rename_peers(self.receivers, name_of)
        self.peer_hosts = _rename_peers(self.peer_hosts, name_of)

    def forget(self) -> None:
        """Remove the older half of the candidacies if there are too many."""
        if len(self.candidacies) > _MAX_CANDIDACIES:
            for key in list(islice(self.candidacies, _MAX_CANDIDACIES // 2)):
                del self.candidacies[key]


def _rename_peers(peers_by_node: dict[str, set[str]], name_of: Callable[[str], str]) -> dict[str, set[str]]:
    renamed: dict[str, set[str]] = {}
    for node, peers in peers_by_node.items():
        renamed.setdefault(name_of(node), set()).update(map(name_of, peers))
    return renamed
