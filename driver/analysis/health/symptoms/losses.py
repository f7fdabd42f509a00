"""Detects lost packets: all of a link, or a share of them.

A loss behind the capture point shows as a segment without an acknowledgement. A loss before it shows as a gap in the
sequence numbers. If only the capture missed a packet, the receiver acknowledges it, and nothing is retransmitted.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import MEDIAN, Interval
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import STREAMS, PeerTraffic
from raftmon.monitor.packets.view import ACK

LARGE_BYTES = 500
"""Of payload. Every IPv4 path carries smaller packets."""
IN_FLIGHT_S = 0.3
"""For so long after a link has failed or recovered, earlier packets may be under way."""
_MIN_LOSSES = 5  # on separate occasions. One burst is usual
_MIN_LOSS_SHARE = 0.01
_TRIP_TOLERANCE = 1.2  # by this factor one round trip may exceed the previous one


def find_blackouts(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which nothing that a member sent to a peer was acknowledged."""
    for link in traffic.links:
        yield from find_blackouts_of(traffic, link)


def find_blackouts_of(traffic: PeerTraffic, link: Link) -> Iterator[Symptom]:
    """Yield the blackouts of one link."""
    sent = traffic.links[link]
    if not sent.is_repeat.any():
        return
    sent = sent[(sent.is_new | sent.is_repeat) & (sent.wait_s >= 0)]
    is_answered = np.minimum(sent.acked_s, sent.reset_s) - sent.time_s < IN_FLIGHT_S
    trips = traffic.round_trips[link]
    last_trip_s = np.append(0, trips.delay_s)[trips.time_s.searchsorted(sent.time_s)]
    is_answered |= ~np.isnan(sent.round_trip_s) | (sent.wait_s < _TRIP_TOLERANCE * last_trip_s)
    for lost in sent[~is_answered].split(np.inf, sent[is_answered]):
        period = lost.period
        if period.length_s < STALL_S / 2 or lost.is_repeat.sum() < 2 or lost.size.min() >= LARGE_BYTES:
            continue
        recovered_s = min(float(lost.acked_s.min()), traffic.period.end_s)
        if 0 < recovered_s - period.end_s < 2 * STALL_S:
            period = Interval(period.start_s, recovered_s)

        # On a very slow link, the acknowledgements may still be under way.
        round_trip_s = traffic.measure_network_s(link, Interval(period.start_s - STALL_S, period.end_s), MEDIAN)
        if period.length_s >= max(STALL_S, 2 * round_trip_s):
            yield _find_dead_end(traffic, link, lost.period, period) or _classify_blackout(traffic, link, lost, period)


def _find_dead_end(traffic: PeerTraffic, link: Link, lost: Interval, period: Interval) -> Symptom | None:
    """Return the end of a link whose process ended when the link fell silent, as at the shutdown of its host."""
    onset = Interval(period.start_s - STALL_S, period.start_s + STALL_S)
    for member, peer in (link, link[::-1]):
        closed = traffic.find_exit((member, peer), onset)
        if len(closed) < STREAMS or closed.period.length_s > IN_FLIGHT_S:
            continue
        exit_s = closed.period.end_s
        afterwards = Interval(exit_s + MOMENT_S, max(exit_s + STALL_S, min(lost.end_s - STALL_S, exit_s + RETRY_S)))
        if afterwards.end_s <= traffic.period.end_s and not traffic.signs_of_life[member].during(afterwards):
            return Symptom(Sign.OFFLINE_AFTER_EXIT, period, closed.cite(), member=member)
    return None


def _classify_blackout(traffic: PeerTraffic, link: Link, lost: Segments, period: Interval) -> Symptom:
    """Classify a blackout by what is seen of the other direction, and of the source's other peers."""
    source, target = link
    evidence = lost[lost.is_repeat].cite()
    meanwhile = Interval(lost.period.start_s + IN_FLIGHT_S, lost.period.end_s)
    replies = traffic.links[target, source].during(meanwhile)
    if heard := replies[replies.is_new & (replies.acked_s <= lost.period.end_s + MOMENT_S / 2)]:
        return Symptom(Sign.BLACKOUT_ONE_WAY, period, evidence, link=link, loss=1, proof=heard.first_packet)

    member = ""
    unheard = _list_unheard_peers(traffic, source, meanwhile)
    if replies.is_dial.any() and not np.any(replies.flags == ACK):
        sign = Sign.BLACKOUT_WITH_DIALS
    elif replies:
        sign = Sign.BLACKOUT_BOTH_WAYS
    elif target == traffic.capture_point:
        sign = Sign.NOTHING_LEAVES
    elif source != traffic.capture_point or len(unheard) < 2:
        sign = Sign.PEER_UNHEARD
    elif len(unheard) <= (len(traffic.members) - 1) / 2:
        sign, member = Sign.PEER_UNHEARD, target
    else:
        sign, member = Sign.MOST_PEERS_UNHEARD, source
    return Symptom(sign, period, evidence, member=member, link=link, is_directed=False, peers=unheard, loss=1)


def _list_unheard_peers(traffic: PeerTraffic, member: str, period: Interval) -> tuple[str, ...]:
    return tuple(
        peer
        for (source, peer), sent in traffic.links.items()
        if source == member and sent.during(period).is_repeat.any() and not traffic.links[peer, source].during(period)
    )


def find_lossy_links(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which a link lost a share of its packets."""
    for (source, target), sent in traffic.links.items():
        for losses in sent[sent.replaces_loss].split(RETRY_S):
            period = losses.period
            share = _measure_loss(sent.during(period))
            if losses.count_ticks(PROMPT_S) < _MIN_LOSSES or share < _MIN_LOSS_SHARE:
                continue

            is_one_way = _measure_loss(traffic.links[target, source].during(period)) < share / 4
            sign = Sign.LOSS_ONE_WAY if is_one_way else Sign.LOSS_BOTH_WAYS
            yield Symptom(sign, period, losses.cite(), link=(source, target), is_directed=is_one_way, loss=share)


def _measure_loss(sent: Segments) -> float:
    return float(sent.replaces_loss.sum() / max(np.count_nonzero(sent.size), 1))
