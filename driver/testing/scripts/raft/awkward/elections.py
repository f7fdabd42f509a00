"""States in which the two survivors of three nodes disagree about log, term and role.

A leader must come: the survivors are a majority, a node takes over a later term from any response, and the node
with the better log is then refused by nobody (3.4, 3.6.1, 9.6).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.scripts.raft.awkward.reached import Reached
from raftmon.driver.testing.scripts.raft.situations import commit_in_new_term, leave_orphans, stand_in_one_term
from raftmon.driver.testing.steering.conditions import LEADS, accepted, delivered, pre_votes, replication
from raftmon.driver.testing.steering.fixture import TestRaft

_TERM_GAP = 2
"""With a smaller gap, the next term of the node that is behind is no earlier than the other's current one."""
_ORPHANS = 4
"""More than the entries of a new leader: its empty one and a write."""


class Log(enum.StrEnum):
    """How the log of survivor A compares with that of B. It is never worse."""

    EQUAL = "equal"
    UNCOMMITTED = "A has one more entry, uncommitted"
    COMMITTED = "A has one more entry, committed"
    CONFLICT = "A's ends in a later term, B's is longer"


class Who(enum.StrEnum):
    """Some of the survivors."""

    NEITHER = "neither"
    A = "A"
    B = "B"
    BOTH = "both"

    def select(self, a: str, b: str) -> list[str]:
        """Return the names of these survivors."""
        return {Who.NEITHER: [], Who.A: [a], Who.B: [b], Who.BOTH: [a, b]}[self]


class Roles(enum.StrEnum):
    """What the survivors are when they can talk again."""

    ASKING = "both have failed to get votes"
    CANDIDATES = "both have voted for themselves"
    STALE_LEADER = "B still leads an earlier term"


@dataclass(frozen=True, slots=True)
class Disagreement:
    """A state of the survivors A and B. ``ahead`` has learned of two more terms from the node that is then lost."""

    name: str
    log: Log
    ahead: Who = Who.NEITHER
    roles: Roles = Roles.ASKING
    restarted: Who = Who.NEITHER

    def reach(self, raft: TestRaft) -> Reached:
        """Steer the cluster into this state."""
        if self.roles is Roles.STALE_LEADER:
            return _leave_stale_leader(raft)

        lost, a, b = _make_logs(raft, self.log)
        for node in self.ahead.select(a, b):
            _raise_term(raft, node, b if node == a else a, lost)
        candidacies = _split_vote(raft, lost, a, b) if self.roles is Roles.CANDIDATES else []

        raft.only()
        faults = self._crash(raft, lost, a, b)
        of_a, of_b = raft.stand(a, b)

        facts = [self._prove_logs(raft, of_a, of_b), self._prove_terms(raft, of_a, of_b), *faults]
        if candidacies:
            facts.append("each voted for itself")
        return Reached(", ".join(facts), [*candidacies, of_a, of_b], [lost])

    def _crash(self, raft: TestRaft, lost: str, a: str, b: str) -> list[str]:
        """Kill the lost node, restart the survivors that are to restart, and describe the restarts.

        Without pre-vote, the survivor that is behind would gain a term in each election timeout of the other's restart.
        """
        restarted = self.restarted.select(a, b)
        first = [] if raft.has_pre_vote else [node for node in self.ahead.select(a, b) if node in restarted]
        behind = [node for node in (a, b) if first and node not in first]
        with raft.paused(*behind):
            raft.cluster.kill(lost, peers="silence")  # its undelivered messages are lost
            faults = {node: raft.crash(node) for node in first}
            for node in first:
                raft.wait_started(node)
                if not raft.needs_greeting:  # or it sends nothing while its peer is paused
                    raft.stand(node)
        faults |= {node: raft.crash(node) for node in restarted if node not in first}
        return [f"{node} had a {faults[node]}" for node in restarted]

    def _prove_logs(self, raft: TestRaft, of_a: Message, of_b: Message) -> str:
        a, b = of_a.source, of_b.source
        if self.log is Log.EQUAL:
            holds = (of_a.log_term, of_a.index) == (of_b.log_term, of_b.index)
            fact = f"{a} and {b} had equal logs"
        elif self.log is Log.CONFLICT:
            holds = of_a.log_term > of_b.log_term and of_a.index < of_b.index
            fact = f"{a} had the later log and {b} the longer one"
        else:
            holds = of_a.log_term == of_b.log_term and of_a.index > of_b.index
            fact = f"{a} had a longer log than {b}"
        raft.need(holds, f"the requests do not show that {fact}: {of_a}; {of_b}")
        return fact

    def _prove_terms(self, raft: TestRaft, of_a: Message, of_b: Message) -> str:
        term_a, term_b = raft.term_before(of_a), raft.term_before(of_b)
        fact = f"{of_a.source} was in term {term_a} and {of_b.source} in term {term_b}"
        if self.ahead is not Who.NEITHER:
            gap = term_a - term_b if self.ahead is Who.A else term_b - term_a
            raft.need(gap >= raft.advance_term(0, _TERM_GAP), f"the terms are too close: {fact}")
        return fact


def _make_logs(raft: TestRaft, log: Log) -> tuple[str, str, str]:
    """Give the nodes these logs. Return the last leader, whose log is the best, and the survivors A and B."""
    if log is Log.CONFLICT:
        leave_orphans(raft, _ORPHANS, in_one_term=True)
        b, leader, a = raft.nodes
        commit_in_new_term(raft, leader, a)
        return leader, a, b

    leader, a, b = raft.nodes
    if log is Log.UNCOMMITTED:
        raft.only(raft.heartbeats(leader), f"{leader}->{a} MsgApp")
        write = raft.propose(leader)
        raft.expect(f"{a}->{leader} MsgAppResp index >= {write.index}", accepted)
    elif log is Log.COMMITTED:
        raft.only(raft.heartbeats(leader), replication(leader, a))
        write = raft.propose(leader)
        raft.expect(f"{leader}->{a} {LEADS} commit >= {write.index}", delivered)
    return leader, a, b


def _raise_term(raft: TestRaft, node: str, other: str, candidate: str) -> None:
    """Bring a node into a later term than ``other``. The candidate's log must be at least as good as the node's."""
    if not raft.has_pre_vote:
        raft.get_ahead(node, other, terms=2 * _TERM_GAP)  # the other node goes on campaigning afterwards
        return

    # Pre-vote keeps a node with a worse log from raising its own term, so the candidate's requests do it.
    stand_in_one_term(raft, candidate, node)
    requests = f"{candidate}->{node} MsgVote"
    term = raft.newest_term(other) + _TERM_GAP
    raft.only(pre_votes(candidate, node), requests)
    raft.expect(f"{requests} term >= {term}", delivered)
    raft.sent(f"{node}->{candidate} MsgVoteResp term >= {term}", within_s=raft.quiet_s)


def _split_vote(raft: TestRaft, third: str, a: str, b: str) -> list[Message]:
    """Let both survivors vote for themselves. Return their refusals of each other, or else their lost requests.

    They refuse each other only if their candidacies begin together, which needs pre-votes that can be held.
    """
    stand_in_one_term(raft)
    term = raft.newest_term() + 1
    allowed = [f"{pre_votes(candidate, third)} term <= {term}" for candidate in (a, b)]
    if raft.codec.in_order or not raft.has_pre_vote:
        raft.only(*allowed)
        return [raft.expect(f"source {candidate} MsgVote term >= {term}") for candidate in (a, b)]

    links = (f"{a}->{b}", f"{b}->{a}")
    grants = [raft.hold(f"{third}->{candidate} MsgPreVoteResp and not reject") for candidate in (a, b)]
    requests = [raft.hold(f"{link} MsgVote") for link in links]
    raft.only(*allowed, f"{a}<->{b} MsgVoteResp")
    for holds in (grants, requests):
        for hold in holds:
            raft.wait_held(hold)
        for hold in holds:
            raft.monitor.remove(hold)
    return [raft.expect(f"{link} MsgVoteResp term = {term} and reject", delivered) for link in links]


def _leave_stale_leader(raft: TestRaft) -> Reached:
    """Replace a paused leader that has an entry of its own, and lose its successor before it resumes."""
    stale, lost, voter = raft.nodes
    raft.only(raft.heartbeats(stale))
    orphan = raft.propose(stale)
    with raft.paused(stale):
        append = commit_in_new_term(raft, lost, voter)
        raft.cluster.kill(lost, peers="silence")  # its undelivered messages are lost
        raft.allow_all()  # or the stale leader may step down for lack of responses before it meets the voter

    leads = raft.expect(f"{stale}->{voter} {LEADS} term = {raft.term}")
    description = f"{stale} still led term {raft.term}, and {voter} had entries of term {append.term}"
    return Reached(description, [orphan.append, append, leads], [lost])
