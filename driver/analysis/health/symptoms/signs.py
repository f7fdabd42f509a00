"""The kinds of symptoms, and the causes that can produce each."""

# ruff: noqa: PIE796 (the causes of a sign are not its value)

from __future__ import annotations

from enum import Enum
from typing import Self

from raftmon.driver.analysis.health.causes import Cause


class Sign(Enum):
    """A kind of symptom. ``causes`` can produce it, the likeliest first. A sign without any is only a note."""

    causes: tuple[Cause, ...]

    def __new__(cls, *causes: Cause) -> Self:
        sign = object.__new__(cls)
        sign._value_ = len(cls.__members__)  # signs with the same causes stay distinct
        sign.causes = causes
        return sign

    # halts.py
    LOGGED_DOWNTIME = (Cause.DEAD,)
    LOGGED_CUT = (Cause.UNREACHABLE,)
    LOGGED_PAUSE = (Cause.PAUSED,)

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

    # removals.py
    REMOVED = ()
    NO_LONGER_DIALLED = ()
    LEADER_REMOVED = (Cause.REMOVED_MEMBER,)

    # statements.py
    NOSPACE_ALARM = (Cause.ALARM,)
    CORRUPT_ALARM = (Cause.ALARM,)
    ALARM_SIZED_ENTRIES = (Cause.ALARM,)
    CLOCK_BEHIND = (Cause.CLOCK,)
    CLOCK_AHEAD = (Cause.CLOCK,)
    HELD_MESSAGES = (Cause.INJECTED,)
    HELD_PACKETS = (Cause.INJECTED_PACKETS,)  # step 4 measures them, and only where there is another symptom

    # membership.py
    STATES_OTHER_ADDRESS = (Cause.MOVED,)
    OTHER_ADDRESS_DIALLED = (Cause.MOVED,)
    DIALS_NOBODY = (Cause.UNRESOLVED, Cause.REFUSED)
    NOT_DIALLED = (Cause.MOVED, Cause.UNRESOLVED, Cause.REFUSED)
    ABSENT = (Cause.MISSING,)
    PERHAPS_OUT_OF_SIGHT = ()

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

    # black_holes.py
    LARGE_GAPS = (Cause.MTU,)
    LARGE_RETRANSMISSIONS = (Cause.MTU,)

    # latency.py
    SLOW_ONE_WAY = (Cause.SLOW_LINK,)
    SLOW_ROUND_TRIP = (Cause.SLOW_LINK,)
    STEADY_DISTANCE = ()

    # bandwidth.py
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

    # snapshots.py
    SNAPSHOT_UNACKNOWLEDGED = (Cause.SNAPSHOT,)
    SNAPSHOT_INCOMPLETE = (Cause.SNAPSHOT,)
    REPEATED_UPLOADS = (Cause.SNAPSHOT,)
    SNAPSHOT_FLOWS = ()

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


SILENCES = {
    Sign.SILENCE_AFTER_EXIT: "it closed its connections",
    Sign.REFUSES_AFTER_EXIT: "it closed its connections, and its port refused new ones",
    Sign.REFUSES_WITHOUT_EXIT: "it closed no connection, and its port refused new ones",
    Sign.REFUSES_IN_SILENCE: "its port refused connections",
    Sign.SILENCE: "its kernel acknowledged data",
    Sign.NO_ROUTE: "ICMP reported no route to it",
    Sign.NOTHING_LEAVES: "it acknowledged nothing, and closed no connection",
    Sign.PEER_UNHEARD: "it acknowledged nothing, and closed no connection",
    Sign.NO_PACKETS: "it closed no connection",
    Sign.UNHEARD: "it closed no connection",
}
"""The signs of a member that wrote nothing, and what its host did meanwhile."""
