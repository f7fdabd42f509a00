"""All detectors, what each needs to see, and what each examines of which members."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from raftmon.driver.analysis.health.observations import (
    connections,
    elections,
    handshakes,
    lag,
    latency,
    lateness,
    losses,
    membership,
    silences,
    statements,
)
from raftmon.driver.analysis.health.observations.observation import Observation
from raftmon.driver.analysis.health.observations.waits import shows_majority
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight

DETECTORS: dict[Callable[[PeerTraffic], Iterable[Observation]], Sight] = {
    statements.find_logged_downtimes: Sight.ANY,
    statements.find_sender_cuts: Sight.ANY,
    statements.find_logged_pauses: Sight.ANY,
    statements.find_alarms: Sight.ETCD,
    statements.find_encrypted_alarms: Sight.ETCD | Sight.TLS | Sight.TCPDUMP,
    statements.find_wrong_clocks: Sight.ETCD,
    statements.find_held_messages: Sight.ANY,
    silences.find_silences: Sight.BOTH_DIRECTIONS,
    membership.find_removals: Sight.ANY,
    membership.find_moved_members: Sight.ETCD | Sight.PAIRED,
    membership.find_absent_members: Sight.ANY,
    connections.find_refusals: Sight.ANY,
    connections.find_filtered_ports: Sight.ANY,
    connections.find_failing_dials: Sight.BOTH_DIRECTIONS,
    connections.find_resets: Sight.ANY,
    connections.find_rejections: Sight.ANY,
    handshakes.find_failed_handshakes: Sight.ANY,
    handshakes.find_ignored_requests: Sight.ETCD | Sight.BOTH_DIRECTIONS | Sight.TCPDUMP,
    handshakes.find_hidden_rejections: Sight.TLS,
    handshakes.find_unknown_callers: Sight.ETCD | Sight.TLS | Sight.PAIRED,
    losses.find_blackouts: Sight.ANY,
    losses.find_lossy_links: Sight.ANY,
    losses.find_black_holes: Sight.BOTH_DIRECTIONS,
    latency.find_slow_links: Sight.BOTH_DIRECTIONS,
    latency.find_narrow_links: Sight.BOTH_DIRECTIONS,
    latency.find_policed_links: Sight.BOTH_DIRECTIONS,
    lateness.find_late_members: Sight.BOTH_DIRECTIONS,
    lag.find_failed_snapshots: Sight.RESPONSE_TERMS,
    lag.find_repeated_uploads: Sight.ETCD | Sight.TLS,
    elections.find_short_timeouts: Sight.ANY,
    elections.find_repeated_elections: Sight.ANY,
    elections.find_failed_transfers: Sight.MESSAGES,
    elections.find_missing_leaders: Sight.BOTH_DIRECTIONS | Sight.PAIRED,
    lag.find_stuck_learners: Sight.MESSAGES | Sight.RESPONSE_TERMS,
    lag.find_starved_followers: Sight.MESSAGES | Sight.RESPONSE_TERMS,
    lag.find_stragglers: Sight.MESSAGES | Sight.RESPONSE_TERMS | Sight.BOTH_DIRECTIONS,
    lag.find_silent_members: Sight.ETCD | Sight.PAIRED | Sight.BOTH_DIRECTIONS,
}


def observe(traffic: PeerTraffic) -> list[Observation]:
    """Return the observations of what is visible."""
    observations: list[Observation] = []
    for detect in DETECTORS:
        if _runs(traffic, detect):
            observations += detect(traffic)
    return [
        each for each in observations if traffic.foreign.isdisjoint(each.ends) and not traffic.is_in_gap(each.period)
    ]


def list_examined(traffic: PeerTraffic, member: str) -> Iterator[str]:
    """Yield what was examined of a member: its detector ran, and the recording has what that measures."""
    has_packets = any(member in link for link in traffic.links)
    led = [each for each in traffic.rhythms if each.leader == member and each.replies]
    states_index = bool(traffic.matches[member]) or not traffic.replications  # some responses state none
    followed = [each for each in traffic.rhythms if each.follower == member and each.replies and states_index]
    has_written = Sight.RESPONSE_TERMS in traffic.sight and any(each.entries for each in followed)
    has_synced = traffic.is_etcd and any(each.entries for each in led)  # others may write an entry before they send it
    topics = {
        "connections": (connections.find_refusals, has_packets),
        "silences": (silences.find_silences, has_packets),
        "loss": (losses.find_black_holes, has_packets),
        "delay": (latency.find_slow_links, has_packets),
        "lag": (lag.find_stragglers, followed),
        "missed heartbeats": (lateness.find_late_members, led),
        "stalled commits": (lateness.find_late_members, any(shows_majority(traffic, each) for each in led)),
        "slow writes": (lateness.find_late_members, has_written or has_synced),
        "elections": (elections.find_repeated_elections, traffic.replications),
    }
    return (topic for topic, (detect, has_input) in topics.items() if has_input and _runs(traffic, detect))


def _runs(traffic: PeerTraffic, detect: Callable[[PeerTraffic], Iterable[Observation]]) -> bool:
    return detect in DETECTORS and DETECTORS[detect] in traffic.sight
