"""Detects a process that has ended or stands still: from a run's log, or because it writes nothing at all."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, Series, merge_series
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, MOMENT_S, PROMPT_S, STALL_S, START_S
from raftmon.driver.analysis.health.visibility.traffic import STREAMS, PeerTraffic
from raftmon.monitor.packets.view import FIN, RST, SYN

_MIN_PROMPTS = 6  # ignored heartbeats, of the ten in an election timeout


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


def find_silences(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which a member's kernel acknowledged data, and its process wrote not even a keepalive."""
    for member in traffic.members:
        received = [sent for link, sent in traffic.links.items() if link[1] == member and _can_reply(traffic, link)]
        for gap in traffic.signs_of_life[member].find_gaps(traffic.period, STALL_S):
            meanwhile = (sent.during(gap.widen(-PROMPT_S / 2)) for sent in received)
            ignored = merge_series(sent[sent.is_new_data & (sent.wait_s < PROMPT_S)] for sent in meanwhile)
            if not ignored or not _had_to_write(traffic, member, gap, ignored) or _is_starting(traffic, member, gap):
                continue
            closed = _find_restart(traffic, member, Interval(gap.start_s - MOMENT_S, ignored.period.end_s))
            if closed and gap.start_s > traffic.period.start_s:
                yield Symptom(Sign.SILENCE_AFTER_EXIT, gap, closed.cite(), member=member)
            elif not closed and gap.length_s >= KEEPALIVE_S:
                yield Symptom(Sign.SILENCE, gap, ignored.cite(), member=member)


def _had_to_write(traffic: PeerTraffic, member: str, gap: Interval, delivered: Series) -> bool:
    """Whether a member was reachable during a gap. Only etcd is known to write without being asked."""
    was_leader = member in traffic.find_leaders(Interval(gap.start_s - STALL_S, gap.start_s))
    if traffic.is_etcd and was_leader and delivered.period.end_s > gap.end_s - STALL_S:
        return True
    if delivered.period.length_s < gap.length_s / 3:
        return False
    if traffic.is_etcd:
        return delivered.period.length_s >= STALL_S or delivered.count_ticks() >= _MIN_PROMPTS
    prompts = [each.requests.during(gap) for each in traffic.replications if each.follower == member]
    before = traffic.signs_of_life[member].during(Interval(gap.start_s - STALL_S / 2, gap.start_s))
    is_prompted = merge_series(prompts if traffic.replications else [delivered]).count_ticks() >= _MIN_PROMPTS
    return is_prompted and before.count_ticks() > 2 and gap.length_s >= traffic.silence_s


def _can_reply(traffic: PeerTraffic, link: Link) -> bool:
    """Whether a link's target can write to its source at all. In etcd, the source must dial it for that."""
    if not traffic.is_etcd or link[0] == UNKNOWN_PEER:
        return True
    return bool(np.isin(traffic.links[link].port, traffic.network.ports).any())


def _is_starting(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether a silence precedes the member's first stream. A server listens for a while before it responds."""
    streams = (each for link, own in traffic.streams.items() if link[0] == member for each in own)
    has_served = any(each.data.period.start_s <= gap.start_s + MOMENT_S for each in streams)
    is_bounded = gap.end_s < traffic.period.end_s or gap.start_s > traffic.period.start_s + STALL_S

    # A process that was paused before the recording began has connections from that time.
    received = [each for link, each in traffic.links.items() if link[1] == member]
    is_young = traffic.is_etcd and is_bounded and gap.length_s <= START_S and not has_served
    return is_young and all(np.isin(each.flow[each.is_new_data], each.flow[each.has(SYN)]).all() for each in received)


def _find_restart(traffic: PeerTraffic, member: str, period: Interval) -> Series | None:
    """Return the signs that a member's process ended. Its successor listens for a while before it responds."""
    for link in traffic.links:
        if link[0] == member:
            sent = traffic.links[link].during(period)
            closed = sent[sent.has(FIN | RST) & (sent.time_s == sent.closed_s)]
            accepted = sent[sent.has(SYN) & ~sent.is_dial]
            if len(closed) >= STREAMS and accepted.during(Interval(closed.period.start_s, period.end_s)):
                return closed
    return None
