"""The alternatives that a finding may name."""

from raftmon.driver.analysis.health.causes import Cause

_LOOK_ALIKES = {
    Cause.REMOVED_MEMBER: [Cause.CLUSTER_ID],
    Cause.MOVED: [Cause.REFUSED],
    Cause.UNRESOLVED: [Cause.REFUSED, Cause.MOVED],
    Cause.DEAD: [Cause.REFUSED],
    Cause.TLS_MISMATCH: [Cause.REJECTED],
    Cause.UNREACHABLE: [Cause.ONE_WAY_LOSS, Cause.REFUSED],
    Cause.REJECTED: [Cause.CLUSTER_ID, Cause.VERSION],
    Cause.SLOW_LINK: [Cause.PACKET_LOSS, Cause.NARROW_LINK],
    Cause.SLOW_LEADER_DISK: [Cause.PAUSED, Cause.SLOW_PROCESS],
    Cause.SLOW_DISK: [Cause.PAUSED, Cause.SLOW_PROCESS],
}
INDISTINGUISHABLE = frozenset(frozenset((cause, other)) for cause, others in _LOOK_ALIKES.items() for other in others)
"""The pairs of causes that can produce the same packets at one capture point."""
