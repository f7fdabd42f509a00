"""What the oracle of progress is given, and what it returns."""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from raftmon.adapters.raft_traits import RaftTraits
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.monitor.raft.variant import Variant

NS_PER_S = 1_000_000_000
RESPONSE_KINDS = ("MsgAppResp", "MsgHeartbeatResp")
"""The responses to a leader."""


class StallCause(enum.StrEnum):
    """Why a cluster is stuck. The package's docstring has the bound of each."""

    IGNORED_REQUESTS = "ignored requests"
    NEEDLESS_REFUSALS = "needless refusals"
    UNUSED_MAJORITY = "unused majority"
    NO_LEADER = "no leader"
    NO_CATCH_UP = "no catch-up"
    NO_REPAIR = "no repair"
    NO_COMMIT = "no commit"
    NO_APPEND = "no append"


@dataclass(frozen=True, slots=True)
class Stall:
    """The proof that a cluster does not make progress: the node, a sentence, and the messages that show it."""

    cause: StallCause
    node: str
    sentence: str
    evidence: Sequence[Message]

    def __str__(self) -> str:
        quoted = sorted({message.id: message for message in self.evidence}.items())
        return "\n".join([self.sentence, *(str(message) for _, message in quoted)])


@dataclass(frozen=True, slots=True)
class FailedWrite:
    """A write that reached ``node`` after ``time_ns``, and ended with ``error``."""

    node: str
    time_ns: int
    error: str


@dataclass(frozen=True, slots=True, kw_only=True)
class QuorumPeriod:
    """A time from ``began_ns`` on in which ``nodes`` are a majority, hear each other, and hear no other node.

    ``most_voters`` is at least the number of voters in any node's configuration. ``responsive_ns`` has the nodes that
    answer requests for their status, and since when. Their silence towards their peers is no sign of a slow start.
    ``leaving`` are those of the nodes that may have been removed from the members: nothing is owed to them, or by them.
    ``receiving_until_ns`` has the last time at which each node is known to have been receiving a snapshot.
    """

    nodes: frozenset[str]
    began_ns: int
    most_voters: int
    traits: RaftTraits = field(default_factory=RaftTraits)
    variant: Variant = field(default_factory=Variant)
    leaving: frozenset[str] = frozenset()
    responsive_ns: Mapping[str, int] = field(default_factory=dict)
    receiving_until_ns: Mapping[str, int] = field(default_factory=dict)
    failed_writes: Sequence[FailedWrite] = ()

    @property
    def shortest_timeout_ns(self) -> int:
        """The system's shortest election timeout."""
        return int(self.traits.election_timeout_s[0] * NS_PER_S)

    def select(self, recording: Iterable[Message]) -> list[Message]:
        """Return the messages between the period's nodes, from its beginning on."""
        return [
            message
            for message in recording
            if message.time_ns >= self.began_ns and message.source in self.nodes and message.target in self.nodes
        ]


def thin_out(messages: Iterable[Message], gap_ns: float) -> list[Message]:
    """Return the messages that are at least ``gap_ns`` apart, so that a burst counts as one."""
    kept: list[Message] = []
    for message in messages:
        if not kept or message.time_ns - kept[-1].time_ns >= gap_ns:
            kept.append(message)
    return kept
