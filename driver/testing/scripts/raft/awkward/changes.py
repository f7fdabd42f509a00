"""States in which the survivors disagree about the members.

A leader must come, whether a system uses a change when it is stored or when it is applied. The survivors are a majority
of the new members. They are also one of the old members, unless the node with the best log knows that the change is
committed. That node is refused by nobody, because a node votes without consulting its own list of members (4.1).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass

from raftmon.adapters.capabilities import Learners
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.scripts.raft.awkward.reached import Reached
from raftmon.driver.testing.scripts.raft.members import add_spare, begin_removal, start_spare
from raftmon.driver.testing.scripts.raft.situations import replicate_to
from raftmon.driver.testing.scripts.raft.transfers import cause_snapshot
from raftmon.driver.testing.server_features.features import count_kept_entries
from raftmon.driver.testing.steering.conditions import FOLLOWS, LEADS, accepted, delivered
from raftmon.driver.testing.steering.fixture import TestRaft


class Change(enum.StrEnum):
    """A membership change. The node that it concerns is its subject."""

    ADDITION = "addition"
    LEARNER_ADDITION = "addition as a learner"
    PROMOTION = "promotion"
    REMOVAL = "removal"
    OWN_REMOVAL = "the leader's removal"


_ADDITIONS = (Change.ADDITION, Change.LEARNER_ADDITION)


class Member(enum.StrEnum):
    """A part in a membership change. A and B are followers that vote before and after it."""

    NONE = "none"
    A = "A"
    B = "B"
    SUBJECT = "the subject"


@dataclass(frozen=True, slots=True)
class HalfChange:
    """A change that A has stored, and that ``missed_by`` lacks. ``longest_log`` has one more entry than all others.

    If the change is ``committed``, the nodes that have it know that. If it is ``compacted``, only a snapshot has it.
    """

    name: str
    change: Change
    missed_by: Member
    committed: bool = True
    compacted: bool = False
    longest_log: Member = Member.NONE
    restarted: Member = Member.NONE

    def reach(self, raft: TestRaft) -> Reached:
        """Steer the cluster into this state. All messages stay dropped."""
        if self.restarted is not Member.NONE:
            # If the system takes snapshots, the node then starts from one and replays the change.
            cause_snapshot(raft)
            raft.settle()
        subject = self._prepare_subject(raft)
        # B is the last follower, because a new member may ask the first one for the members.
        leader, a, b = (node for node in raft.nodes if node != subject or node == raft.leader)
        names = {Member.A: a, Member.B: b, Member.SUBJECT: subject}
        unaware = names[self.missed_by]
        gone = [leader, subject] if self.change is Change.REMOVAL else [leader]
        aware = [node for node in (a, b, subject) if node != unaware and node not in gone]

        entry = self._spread_change(raft, subject, a, unaware)
        evidence = [entry, *(self._await_knowledge(raft, node, entry) for node in aware)]
        if self.committed:
            self._write_after_change(raft, aware, unaware)
        facts = [self._describe(unaware, subject)]
        if longest := names.get(self.longest_log):
            evidence.append(replicate_to(raft, longest, is_counted=False)[1])
            facts.append(f"{longest} had the longest log")

        raft.only()
        # What they have not delivered must be lost, or the unaware node could still learn of the change.
        raft.cluster.kill(*(node for node in gone if node in raft.cluster.inner.alive()), peers="silence")
        if restarted := names.get(self.restarted):
            facts.append(f"{restarted} had a {raft.crash(restarted)}")
        self._prove_ignorance(raft, unaware, entry)
        return Reached(", ".join(facts), evidence, gone, unaware if self.compacted else None)

    def _describe(self, unaware: str, subject: str) -> str:
        state = "compacted" if self.compacted else "committed" if self.committed else "uncommitted"
        change = Change.REMOVAL if self.change is Change.OWN_REMOVAL else self.change
        if unaware == subject:
            return f"{unaware} lacked its own {state} {change}"
        return f"{unaware} lacked the {state} {change} of {subject}"

    def _prepare_subject(self, raft: TestRaft) -> str:
        if self.change is Change.PROMOTION:
            learner = add_spare(raft, learner=True)
            raft.settle()
            return learner
        if self.change in _ADDITIONS:
            return raft.cluster.inner.topology.spares[0].name
        return raft.leader if self.change is Change.OWN_REMOVAL else raft.nodes[-1]

    def _spread_change(self, raft: TestRaft, subject: str, a: str, unaware: str) -> Message:
        """Request the change while no entry reaches ``unaware``. Return the append that brings it to A."""
        leader = raft.leader
        blocked = f"target {unaware} (MsgApp or MsgSnap)"
        if not self.committed:
            blocked += f" or MsgAppResp index > {raft.index}"
        raft.only(f"not ({blocked})")

        inner = raft.cluster.inner
        host = inner.topology.host
        if self.change in _ADDITIONS:
            start_spare(raft, learner=self.change is Change.LEARNER_ADDITION)
        elif self.change is Change.PROMOTION:
            raft.begin(lambda: inner.capability(Learners).promote(host(leader), host(subject), raft.patience_s))
        else:
            begin_removal(raft, leader, subject)
        return raft.expect(f"{leader}->{a} MsgApp op = conf_change", lambda append: append.last_index > raft.index)

    def _await_knowledge(self, raft: TestRaft, node: str, entry: Message) -> Message:
        """Wait until a node has the change, and knows of its commit if there is one. Return the evidence."""
        leader = raft.leader
        ack = raft.expect(f"{node}->{leader} MsgAppResp index >= {entry.last_index}", accepted)
        if not self.committed:
            return ack

        commit = raft.expect(f"{leader}->{node} {LEADS} commit >= {entry.last_index}", delivered, after=ack)
        raft.expect(f"{node}->{leader} {FOLLOWS}", accepted, after=commit)
        return commit

    def _write_after_change(self, raft: TestRaft, aware: list[str], unaware: str) -> None:
        """Replicate later entries. A node may store its commit index only together with an entry."""
        if self.compacted:
            if count_kept_entries(raft.cluster):  # or the leader answers each response with thousands of entries
                raft.only(f"not (source {unaware} or target {unaware} (MsgApp or MsgSnap))")
            cause_snapshot(raft)
        write = raft.propose(raft.leader)
        for node in aware:
            raft.expect(f"{node}->{raft.leader} MsgAppResp index >= {write.index}", accepted)

    def _prove_ignorance(self, raft: TestRaft, unaware: str, entry: Message) -> None:
        index = entry.last_index
        raft.need(not raft.sent(f"{LEADS} term > {raft.term}", after=0), "the leader changed too early")
        arrivals = raft.peek(f"target {unaware} (MsgApp or MsgSnap)", delivered)
        has_entry = any(max(message.last_index, message.snapshot_index) >= index for message in arrivals)
        raft.need(not has_entry, f"{unaware} got entry {index}")
        if not self.committed:
            raft.need(not raft.sent(f"{LEADS} commit >= {index}", after=0), f"entry {index} was committed")
