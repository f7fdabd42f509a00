"""Lists Raft's safety properties by name, what cannot be observed of them, and how a violation is reported."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, NamedTuple

from raftmon.monitor.raft.message import RaftMessage

INVARIANTS: dict[str, str] = {
    "election_safety": "at most one leader a term",
    "one_vote": "at most one vote a node and term",
    "leader_append_only": "a leader never changes an entry of its own log",
    "log_matching": "index and term determine an entry and the one before it",
    "leader_completeness": "a committed entry is in the log of every later leader",
    "state_machine_safety": "a committed entry never changes",
    "terms_monotonic": "the term of a node's messages on one stream never goes back",
    "commit_monotonic": "the commit index of a leader's appends on one stream never goes back",
    "no_stale_append": "a node accepts appends only from the leader of its term",
    "named_leader": "a partition is led by the node that the cluster's metadata name",
    "in_sync_leader": "a partition's new leader was in sync with the one before, or eligible",
    "in_sync_complete": "every node in sync has what is committed",
    "no_cut_below_commit": "no follower is told to cut committed entries from its log",
}

LIMITS: dict[str, str] = {
    "election_safety": "a leader that sent nothing is not seen",
    "one_vote": "a candidate's vote for itself is not sent; votes that do not carry the request's term",
    "leader_append_only": "only entries that were sent",
    "log_matching": "only entries that were sent; entries that a snapshot replaced are not compared",
    "leader_completeness": "only places of the log that a later leader sent or named as the previous entry",
    "state_machine_safety": "what a node applies is not sent: the leaders' commit index stands for it",
    "terms_monotonic": "messages on different connections may overtake each other, so only those of one are compared",
    "commit_monotonic": "only appends of one connection are compared; heartbeats carry the smaller of commit and match",
    "no_stale_append": "an answer names its receiver, not the append it answers",
    "named_leader": "only Kafka's partitions, whose leader is named in entries that were sent",
    "in_sync_leader": "as above; a leader that was chosen at the price of losing records is not asked",
    "in_sync_complete": "only Kafka's followers that are sent what they lack",
    "no_cut_below_commit": "only Kafka's leaders say where to cut, and only entries that were sent are known",
}


class Witness(NamedTuple):
    """One message of a counter-example."""

    time_ns: int
    first_packet: int
    last_packet: int
    sentence: str
    source: str | None = None
    term: int = 0


@dataclass(frozen=True, slots=True)
class Violation:
    """A violated invariant: a description, and the messages that contradict each other."""

    invariant: str
    sentence: str
    witnesses: tuple[Witness, ...]
    group: str = ""

    @property
    def packets(self) -> tuple[int, ...]:
        """The numbers of the packets that contained these messages."""
        return tuple(number for witness in self.witnesses for number in (witness.first_packet, witness.last_packet))


def witness_of(message: RaftMessage) -> Witness:
    """Return the message as a witness."""
    return Witness(
        message.time_ns, message.first_packet, message.last_packet, message.sentence(), message.source, message.term
    )


# A Fact is stored instead of a Witness, because formatting each message's description would take most of the time.
Fact = tuple[int, int, int, str, str | None, str | None, int, int]
"""Time, packets, kind, source, target and term of a message, and when its connection was opened."""

# The indexes of a Fact's fields. It is a plain tuple, which is faster to create than a named one.
FACT_TIME_NS: Final = 0
FACT_KIND: Final = 3
FACT_SOURCE: Final = 4
FACT_TARGET: Final = 5
FACT_TERM: Final = 6
FACT_OPENED_NS: Final = 7


def fact_of(message: RaftMessage) -> Fact:
    """Return the fields of a message that a later violation may cite."""
    return (
        message.time_ns,
        message.first_packet,
        message.last_packet,
        message.kind,
        message.source,
        message.target,
        message.term,
        message.channel.opened_ns,
    )


_ONE_MOMENT_NS = 100_000_000
_SENT_LAST = ("MsgAppResp", "MsgVoteResp")  # in order among themselves


def sent_together(fact: Fact, answer: RaftMessage) -> bool:
    """Whether a response of an earlier term was created before the messages that precede it (``answers_last``).

    etcd sends messages at once, and then the responses that wait for its log. A follower that receives MsgTimeoutNow
    directly after an append therefore sends its MsgVote first. One that was delayed sends the responses to its newest
    heartbeats first.
    """
    is_simultaneous = answer.channel.answers_last and answer.time_ns - fact[FACT_TIME_NS] < _ONE_MOMENT_NS
    may_have_overtaken = fact[FACT_KIND] not in _SENT_LAST
    may_have_waited = answer.kind in (*_SENT_LAST, "MsgHeartbeatResp")
    return is_simultaneous and may_have_overtaken and may_have_waited


def fact_witness(fact: Fact, more: str = "") -> Witness:
    """Return the message of a fact as a Witness. ``more`` is appended to its description."""
    time_ns, first, last, kind, source, target, term, _ = fact
    return Witness(time_ns, first, last, f"{kind} {source}->{target} term {term}{more}", source, term)
