"""The causes that a finding can have, each as one record. docs/reference/causes.md has the evidence for each."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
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


@dataclass(frozen=True, slots=True)
class Traits:
    """All that the ranking, the wording and the report know about a cause."""

    name: str  # in JSON
    label: str  # in the headline, and on the member's lane in the report
    symptom: str  # the words after the member's name; may contain {peer}
    _: KW_ONLY
    role: CauseRole = CauseRole.ROOT
    silences: bool = False  # the member cannot vote on the affected links meanwhile
    explains: bool = True  # whether it can produce the signs of other causes at all
    is_slowness: bool = False  # a member that stops or starts shows it too
    ends_with_recovery: bool = False  # otherwise its period ends with its last sign
    mechanisms: tuple[Mechanism, ...] = ()  # by which a fault or a rule produces it; empty if it can follow from any

    @property
    def is_root(self) -> bool:
        """Whether it needs no other cause."""
        return self.role in (CauseRole.STATED, CauseRole.ROOT)


class Cause(StrEnum):
    """Why a member is in trouble. A cause can explain the signs of those after it, as a narrow link drops packets."""

    traits: Traits
    rank: int  # its position here

    def __new__(cls, traits: Traits) -> Self:
        cause = str.__new__(cls, traits.name)
        cause._value_ = traits.name
        cause.traits = traits
        cause.rank = len(cls.__members__)
        return cause

    REMOVED_MEMBER = Traits(
        "removed-member",
        "removed member",
        "contacted {peer} after its removal",
        role=CauseRole.STATED,
        silences=True,
        mechanisms=(Mechanism.MEMBERS,),
    )
    CLUSTER_ID = Traits(
        "cluster-id",
        "cluster ID mismatch",
        "belonged to another cluster than {peer}",
        role=CauseRole.STATED,
        silences=True,
    )
    VERSION = Traits(
        "version", "version mismatch", "was incompatible with {peer}", role=CauseRole.STATED, silences=True
    )
    ALARM = Traits("alarm", "alarm", "raised an alarm", role=CauseRole.STATED, explains=False)
    UNRESOLVED = Traits("unresolved", "peer's name not resolved", "opened no connection to {peer}")
    MOVED = Traits("moved", "wrong peer address", "was not reached at its peer URL")
    TLS_MISMATCH = Traits("tls-mismatch", "TLS settings differ", "could not agree on TLS with {peer}", silences=True)
    CERTIFICATE = Traits("certificate", "certificate rejected", "failed its TLS handshakes with {peer}", silences=True)
    DEAD = Traits("dead", "dead", "was down", silences=True, ends_with_recovery=True, mechanisms=(Mechanism.KILL,))
    REFUSED = Traits(
        "refused",
        "refuses connections",
        "lacked connections with {peer}",
        silences=True,
        mechanisms=(Mechanism.REJECT,),
    )
    NARROW_LINK = Traits("narrow-link", "narrow link", "had a congested link with {peer}", mechanisms=(Mechanism.RATE,))
    MTU = Traits("mtu", "MTU black hole", "could not exchange large messages with {peer}", mechanisms=(Mechanism.LOSS,))
    PACKET_LOSS = Traits(
        "packet-loss",
        "packet loss",
        "lost packets on its link with {peer}",
        mechanisms=(Mechanism.LOSS, Mechanism.RATE),
    )
    ONE_WAY_LOSS = Traits(
        "one-way-loss",
        "one-way loss",
        "lost packets on its link with {peer}",
        silences=True,
        mechanisms=(Mechanism.LOSS, Mechanism.RATE),
    )
    UNREACHABLE = Traits(
        "unreachable",
        "unreachable",
        "had no contact with {peer}",
        silences=True,
        mechanisms=(Mechanism.LOSS, Mechanism.KILL),
    )
    RESET = Traits(
        "reset", "connections are reset", "kept losing its connections with {peer}", mechanisms=(Mechanism.REJECT,)
    )
    REJECTED = Traits("rejected", "rejected", "could not open its streams with {peer}", silences=True)
    SLOW_LINK = Traits(
        "slow-link", "slow link", "had a slow link with {peer}", mechanisms=(Mechanism.DELAY, Mechanism.RATE)
    )
    SLOW_MONITOR = Traits("slow-monitor", "slowed by raftmon's monitor", "waited for raftmon's monitor")
    INJECTED = Traits(
        "injected",
        "messages held back by a rule",
        "had messages held back",
        role=CauseRole.STATED,
        mechanisms=(Mechanism.MESSAGES,),
    )
    SLOW_LEADER_DISK = Traits(
        "slow-leader-disk",
        "slow leader disk",
        "sent no heartbeat",
        is_slowness=True,
        mechanisms=(Mechanism.DISK, Mechanism.MAINTENANCE),
    )
    SLOW_DISK = Traits(
        "slow-disk", "slow disk", "responded late", is_slowness=True, mechanisms=(Mechanism.DISK, Mechanism.MAINTENANCE)
    )
    PAUSED = Traits(
        "paused", "paused", "sent nothing", silences=True, ends_with_recovery=True, mechanisms=(Mechanism.PAUSE,)
    )
    SLOW_PROCESS = Traits(
        "slow-process",
        "slow process",
        "responded late",
        is_slowness=True,
        mechanisms=(Mechanism.PAUSE, Mechanism.MAINTENANCE),
    )
    CLOCK = Traits(
        "clock",
        "clock differs",
        "had a wrong clock",
        role=CauseRole.EFFECT,
        explains=False,
        mechanisms=(Mechanism.CLOCK,),
    )
    INJECTED_PACKETS = Traits(
        "injected-packets",
        "packets held back by a rule",
        "had packets held back",
        mechanisms=(Mechanism.LOSS, Mechanism.DELAY, Mechanism.RATE),
    )
    SNAPSHOT = Traits(
        "snapshot",
        "snapshot does not complete",
        "waited for a snapshot",
        role=CauseRole.OPERATION,
        ends_with_recovery=True,
    )
    LEARNER = Traits("learner", "learner does not catch up", "did not catch up as a learner", role=CauseRole.OPERATION)
    NO_ENTRIES = Traits("no-entries", "gets no entries", "got heartbeats but no entries from {peer}")
    TRANSFER = Traits(
        "transfer",
        "failed leadership transfer",
        "failed to take over as the leader",
        role=CauseRole.OPERATION,
        ends_with_recovery=True,
    )
    ELECTIONS = Traits("elections", "keeps starting elections", "kept starting elections", role=CauseRole.EFFECT)
    MISSING = Traits("missing", "not heard", "was not heard", role=CauseRole.UNKNOWN, silences=True)
    UNEXPLAINED = Traits(
        "unexplained", "connections fail", "had failing connections with {peer}", role=CauseRole.UNKNOWN
    )
    NO_LEADER = Traits("no-leader", "no leader", "had no leader", role=CauseRole.UNKNOWN, ends_with_recovery=True)
    BEHIND = Traits("behind", "answers late or never", "did not keep up", role=CauseRole.UNKNOWN, is_slowness=True)


def label_causes(causes: Sequence[Cause]) -> str:
    """Return ``dead or refuses connections``, or ``not heard: unreachable or paused``."""
    first, *others = (cause.traits.label for cause in causes)
    separator = ": " if causes[0].traits.role is CauseRole.UNKNOWN else " or "
    return f"{first}{separator}{' or '.join(others)}" if others else first
