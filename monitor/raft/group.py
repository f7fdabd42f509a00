"""What is known about one Raft group from its messages: leaders, votes, logs, requests, responses and commits."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice
from typing import TYPE_CHECKING, Any

from raftmon.monitor.raft.message import LEADER_KINDS, Entry, RaftMessage
from raftmon.monitor.raft.violations import Fact

if TYPE_CHECKING:
    from raftmon.monitor.raft.conformance.rules import Variant

__all__ = ["AnsweredAppend", "Group", "Known"]

_MAX_ROWS = 20_000
_MAX_NODES = 4096


@dataclass(slots=True)
class AnsweredAppend:
    """The highest index that a follower acknowledged to one leader in one term."""

    index: int
    fact: Fact
    stream: int


@dataclass(slots=True)
class Known:
    """An entry that is certainly in a node's log: it was acknowledged, and no later leader has sent the node any."""

    term: int
    index: int
    entry_term: int
    fact: Fact


class Group:
    """The state of one group. Every table has a limit. Old rows are removed, and then fewer rules can be checked.

    ``InvariantChecker`` fills the first tables. ``learn`` fills the others, for the rules on single nodes. Contents of
    entries are stored as digests.
    """

    __slots__ = (
        "acks",
        "answered",
        "asked",
        "asked_ahead",
        "by_leader",
        "changed",
        "changes",
        "commit",
        "committed",
        "committed_to",
        "entries",
        "followed",
        "fresh",
        "heartbeat_answers",
        "heartbeats",
        "known",
        "leaders",
        "leading",
        "most_voters",
        "nodes",
        "number",
        "older_up_to",
        "pre_asked",
        "pre_voted",
        "reached",
        "reads",
        "seen",
        "seen_as",
        "sent",
        "term",
        "terms",
        "told_to_stand",
        "votes",
    )

    def __init__(self) -> None:
        self.leaders: dict[int, Fact] = {}  # term -> the first message of its leader
        self.reached: dict[str, int] = {}  # the newest term in which a node was the leader, or got a leader's message
        self.votes: dict[tuple[int, str], Fact] = {}
        self.followed: dict[int, dict[str, Fact]] = {}  # term -> follower -> the first append that it accepted
        # (index, term) -> digest, term of the entry before (-1: not seen), who showed it
        self.entries: dict[tuple[int, int], tuple[int, int, Fact]] = {}
        self.by_leader: dict[int, dict[int, tuple[int, Fact]]] = {}  # leader's term -> index -> the entry's term, fact
        self.committed: dict[int, tuple[int, int, Fact]] = {}  # index -> term, leader's term that committed, fact
        self.committed_to: dict[int, int] = {}  # leader's term -> index up to which it was taken over
        # the newest append's entries, and what else its checks depended on: sent again, nothing in it is new
        self.seen: tuple[Entry, ...] = ()
        self.seen_as: tuple[int, ...] = ()

        self.most_voters = _MAX_NODES
        self.nodes: set[str] = set()
        self.term = 0  # the highest term of any node
        self.terms: dict[str, tuple[int, Fact]] = {}
        self.leading: dict[str, int] = {}  # the term in which a node was last seen as the leader
        self.asked: dict[tuple[int, str], tuple[tuple[int, int], Fact]] = {}
        self.pre_asked: dict[str, set[int]] = {}
        self.pre_voted: dict[str, set[int]] = {}
        self.asked_ahead = 0
        self.told_to_stand: set[str] = set()
        self.older_up_to: dict[int, int] = {}  # leader's term -> the last index at which it has an older entry
        self.sent: dict[tuple[int, str, str], int] = {}
        self.answered: dict[tuple[int, str, str], AnsweredAppend] = {}
        self.acks: dict[int, dict[str, int]] = {}  # leader's term -> follower -> highest index that it may know of
        self.known: dict[str, Known] = {}
        self.fresh: dict[int, Fact] = {}  # index -> the append by which its own leader first sent it, uncommitted
        self.commit = 0
        self.changed = False  # by entries that do not contain the new members
        self.changes: dict[int, tuple[int, Fact]] = {}
        self.reads: dict[bytes, tuple[int, Fact]] = {}
        # (leader, term, context) -> its first heartbeat. raft 3.7 restarts contexts at 1 for each leadership.
        self.heartbeats: dict[tuple[str, int, bytes], int] = {}
        # leader -> node -> the newest heartbeat that it has acknowledged
        self.heartbeat_answers: dict[str, dict[str, int]] = {}
        self.number = 0

    def meet(self, *names: str, most_voters: int) -> None:
        """Add nodes to the group, of which so many vote. Above 4,096 nodes, new ones are ignored."""
        self.most_voters = most_voters
        if len(self.nodes) < _MAX_NODES:
            self.nodes.update(names)

    def quorum_of_others(self) -> int:
        """Return how many of the observed nodes make a quorum together with the leader."""
        return 1 if self.changes or self.changed else min(len(self.nodes), self.most_voters) // 2

    def outlived(self, message: RaftMessage, source: str) -> bool:
        """Whether the sender of a leader's message may have followed a newer leader before: it then proves nothing."""
        stale = message.channel.stale_senders and message.kind in LEADER_KINDS
        return stale and 0 < message.term < self.reached.get(source, 0)

    def held(self, leader_term: int, index: int) -> int:
        """Return the term of the entry that a leader has at ``index``, or 0 if that was not sent."""
        found = self.by_leader.get(leader_term, {}).get(index)
        return 0 if found is None else found[0]

    def may_be_committed(self, index: int, before_term: int) -> bool:
        """Whether a leader of an earlier term may have known that a quorum had everything up to ``index``."""
        need = self.quorum_of_others()
        return any(
            term < before_term and sum(acked >= index for acked in of.values()) >= need
            for term, of in self.acks.items()
        )

    def learn(
        self, variant: Variant, message: RaftMessage, source: str, target: str, fact: Fact, *, lost: bool, own: bool
    ) -> None:
        """Update the group from a message. ``lost``: it was not received. ``own``: its term is its sender's."""
        self.number += 1
        kind, term = message.kind, message.term
        if kind in LEADER_KINDS and term:
            self._from_leader(variant, message, source, target, fact)
        elif kind == "MsgAppResp":
            self._answer(variant, message, source, target, fact, lost)
        elif kind == "MsgVote":
            place = (message.log_term, message.index)
            known = self.asked.get((term, source))
            if known is None or known[0] < place:
                self.asked[term, source] = (place, fact)
        elif kind == "MsgPreVote":
            self.pre_asked.setdefault(source, set()).add(term)
            self.asked_ahead = max(self.asked_ahead, term)
        elif kind == "MsgPreVoteResp" and not message.reject:
            self.pre_voted.setdefault(target, set()).add(term)
        elif kind == "MsgReadIndex" and variant.reads_asked:
            context = message.entries[0].data if message.entries else message.context
            self.reads.setdefault(context, (self.number, fact))
        elif kind == "MsgHeartbeatResp" and message.context and not lost:
            number = self.heartbeats.get((target, term, message.context))
            if number is not None:
                answers = self.heartbeat_answers.setdefault(target, {})
                answers[source] = max(number, answers.get(source, 0))
        if own:
            self.term = max(self.term, term)
            shown = self.terms.get(source)
            if shown is None or term > shown[0]:
                self.terms[source] = (term, fact)
        if self.number % 1024 == 0:
            self.forget()

    def _from_leader(self, variant: Variant, message: RaftMessage, source: str, target: str, fact: Fact) -> None:
        kind, term = message.kind, message.term
        self.leading[source] = max(term, self.leading.get(source, 0))
        if kind == "MsgTimeoutNow":
            self.told_to_stand.add(target)
            return
        known = self.known.get(target)
        if known is not None and known.term < term:
            del self.known[target]
        if kind == "MsgHeartbeat" and message.context:
            self.heartbeats.setdefault((source, term, message.context), self.number)
        entries = message.entries
        up_to = max(message.snapshot_index, message.index if kind != "MsgHeartbeat" or message.log_term else 0)
        if entries:
            up_to = max(up_to, entries[-1].index)
        key = (term, source, target)
        self.sent[key] = max(up_to, self.sent.get(key, 0))
        if kind == "MsgSnap" or self.outlived(message, source):
            return
        older = [message.index] if 0 < message.log_term < term else []
        for entry in entries:
            if entry.term < term:
                older.append(entry.index)
            elif entry.term == term:
                if entry.index > message.commit:
                    self.fresh.setdefault(entry.index, fact)
                if variant.changes_typed and entry.type:
                    self.changes[term] = (entry.index, fact)
                self.changed = self.changed or (entry.type in variant.change_types and entry.index > 1)
        if older:
            self.older_up_to[term] = max(*older, self.older_up_to.get(term, 0))
        if kind == "MsgApp" or variant.heartbeats_commit:
            self.commit = max(self.commit, message.commit)

    def _answer(self, variant: Variant, message: RaftMessage, source: str, target: str, fact: Fact, lost: bool) -> None:
        if message.reject or not message.index:
            return
        bears = message.channel.answers_bear_own_term and message.term > 0
        term = message.term if bears else self.leading.get(target, 0)
        if not lost:
            acks = self.acks.setdefault(term, {})
            acks[source] = max(message.index, acks.get(source, 0))
        if not bears or not variant.acks_match:
            return
        key = (term, target, source)
        known = self.answered.get(key)
        if known is None or message.index > known.index:
            self.answered[key] = AnsweredAppend(message.index, fact, message.channel.stream)
        if term < self.reached.get(source, 0):
            return  # it arrived late on an old connection, and a later leader may have replaced the entry since
        held, before = self.held(term, message.index), self.known.get(source)
        if held and (before is None or (before.term, before.index) < (term, message.index)):
            self.known[source] = Known(term, message.index, held, fact)

    def forget(self) -> None:
        """Remove the older half of each table that is too large."""
        tables: tuple[dict[Any, Any], ...] = (
            self.leaders,
            self.votes,
            self.committed_to,
            self.asked,
            self.sent,
            self.answered,
            self.fresh,
            self.reads,
            self.heartbeats,
        )
        for table in tables:
            if len(table) > _MAX_ROWS:
                for key in list(islice(table, _MAX_ROWS // 2)):
                    del table[key]
        for terms in (*self.pre_asked.values(), *self.pre_voted.values()):
            if len(terms) > 1000:
                terms.difference_update(sorted(terms)[:500])
        for rows in (self.followed, self.acks, self.changes, self.older_up_to):
            for old in sorted(rows)[:-64]:
                del rows[old]
