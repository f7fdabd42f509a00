"""Lists Raft's safety properties by name, what cannot be observed of them, and how a violation is reported."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from msgspec import Struct

from raftmon.monitor.raft.cluster_invariants import CLUSTER_INVARIANTS
from raftmon.monitor.raft.message import RaftMessage

INVARIANTS: dict[str, str] = {invariant.name: invariant.statement for invariant in CLUSTER_INVARIANTS}
LIMITS: dict[str, str] = {invariant.name: invariant.unseen for invariant in CLUSTER_INVARIANTS}


class Witness(NamedTuple):
    """One message of a counter-example. ``opened_ns`` is when its connection was opened, and is not stored."""

    time_ns: int
    first_packet: int
    last_packet: int
    sentence: str
    source: str | None = None
    term: int = 0
    opened_ns: int = 0


@dataclass(frozen=True, slots=True)
class Violation:
    """A violated invariant: a description, and the messages that contradict each other."""

    invariant: str
    sentence: str
    witnesses: tuple[Witness, ...]
    group: str = ""


def witness_of(message: RaftMessage) -> Witness:
    """Return the message as a witness."""
    return Witness(
        message.time_ns,
        message.first_packet,
        message.last_packet,
        message.sentence(),
        message.source,
        message.term,
        message.channel.opened_ns,
    )


# A Fact is stored instead of a Witness, because formatting each message's description would take most of the time.
class Fact(Struct, gc=False):
    """The short form of a message, which tables keep as evidence. ``opened_ns`` is when its connection was opened."""

    time_ns: int
    first_packet: int
    last_packet: int
    kind: str
    source: str | None
    target: str | None
    term: int
    opened_ns: int


_SENT_LAST = ("MsgAppResp", "MsgVoteResp", "MsgPreVoteResp")  # in order among themselves


def sent_together(fact: Fact, answer: RaftMessage) -> bool:
    """Whether a response of an earlier term may have been created before the message ``fact`` (``answers_last``).

    etcd sends messages at once, and then the responses that wait for its log. A follower that receives MsgTimeoutNow
    directly after an append therefore sends its MsgVote first. One that was delayed sends the responses to its newest
    heartbeats first. The time between them proves nothing, as TCP keeps their order and not their spacing.
    """
    may_have_overtaken = fact.kind not in _SENT_LAST
    may_have_waited = answer.kind in (*_SENT_LAST, "MsgHeartbeatResp")
    return answer.channel.answers_last and may_have_overtaken and may_have_waited


def fact_witness(fact: Fact, more: str = "") -> Witness:
    """Return the message of a fact as a Witness. ``more`` is appended to its description."""
    sentence = f"{fact.kind} {fact.source}->{fact.target} term {fact.term}{more}"
    return Witness(fact.time_ns, fact.first_packet, fact.last_packet, sentence, fact.source, fact.term, fact.opened_ns)
