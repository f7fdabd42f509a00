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
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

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
        for blackout in find_blackouts_of(traffic, link):
            if traffic.packets[link[1]].during(blackout.period.widen(-IN_FLIGHT_S)):  # else it is a silence
                yield blackout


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
            yield _classify_blackout(traffic, link, lost, period)


def _classify_blackout(traffic: PeerTraffic, link: Link, lost: Segments, period: Interval) -> Symptom:
    """Classify a blackout by what is seen of the other direction."""
    source, target = link
    evidence = lost[lost.is_repeat].cite()
    meanwhile = Interval(lost.period.start_s + IN_FLIGHT_S, lost.period.end_s)
    replies = traffic.links[target, source].during(meanwhile)
    if heard := replies[replies.is_new & (replies.acked_s <= lost.period.end_s + MOMENT_S / 2)]:
        return Symptom(Sign.BLACKOUT_ONE_WAY, period, evidence, link=link, loss=1, proof=heard.first_packet)

    return Symptom(Sign.BLACKOUT, period, evidence, link=link, is_directed=False, loss=1)


def find_lossy_links(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which a link lost a share of its packets."""
    for (source, target), sent in traffic.links.items():
        for losses in sent[sent.replaces_loss].split(RETRY_S):
            period = losses.period
            share = _measure_loss(sent.during(period))
            if losses.count_ticks(PROMPT_S) < _MIN_LOSSES or share < _MIN_LOSS_SHARE:
                continue

            # A late packet that others overtake looks lost, and a short cut shows in whichever direction was busy.
            back = traffic.links[target, source].during(period)
            sign = Sign.LOSS
            if sent.during(period).was_overtaken.sum() + back.was_overtaken.sum() >= len(losses) / 4:
                sign = Sign.LOSS_OR_REORDERING
            elif _measure_loss(back) < share / 4 and not back.find_gaps(period, STALL_S):
                sign = Sign.LOSS_ONE_WAY
            is_directed = sign is Sign.LOSS_ONE_WAY
            yield Symptom(sign, period, losses.cite(), link=(source, target), is_directed=is_directed, loss=share)


def _measure_loss(sent: Segments) -> float:
    return float(sent.replaces_loss.sum() / max(np.count_nonzero(sent.size), 1))
