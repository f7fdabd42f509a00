"""The result of a detector: a symptom. Its sign says what was observed, and which causes can produce that."""

# ruff: noqa: PIE796 (the causes of a sign are not its value)

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from enum import Enum
from typing import Self

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Citation, Interval
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.waits import Waits


class Sign(Enum):
    """A kind of symptom. ``causes`` can produce it, the likeliest first. A sign without any is only a note."""

    causes: tuple[Cause, ...]

    def __new__(cls, *causes: Cause) -> Self:
        sign = object.__new__(cls)
        sign._value_ = len(cls.__members__)  # signs with the same causes stay distinct
        sign.causes = causes
        return sign

    # silences.py
    SILENCE_AFTER_EXIT = (Cause.DEAD,)
    REFUSES_AFTER_EXIT = (Cause.DEAD,)
    REFUSES_WITHOUT_EXIT = (Cause.REFUSED, Cause.DEAD)
    REFUSES_IN_SILENCE = (Cause.DEAD, Cause.REFUSED)
    SILENCE = (Cause.PAUSED,)
    NO_ROUTE = (Cause.UNREACHABLE,)
    NOTHING_LEAVES = (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS, Cause.REFUSED)
    PEER_UNHEARD = (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS, Cause.REFUSED)
    MOST_PEERS_UNHEARD = (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS, Cause.REFUSED)  # step 4 makes these two
    MOST_PEERS_REFUSE = (Cause.REFUSED,)
    NO_PACKETS = (Cause.MISSING,)
    UNHEARD = (Cause.UNREACHABLE,)

    # statements.py
    LOGGED_DOWNTIME = (Cause.DEAD,)
    LOGGED_CUT = (Cause.UNREACHABLE,)
    LOGGED_PAUSE = (Cause.PAUSED,)
    NOSPACE_ALARM = (Cause.ALARM,)
    CORRUPT_ALARM = (Cause.ALARM,)
    ALARM_SIZED_ENTRIES = (Cause.ALARM,)
    CLOCK = (Cause.CLOCK,)
    HELD_MESSAGES = (Cause.INJECTED,)
    HELD_PACKETS = (Cause.INJECTED_PACKETS,)  # step 4 measures them, and only where there is another symptom

    # membership.py
    STATES_OTHER_ADDRESS = (Cause.MOVED,)
    OTHER_ADDRESS_DIALLED = (Cause.MOVED,)
    DIALS_NOBODY = (Cause.UNRESOLVED, Cause.REFUSED)
    NOT_DIALLED = (Cause.MOVED, Cause.UNRESOLVED, Cause.REFUSED)
    ABSENT = (Cause.MISSING,)
    PERHAPS_OUT_OF_SIGHT = ()
    REMOVED = ()
    NO_LONGER_DIALLED = ()
    LEADER_REMOVED = (Cause.REMOVED_MEMBER,)

    # connections.py
    REFUSES_WHILE_RUNNING = (Cause.REFUSED,)
    SHUTS_DOWN = (Cause.DEAD,)
    PORT_IGNORES = (Cause.REFUSED,)
    DIALS_FAIL = (Cause.UNEXPLAINED,)
    RESETS = (Cause.RESET,)
    CLUSTER_ID_ERROR = (Cause.CLUSTER_ID,)
    REMOVED_ERROR = (Cause.REMOVED_MEMBER,)
    VERSION_ERROR = (Cause.VERSION,)
    OTHER_ERROR = (Cause.REJECTED,)

    # handshakes.py
    SERVER_CERTIFICATE_REJECTED = (Cause.CERTIFICATE,)
    CLIENT_CERTIFICATE_REJECTED = (Cause.CERTIFICATE,)
    BOTH_CERTIFICATES_REJECTED = (Cause.CERTIFICATE,)
    ALL_CERTIFICATES_REJECTED = (Cause.CERTIFICATE,)
    HELLO_REJECTED = (Cause.TLS_MISMATCH,)
    ANSWERS_IN_HTTP = (Cause.TLS_MISMATCH,)
    ANSWERS_IN_TLS = (Cause.TLS_MISMATCH,)
    HANGS_UP_IN_SILENCE = (Cause.DEAD,)
    HANGS_UP_ON_HTTP = (Cause.TLS_MISMATCH, Cause.REJECTED)
    HANGS_UP_WHILE_RUNNING = (Cause.REJECTED,)
    HANGS_UP_AFTER_RESPONSE = (Cause.REJECTED, Cause.CLUSTER_ID, Cause.VERSION)
    NEVER_RESPONDS = (Cause.REFUSED,)
    UNKNOWN_CALLER = (Cause.REMOVED_MEMBER, Cause.CLUSTER_ID)

    # losses.py
    BLACKOUT_ONE_WAY = (Cause.ONE_WAY_LOSS,)
    BLACKOUT = (Cause.UNREACHABLE, Cause.REFUSED)
    LOSS_ONE_WAY = (Cause.ONE_WAY_LOSS,)
    LOSS = (Cause.PACKET_LOSS,)
    LOSS_OR_REORDERING = (Cause.PACKET_LOSS, Cause.SLOW_LINK)
    LARGE_GAPS = (Cause.MTU,)
    LARGE_RETRANSMISSIONS = (Cause.MTU,)

    # latency.py
    SLOW_ONE_WAY = (Cause.SLOW_LINK,)
    SLOW_ROUND_TRIP = (Cause.SLOW_LINK,)
    STEADY_DISTANCE = ()
    QUEUE = (Cause.NARROW_LINK,)
    POLICER = (Cause.NARROW_LINK,)

    # lateness.py
    BRIEF_SILENCE = (Cause.PAUSED, Cause.SLOW_DISK)
    FOLLOWER_STOPS = (Cause.SLOW_DISK,)
    LEADER_STOPS = (Cause.SLOW_LEADER_DISK,)
    STALLS_WITHOUT_DISK = (Cause.SLOW_PROCESS,)
    STALLS_AT_WRITES = (Cause.SLOW_DISK,)
    STALLS = (Cause.SLOW_DISK, Cause.SLOW_PROCESS)
    LATE_DELIVERIES = (Cause.BEHIND,)
    STRAY_WAITS = ()

    # elections.py
    CAMPAIGNS = (Cause.ELECTIONS,)
    CAMPAIGNS_AGAINST_LEADER = (Cause.ELECTIONS,)
    CAMPAIGNS_BETWEEN_HEARTBEATS = (Cause.ELECTIONS,)
    RARE_HEARTBEATS = ()
    TRANSFER_LOST = (Cause.TRANSFER,)
    TRANSFER_IGNORED = (Cause.TRANSFER,)
    NO_LEADER = (Cause.NO_LEADER,)
    NO_LEADER_HERE = (Cause.NO_LEADER,)

    # lag.py
    LEARNER_BEHIND = (Cause.LEARNER,)
    ONLY_HEARTBEATS = (Cause.NO_ENTRIES,)
    NO_MESSAGES = (Cause.BEHIND,)
    LACKS_ENTRIES = (Cause.BEHIND,)
    SNAPSHOT_UNACKNOWLEDGED = (Cause.SNAPSHOT,)
    SNAPSHOT_INCOMPLETE = (Cause.SNAPSHOT,)
    REPEATED_UPLOADS = (Cause.SNAPSHOT,)
    SNAPSHOT_FLOWS = ()


SILENCES = {
    Sign.SILENCE_AFTER_EXIT: "it closed its connections",
    Sign.REFUSES_AFTER_EXIT: "it closed its connections, and its port refused new ones",
    Sign.REFUSES_WITHOUT_EXIT: "it closed no connection, and its port refused new ones",
    Sign.REFUSES_IN_SILENCE: "its port refused connections",
    Sign.SILENCE: "its kernel acknowledged data",
    Sign.NO_ROUTE: "ICMP reported no route to it",
    Sign.NOTHING_LEAVES: "it acknowledged nothing, and closed no connection",
    Sign.PEER_UNHEARD: "it acknowledged nothing, and closed no connection",
    Sign.NO_PACKETS: "no packet of its host was seen",
    Sign.UNHEARD: "no packet of its host was seen",
}
"""The signs of a member that wrote nothing, and what its host did meanwhile."""


@dataclass(frozen=True, slots=True, eq=False)
class Symptom:
    """Something that was observed of a member or a link. With only a ``link``, step 4 decides which end to name."""

    sign: Sign
    period: Interval
    evidence: Citation | None = None
    _: KW_ONLY

    # Where
    member: str = ""
    link: Link | None = None
    is_directed: bool = True  # whether the direction of ``link`` is known
    others: tuple[str, ...] = ()  # further members that have this symptom
    peers: tuple[str, ...] = ()  # members that are involved, such as the leader
    witness: str = ""  # another member, whose own trouble would distort the measurement
    former_name: str = ""  # under which a member that has moved is still dialled

    # Its size. An injection that is much smaller does not explain it.
    delay_s: float = 0.0  # the median, if something is late again and again
    usual_s: float = 0.0  # what that is compared with
    loss: float = 0.0  # the share of the link's packets
    size_bytes: int = 0
    bytes_per_s: float = 0.0

    # Further evidence
    waits: Waits | None = None  # of which it consists
    proof: int = 0  # a packet that rules out another cause
    port: int = 0
    stated: str = ""  # what a server, a rule or the user stated, such as an error or the kind of a message
    action: str = ""  # of a rule
    known_causes: tuple[Cause, ...] = ()  # by a run's records, if these differ from the sign's

    @property
    def causes(self) -> tuple[Cause, ...]:
        """Those of its sign. The disk of a leader is a cause of its own."""
        disk = Cause.SLOW_LEADER_DISK if self.waits and self.waits.has_led else Cause.SLOW_DISK
        return self.known_causes or tuple(disk if each is Cause.SLOW_DISK else each for each in self.sign.causes)

    @property
    def is_logged(self) -> bool:
        """Whether the period is exact, because it is from a run's log."""
        return self.sign in (Sign.LOGGED_DOWNTIME, Sign.LOGGED_PAUSE)

    @property
    def ends(self) -> set[str]:
        """The members that have it, and the ends of its link."""
        return {self.member, *self.others, *(self.link or ())} - {""}
