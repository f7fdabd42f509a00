"""Lists the causes that an observation leaves possible. A cause leaves the list only by evidence against it."""

from __future__ import annotations

from collections.abc import Iterator

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.observations.observation import EXITS, Observation, Sign
from raftmon.driver.analysis.health.observations.silences import keeps_a_connection
from raftmon.driver.analysis.health.visibility.timing import DRAIN_S, PROMPT_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_STEADY_FACTOR = 1.5  # between the long and the short round trips of a link without a queue
_SIGNS: dict[tuple[Cause, ...], tuple[Sign, ...]] = {
    (Cause.DEAD,): (*EXITS, Sign.LOGGED_DOWNTIME, Sign.HANGS_UP_IN_SILENCE),
    (Cause.DEAD, Cause.REFUSED): (Sign.REFUSES_IN_SILENCE,),
    (Cause.REFUSED, Cause.DEAD): (Sign.REFUSES_WITHOUT_EXIT,),
    (Cause.REFUSED,): (Sign.REFUSES_WHILE_RUNNING, Sign.PORT_IGNORES, Sign.NEVER_RESPONDS),
    (Cause.RESET,): (Sign.RESETS,),
    (Cause.UNREACHABLE,): (Sign.NO_ROUTE, Sign.LOGGED_CUT),
    (Cause.UNREACHABLE, Cause.REFUSED): (Sign.BLACKOUT,),
    (Cause.UNREACHABLE, Cause.ONE_WAY_LOSS, Cause.REFUSED): (
        Sign.NOTHING_LEAVES, Sign.PEER_UNHEARD, Sign.ALL_PEERS_UNHEARD, Sign.UNHEARD),
    (Cause.ONE_WAY_LOSS,): (Sign.BLACKOUT_ONE_WAY, Sign.LOSS_ONE_WAY),
    (Cause.PACKET_LOSS,): (Sign.LOSS,),
    (Cause.PACKET_LOSS, Cause.SLOW_LINK): (Sign.LOSS_OR_REORDERING,),
    (Cause.MTU,): (Sign.LARGE_GAPS, Sign.LARGE_RETRANSMISSIONS),
    (Cause.SLOW_LINK,): (Sign.SLOW_ONE_WAY, Sign.SLOW_ROUND_TRIP),
    (Cause.NARROW_LINK,): (Sign.QUEUE, Sign.POLICER),
    (Cause.MOVED,): (Sign.OTHER_ADDRESS_DIALLED,),
    (Cause.MOVED, Cause.UNRESOLVED, Cause.REFUSED): (Sign.NOT_DIALLED,),
    (Cause.UNRESOLVED, Cause.REFUSED): (Sign.DIALS_NO_PEER,),
    (Cause.CERTIFICATE,): (
        Sign.SERVER_CERTIFICATE_REJECTED, Sign.CLIENT_CERTIFICATE_REJECTED, Sign.MUTUAL_CERTIFICATE_REJECTION),
    (Cause.TLS_MISMATCH,): (Sign.HELLO_REJECTED, Sign.ANSWERS_IN_HTTP, Sign.ANSWERS_IN_TLS),
    (Cause.TLS_MISMATCH, Cause.REJECTED): (Sign.HANGS_UP_ON_HTTP,),
    (Cause.REJECTED,): (Sign.OTHER_ERROR, Sign.HANGS_UP_WHILE_RUNNING),
    (Cause.REJECTED, Cause.CLUSTER_ID, Cause.VERSION): (Sign.HANGS_UP_AFTER_RESPONSE,),
    (Cause.CLUSTER_ID,): (Sign.CLUSTER_ID_ERROR,),
    (Cause.VERSION,): (Sign.VERSION_ERROR,),
    (Cause.REMOVED_MEMBER,): (Sign.REMOVED_ERROR, Sign.LEADER_REMOVED),
    (Cause.REMOVED_MEMBER, Cause.CLUSTER_ID): (Sign.UNKNOWN_CALLER,),
    (Cause.PAUSED,): (Sign.SILENCE, Sign.LOGGED_PAUSE),
    (Cause.PAUSED, Cause.SLOW_DISK): (Sign.BRIEF_SILENCE,),
    (Cause.SLOW_DISK,): (Sign.FOLLOWER_STOPS, Sign.LEADER_STOPS, Sign.STALLS_AT_WRITES),
    (Cause.SLOW_DISK, Cause.SLOW_PROCESS): (Sign.STALLS, Sign.COMMITS_STOP),
    (Cause.SLOW_PROCESS,): (Sign.STALLS_WITHOUT_DISK,),
    (Cause.ALARM,): (Sign.NOSPACE_ALARM, Sign.CORRUPT_ALARM, Sign.ALARM_SIZED_ENTRIES),
    (Cause.CLOCK,): (Sign.CLOCK,),
    (Cause.INJECTED,): (Sign.HELD_MESSAGES,),
    (Cause.INJECTED_PACKETS,): (Sign.HELD_PACKETS,),
    (Cause.ELECTIONS,): (Sign.CAMPAIGNS, Sign.CAMPAIGNS_AGAINST_LEADER, Sign.CAMPAIGNS_BETWEEN_HEARTBEATS),
    (Cause.TRANSFER,): (Sign.TRANSFER_LOST, Sign.TRANSFER_IGNORED),
    (Cause.LEARNER,): (Sign.LEARNER_BEHIND,),
    (Cause.NO_ENTRIES,): (Sign.ONLY_HEARTBEATS,),
    (Cause.SNAPSHOT,): (Sign.SNAPSHOT_UNACKNOWLEDGED, Sign.SNAPSHOT_INCOMPLETE, Sign.REPEATED_UPLOADS),
    (Cause.MISSING,): (Sign.NO_PACKETS, Sign.ABSENT),
    (Cause.UNEXPLAINED,): (Sign.DIALS_FAIL,),
    (Cause.BEHIND,): (Sign.LATE_DELIVERIES, Sign.NO_MESSAGES, Sign.LACKS_ENTRIES),
    (Cause.NO_LEADER,): (Sign.NO_LEADER, Sign.NO_LEADER_HERE),
}  # fmt: skip
CAUSES = {sign: causes for causes, signs in _SIGNS.items() for sign in signs}
"""What each sign points to, the likeliest first. A sign without a cause is only a note."""


def list_causes(observation: Observation) -> tuple[Cause, ...]:
    """Return the causes of an observation's sign. The disk of a leader is a cause of its own."""
    disk = Cause.SLOW_LEADER_DISK if observation.waits and observation.waits.has_led else Cause.SLOW_DISK
    return tuple(disk if each is Cause.SLOW_DISK else each for each in CAUSES[observation.sign])


def list_look_alikes(traffic: PeerTraffic, observation: Observation, cause: Cause) -> Iterator[Cause]:
    """Yield the further causes that can look like ``cause``, unless this recording has evidence against them."""
    # etcd answers probes and sends keepalives without its disk. No other system is known to.
    if cause in (Cause.PAUSED, Cause.SLOW_PROCESS) and not traffic.is_etcd:
        has_led = observation.member in traffic.find_leaders(observation.period.widen(traffic.stall_s))
        yield Cause.SLOW_LEADER_DISK if has_led else Cause.SLOW_DISK
    if cause in (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK) and not traffic.is_etcd:
        yield Cause.SLOW_PROCESS
    if observation.sign is Sign.BLACKOUT and not traffic.is_from_monitor:  # the peer may have had nothing new to send
        yield Cause.ONE_WAY_LOSS

    own = [sent.during(observation.period) for link, sent in traffic.links.items() if link[0] == observation.member]
    if cause is Cause.PAUSED and any(sent.missing_bytes.any() for sent in own):  # it wrote, but that did not arrive
        yield Cause.MTU
    if observation.sign is Sign.BRIEF_SILENCE and not traffic.is_etcd:
        later = Interval(observation.period.start_s + PROMPT_S, observation.period.end_s + DRAIN_S)
        if not keeps_a_connection(traffic, observation.member, later):  # its host may have been off
            yield Cause.UNREACHABLE
    if cause is Cause.SLOW_LINK and observation.link in traffic.links:
        trips = [
            traffic.round_trips[link].during(observation.period) for link in (observation.link, observation.link[::-1])
        ]
        slow = max(trips, key=lambda each: each.median_s)
        if slow.quantile(0.9) > _STEADY_FACTOR * slow.quantile(0.1):
            yield Cause.NARROW_LINK

    # These only restate their observation.
    if cause is Cause.MISSING:
        yield Cause.UNREACHABLE
        yield from (Cause.MOVED,) if observation.sign is Sign.ABSENT else (Cause.DEAD, Cause.PAUSED)
    if cause is Cause.UNEXPLAINED:
        yield from (Cause.REFUSED, Cause.PACKET_LOSS, Cause.DEAD)
    if cause is Cause.BEHIND and observation.sign is Sign.LATE_DELIVERIES:
        yield from (Cause.SLOW_LINK, Cause.PACKET_LOSS)
    elif cause is Cause.BEHIND:
        yield from (Cause.SLOW_DISK, Cause.PAUSED, Cause.UNREACHABLE)
