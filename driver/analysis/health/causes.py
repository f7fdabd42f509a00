"""The causes that a finding can have, each as one record. docs/reference/causes.md has the evidence for each."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, StrEnum, auto
from typing import Self

from raftmon.setup.util.mechanisms import Mechanism


class CauseRole(Enum):
    """Where a cause stands in the list of findings."""

    STATED = auto()  # a server or the monitor stated it, so it comes first
    OPERATION = auto()  # something that failed; it comes first, and stays in the list beside its own cause
    ROOT = auto()
    EFFECT = auto()  # it stays in the list, below its own cause
    UNKNOWN = auto()  # it comes last, and any cause replaces it


@dataclass(frozen=True, slots=True, kw_only=True)
class Traits:
    """All that the ranking, the wording and the report know about a cause."""

    name: str  # in JSON
    rank: int  # it explains the signs of causes with a higher rank. For example, a narrow link drops packets
    role: CauseRole
    symptom: str  # the words after the member's name; may contain {peer}
    label: str  # in the first line, and on the member's lane in the report
    silences: bool  # the member cannot vote on the affected links meanwhile
    explains: bool = True  # whether it can produce the signs of other causes at all
    is_slowness: bool = False  # a member that stops or starts shows it too
    ends_with_recovery: bool = False  # otherwise its period ends with its last sign
    mechanisms: tuple[Mechanism, ...] = ()  # by which a fault or a rule produces it; empty if it can follow from any

    @property
    def is_root(self) -> bool:
        """Whether it needs no other cause."""
        return self.role in (CauseRole.STATED, CauseRole.ROOT)


class Cause(StrEnum):
    """Why a member is in trouble."""

    traits: Traits

    def __new__(cls, traits: Traits) -> Self:
        cause = str.__new__(cls, traits.name)
        cause._value_ = traits.name
        cause.traits = traits
        return cause

    REMOVED_MEMBER = Traits(
        name="removed-member",
        rank=10,
        role=CauseRole.STATED,
        symptom="contacted {peer} after its removal",
        label="removed member",
        silences=True,
        mechanisms=(Mechanism.MEMBERS,),
    )
    CLUSTER_ID = Traits(
        name="cluster-id",
        rank=11,
        role=CauseRole.STATED,
        symptom="belonged to another cluster than {peer}",
        label="cluster ID mismatch",
        silences=True,
    )
    VERSION = Traits(
        name="version",
        rank=12,
        role=CauseRole.STATED,
        symptom="was incompatible with {peer}",
        label="version mismatch",
        silences=True,
    )
    ALARM = Traits(
        name="alarm",
        rank=13,
        role=CauseRole.STATED,
        symptom="raised an alarm",
        label="alarm",
        silences=False,
        explains=False,
    )
    MOVED = Traits(
        name="moved",
        rank=20,
        role=CauseRole.ROOT,
        symptom="was not reached at its peer URL",
        label="wrong peer address",
        silences=False,
    )
    UNRESOLVED = Traits(
        name="unresolved",
        rank=19,
        role=CauseRole.ROOT,
        symptom="opened no connection to {peer}",
        label="peer's name not resolved",
        silences=False,
    )
    DEAD = Traits(
        name="dead",
        rank=23,
        role=CauseRole.ROOT,
        symptom="was down",
        label="dead",
        silences=True,
        ends_with_recovery=True,
        mechanisms=(Mechanism.KILL,),
    )
    TLS_MISMATCH = Traits(
        name="tls-mismatch",
        rank=21,
        role=CauseRole.ROOT,
        symptom="could not agree on TLS with {peer}",
        label="TLS settings differ",
        silences=True,
    )
    CERTIFICATE = Traits(
        name="certificate",
        rank=22,
        role=CauseRole.ROOT,
        symptom="failed its TLS handshakes with {peer}",
        label="certificate rejected",
        silences=True,
    )
    REFUSED = Traits(
        name="refused",
        rank=24,
        role=CauseRole.ROOT,
        symptom="lacked connections with {peer}",
        label="refuses connections",
        silences=True,
        mechanisms=(Mechanism.REJECT,),
    )
    NARROW_LINK = Traits(
        name="narrow-link",
        rank=30,
        role=CauseRole.ROOT,
        symptom="had a congested link with {peer}",
        label="narrow link",
        silences=False,
        mechanisms=(Mechanism.RATE,),
    )
    MTU = Traits(
        name="mtu",
        rank=31,
        role=CauseRole.ROOT,
        symptom="could not exchange large messages with {peer}",
        label="MTU black hole",
        silences=False,
        mechanisms=(Mechanism.LOSS,),
    )
    PACKET_LOSS = Traits(
        name="packet-loss",
        rank=32,
        role=CauseRole.ROOT,
        symptom="lost packets on its link with {peer}",
        label="packet loss",
        silences=False,
        mechanisms=(Mechanism.LOSS, Mechanism.RATE),
    )
    ONE_WAY_LOSS = Traits(
        name="one-way-loss",
        rank=33,
        role=CauseRole.ROOT,
        symptom="lost packets on its link with {peer}",
        label="one-way loss",
        silences=True,
        mechanisms=(Mechanism.LOSS, Mechanism.RATE),
    )
    UNREACHABLE = Traits(
        name="unreachable",
        rank=34,
        role=CauseRole.ROOT,
        symptom="had no contact with {peer}",
        label="unreachable",
        silences=True,
        mechanisms=(Mechanism.LOSS, Mechanism.KILL),
    )
    RESET = Traits(
        name="reset",
        rank=35,
        role=CauseRole.ROOT,
        symptom="kept losing its connections with {peer}",
        label="connections are reset",
        silences=False,
        mechanisms=(Mechanism.REJECT,),
    )
    REJECTED = Traits(
        name="rejected",
        rank=36,
        role=CauseRole.ROOT,
        symptom="could not open its streams with {peer}",
        label="rejected",
        silences=True,
    )
    SLOW_LINK = Traits(
        name="slow-link",
        rank=37,
        role=CauseRole.ROOT,
        symptom="had a slow link with {peer}",
        label="slow link",
        silences=False,
        mechanisms=(Mechanism.DELAY, Mechanism.RATE),
    )
    SLOW_MONITOR = Traits(
        name="slow-monitor",
        rank=38,
        role=CauseRole.ROOT,
        symptom="waited for raftmon's monitor",
        label="slowed by raftmon's monitor",
        silences=False,
    )
    INJECTED = Traits(
        name="injected",
        rank=40,
        role=CauseRole.STATED,
        symptom="had messages held back",
        label="messages held back by a rule",
        silences=False,
        mechanisms=(Mechanism.MESSAGES,),
    )
    SLOW_LEADER_DISK = Traits(
        name="slow-leader-disk",
        rank=50,
        role=CauseRole.ROOT,
        symptom="sent no heartbeat",
        label="slow leader disk",
        silences=False,
        is_slowness=True,
        mechanisms=(Mechanism.DISK, Mechanism.MAINTENANCE),
    )
    SLOW_DISK = Traits(
        name="slow-disk",
        rank=51,
        role=CauseRole.ROOT,
        symptom="responded late",
        label="slow disk",
        silences=False,
        is_slowness=True,
        mechanisms=(Mechanism.DISK, Mechanism.MAINTENANCE),
    )
    PAUSED = Traits(
        name="paused",
        rank=52,
        role=CauseRole.ROOT,
        symptom="sent nothing",
        label="paused",
        silences=True,
        ends_with_recovery=True,
        mechanisms=(Mechanism.PAUSE,),
    )
    SLOW_PROCESS = Traits(
        name="slow-process",
        rank=53,
        role=CauseRole.ROOT,
        symptom="responded late",
        label="slow process",
        silences=False,
        is_slowness=True,
        mechanisms=(Mechanism.PAUSE, Mechanism.MAINTENANCE),
    )
    CLOCK = Traits(
        name="clock",
        rank=54,
        role=CauseRole.EFFECT,
        symptom="had a wrong clock",
        label="clock differs",
        silences=False,
        explains=False,
        mechanisms=(Mechanism.CLOCK,),
    )
    INJECTED_PACKETS = Traits(
        name="injected-packets",
        rank=55,
        role=CauseRole.ROOT,
        symptom="had packets held back",
        label="packets held back by a rule",
        silences=False,
        mechanisms=(Mechanism.LOSS, Mechanism.DELAY, Mechanism.RATE),
    )
    SNAPSHOT = Traits(
        name="snapshot",
        rank=60,
        role=CauseRole.OPERATION,
        symptom="waited for a snapshot",
        label="snapshot does not complete",
        silences=False,
        ends_with_recovery=True,
    )
    LEARNER = Traits(
        name="learner",
        rank=61,
        role=CauseRole.OPERATION,
        symptom="did not catch up as a learner",
        label="learner does not catch up",
        silences=False,
    )
    NO_ENTRIES = Traits(
        name="no-entries",
        rank=62,
        role=CauseRole.ROOT,
        symptom="got heartbeats but no entries from {peer}",
        label="gets no entries",
        silences=False,
    )
    TRANSFER = Traits(
        name="transfer",
        rank=63,
        role=CauseRole.OPERATION,
        symptom="failed to take over as the leader",
        label="failed leadership transfer",
        silences=False,
        ends_with_recovery=True,
    )
    ELECTIONS = Traits(
        name="elections",
        rank=70,
        role=CauseRole.EFFECT,
        symptom="kept starting elections",
        label="keeps starting elections",
        silences=False,
    )
    MISSING = Traits(
        name="missing",
        rank=80,
        role=CauseRole.UNKNOWN,
        symptom="had no packet",
        label="not in the capture",
        silences=True,
    )
    UNEXPLAINED = Traits(
        name="unexplained",
        rank=81,
        role=CauseRole.UNKNOWN,
        symptom="had failing connections with {peer}",
        label="connections fail",
        silences=False,
    )
    NO_LEADER = Traits(
        name="no-leader",
        rank=82,
        role=CauseRole.UNKNOWN,
        symptom="had no leader",
        label="no leader",
        silences=False,
        ends_with_recovery=True,
    )
    BEHIND = Traits(
        name="behind",
        rank=83,
        role=CauseRole.UNKNOWN,
        symptom="did not keep up",
        label="behind",
        silences=False,
        is_slowness=True,
    )
