"""All detectors, and what each needs to see."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from raftmon.driver.analysis.health.symptoms import (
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
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight

DETECTORS: dict[Callable[[PeerTraffic], Iterable[Symptom]], Sight] = {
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
    elections.find_rare_heartbeats: Sight.ETCD,
    elections.find_short_timeouts: Sight.ANY,
    elections.find_repeated_elections: Sight.ANY,
    elections.find_failed_transfers: Sight.MESSAGES,
    elections.find_missing_leaders: Sight.BOTH_DIRECTIONS | Sight.PAIRED,
    lag.find_stuck_learners: Sight.MESSAGES | Sight.RESPONSE_TERMS,
    lag.find_starved_followers: Sight.MESSAGES | Sight.RESPONSE_TERMS,
    lag.find_stragglers: Sight.MESSAGES | Sight.RESPONSE_TERMS | Sight.BOTH_DIRECTIONS,
    lag.find_silent_members: Sight.ETCD | Sight.PAIRED | Sight.BOTH_DIRECTIONS,
}


def observe(traffic: PeerTraffic) -> list[Symptom]:
    """Return the symptoms of what is visible."""
    symptoms: list[Symptom] = []
    for detect, needs in DETECTORS.items():
        if needs in traffic.sight:
            symptoms += detect(traffic)
    return [each for each in symptoms if traffic.foreign.isdisjoint(each.ends) and not traffic.is_in_gap(each.period)]
