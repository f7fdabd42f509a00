"""Reads from a run's log when a process was down or stood still, and when a sender dropped its packets."""

from __future__ import annotations

from collections.abc import Iterator

from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic


def find_logged_downtimes(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the downtimes. A node that never comes back, and that no peer misses, has left the cluster."""
    for halt in traffic.run.log.downtimes:
        period = traffic.to_period(halt.signalled_ns, halt.stop_ns).clip(traffic.period)
        if halt.node not in traffic.members or period.length_s <= 0:
            continue
        if halt.stop_ns is not None or _is_missed(traffic, halt.node, period):
            yield Symptom(Sign.LOGGED_DOWNTIME, period, member=halt.node)


def _is_missed(traffic: PeerTraffic, member: str, downtime: Interval) -> bool:
    later = Interval(downtime.start_s + STALL_S, downtime.end_s)
    received = (sent.during(later) for link, sent in traffic.links.items() if link[1] == member)
    return any(sent.is_dial.any() for sent in received)


def find_logged_pauses(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the pauses. If all members stand still, no packet shows them."""
    for halt in traffic.run.log.pauses:
        period = traffic.to_period(halt.start_ns, halt.stop_ns).clip(traffic.period)
        if halt.node in traffic.members and period.length_s >= STALL_S:
            yield Symptom(Sign.LOGGED_PAUSE, period, member=halt.node)


def find_sender_cuts(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the cuts at the sender. They leave no packet to see."""
    for cut in traffic.run.log.sender_cuts:
        period = traffic.to_period(cut.start_ns, cut.stop_ns).clip(traffic.period)
        for link in traffic.links:
            if "->".join(link) in cut.links and period.length_s >= STALL_S / 2:
                yield Symptom(Sign.LOGGED_CUT, period, link=link, is_directed=False)
