"""Detects lost packets: all of a link, a share of them, or only the large ones.

A loss behind the capture point shows as a segment without an acknowledgement. A loss before it shows as a gap in the
sequence numbers. If only the capture missed a packet, the receiver acknowledges it, and nothing is retransmitted.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import MEDIAN, Interval, quantile
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.packets.view import RST, SYN

_LARGE_BYTES = 500
"""Of payload. Every IPv4 path carries smaller packets."""
_IN_FLIGHT_S = 0.3
"""For so long after a link has failed or recovered, earlier packets may be under way."""
_MIN_LOSSES = 5  # on separate occasions. One burst is usual
_MIN_LOSS_SHARE = 0.01
_TRIP_TOLERANCE = 1.2  # by this factor one round trip may exceed the previous one
_ETHERNET_BYTES = 1500
_MIN_SMALL_PACKETS = 5
_MAX_SMALL_LOSS = 0.05  # a link that loses more small packets is lossy at any size


def find_blackouts(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which nothing that a member sent to a peer was acknowledged."""
    for link in traffic.links:
        for blackout in _find_blackouts_of(traffic, link):
            if traffic.packets[link[1]].during(blackout.period.widen(-_IN_FLIGHT_S)):  # else it is a silence
                yield blackout


def _find_blackouts_of(traffic: PeerTraffic, link: Link) -> Iterator[Observation]:
    """Yield the blackouts of one link."""
    sent = traffic.links[link]
    if not sent.is_repeat.any():
        return
    sent = sent[(sent.is_new | sent.is_repeat) & (sent.wait_s >= 0)]
    is_answered = np.minimum(sent.acked_s, sent.reset_s) - sent.time_s < _IN_FLIGHT_S
    trips = traffic.round_trips[link]
    last_trip_s = np.append(0, trips.delay_s)[trips.time_s.searchsorted(sent.time_s)]
    is_answered |= ~np.isnan(sent.round_trip_s) | (sent.wait_s < _TRIP_TOLERANCE * last_trip_s)
    for lost in sent[~is_answered].split(np.inf, sent[is_answered]):
        period = lost.period
        if period.length_s < STALL_S / 2 or lost.is_repeat.sum() < 2 or lost.size.min() >= _LARGE_BYTES:
            continue
        recovered_s = min(float(lost.acked_s.min()), traffic.period.end_s)
        if 0 < recovered_s - period.end_s < 2 * STALL_S:
            period = Interval(period.start_s, recovered_s)

        # On a very slow link, the acknowledgements may still be under way.
        round_trip_s = traffic.measure_network_s(link, Interval(period.start_s - STALL_S, period.end_s), MEDIAN)
        if period.length_s >= max(STALL_S, 2 * round_trip_s):
            yield _classify_blackout(traffic, link, lost, period)


def _classify_blackout(traffic: PeerTraffic, link: Link, lost: Segments, period: Interval) -> Observation:
    """Classify a blackout by what is seen of the other direction."""
    source, target = link
    evidence = lost[lost.is_repeat].cite()
    meanwhile = Interval(lost.period.start_s + _IN_FLIGHT_S, lost.period.end_s)
    replies = traffic.links[target, source].during(meanwhile)
    if heard := replies[replies.is_new & (replies.acked_s <= lost.period.end_s + MOMENT_S / 2)]:
        return Observation(Sign.BLACKOUT_ONE_WAY, period, evidence, link=link, loss=1, proof=heard.first_packet)

    return Observation(Sign.BLACKOUT, period, evidence, link=link, is_directed=False, loss=1)


def find_lossy_links(traffic: PeerTraffic) -> Iterator[Observation]:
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
            yield Observation(sign, period, losses.cite(), link=(source, target), is_directed=is_directed, loss=share)


def _measure_loss(sent: Segments) -> float:
    return float(sent.replaces_loss.sum() / max(np.count_nonzero(sent.size), 1))


def find_black_holes(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which a link lost its large packets and delivered the small."""
    for link, sent in traffic.links.items():
        is_stuck = (np.minimum(sent.acked_s, sent.reset_s) - sent.time_s > STALL_S / 2) & ~sent.has(RST)
        if not traffic.round_trips[link]:
            continue
        if repeats := sent[is_stuck & sent.is_repeat & (sent.size >= _LARGE_BYTES)]:
            # If a handshake of TLS needs large packets, only those that open the connection arrive.
            is_small = (sent.size > 0) | (sent.has(SYN) & (sent.wait_s < _IN_FLIGHT_S))
            delivered = sent[is_small & (sent.wait_s >= 0) & (sent.wait_s < STALL_S / 2)]
            yield from _find_size_limits(traffic, link, repeats, delivered, quantile(repeats.size, MEDIAN))
        elif gaps := sent[is_stuck & (sent.missing_bytes >= _LARGE_BYTES)]:
            # The packets are lost before the capture point. A gap may consist of several.
            largest = _ETHERNET_BYTES - quantile(gaps.ip_size - gaps.size, MEDIAN)
            size = min(quantile(gaps.missing_bytes, MEDIAN), largest)
            yield from _find_size_limits(traffic, link, gaps, sent[sent.size > 0], size)


def _find_size_limits(
    traffic: PeerTraffic, link: Link, vanished: Segments, arrived: Segments, size: float
) -> Iterator[Observation]:
    """Yield the periods in which no payload of this size arrived, and smaller payloads arrived without loss."""
    for blackout in _find_blackouts_of(traffic, link):
        if blackout.sign is not Sign.BLACKOUT_ONE_WAY:  # a single stuck stream looks like that
            vanished = vanished[~np.isin(vanished.packet, vanished.during(blackout.period).packet)]

    large = arrived[arrived.size >= size]
    blocked = _select_blocked_connections(vanished, large)
    for run in vanished.split(2 * RETRY_S, large):
        if blocked.during(run.period):
            continue  # something drops single connections, whatever the size of their packets
        if not np.any(arrived.find_next_s(run.time_s) + STALL_S / 2 < run.acked_s):
            continue  # no small packet overtook them, so the link was only slow
        start_s, last_s = run.period
        is_retransmitted = bool(np.all(run.is_repeat & (run.size >= _LARGE_BYTES)))
        if is_retransmitted:
            start_s = _find_first_loss_s(traffic.links[link], run, large)
        back_off_s = max(RETRY_S, 2 * (last_s - start_s))  # TCP doubles its wait
        end_s = float(min(run.acked_s[-1], max(run.closed_s[-1], last_s) + back_off_s, traffic.period.end_s))
        later = arrived.during(Interval(start_s, end_s))
        end_s = float(later.time_s[later.size >= size].min(initial=end_s))

        small = arrived.during(Interval(start_s, end_s - STALL_S / 2))
        are_small_delivered = small.count_ticks() >= _MIN_SMALL_PACKETS and small.replaces_loss.mean() < _MAX_SMALL_LOSS
        if end_s - start_s < STALL_S or not are_small_delivered:
            continue
        inner = Interval(start_s + _IN_FLIGHT_S, end_s - STALL_S / 2)
        if _count_late_deliveries(traffic.links[link], size, inner) >= 3:
            continue  # large packets arrive too, behind a queue
        meanwhile_s = last_s if is_retransmitted else max(last_s, start_s + RETRY_S)
        if small.during(Interval(start_s + _IN_FLIGHT_S, meanwhile_s)).count_ticks() < 2:
            continue  # the link lost everything at that time

        if _is_flapping(traffic, link, run):
            continue  # the small packets arrived between the cuts

        sign = Sign.LARGE_RETRANSMISSIONS if is_retransmitted else Sign.LARGE_GAPS
        ip_size = round(size + quantile(run.ip_size - run.size, MEDIAN))
        yield Observation(sign, Interval(start_s, end_s), run.cite(), link=link, size_bytes=ip_size)


def _is_flapping(traffic: PeerTraffic, link: Link, vanished: Segments) -> bool:
    """Whether large packets vanished only in raftmon's cuts, or other connections kept losing small ones too."""
    sent = Segments.merge([traffic.links[each].during(vanished.period) for each in (link, link[::-1])])
    stuck_flows = np.union1d(vanished.flow, sent.flow[sent.is_repeat & (sent.size >= _LARGE_BYTES)])
    small = sent[sent.is_repeat & (sent.size > 0) & ~np.isin(sent.flow, stuck_flows)]
    cuts = [
        traffic.to_period(*cut[:2]) for each in traffic.run.injections for cut in each.cuts if cut.ends <= set(link)
    ]
    if cuts:
        return all(any(cut.start_s <= time_s <= cut.end_s for cut in cuts) for time_s in vanished.time_s)
    return small.count_ticks() >= _MIN_SMALL_PACKETS


def _find_first_loss_s(sent: Segments, repeats: Segments, large: Segments) -> float:
    """Return when the retransmitted packets were first sent. TCP may have backed off for long."""
    first_s = repeats.period.start_s
    earlier = sent.during(Interval(float(large.find_previous_s(repeats.time_s[:1])[0]), first_s))
    is_original = np.isin(earlier.flow, repeats.flow) & (earlier.size >= _LARGE_BYTES) & (earlier.acked_s > first_s)
    return float(earlier.time_s[is_original].min(initial=first_s))


def _select_blocked_connections(vanished: Segments, large: Segments) -> Segments:
    """Return the retransmissions of connections that stayed stuck, although others delivered large packets."""
    repeats = vanished[vanished.is_repeat & np.isinf(vanished.acked_s)]
    deliveries_before = large.time_s.searchsorted(repeats.time_s)
    phases = np.unique(np.column_stack((repeats.flow, deliveries_before)), axis=0)
    flows, counts = np.unique(phases[:, 0], return_counts=True)
    return repeats[np.isin(repeats.flow, flows[counts > 1])]


def _count_late_deliveries(sent: Segments, size: float, period: Interval) -> int:
    """Count the moments of a period at which payloads of this size were acknowledged."""
    acked_s = sent.acked_s[sent.is_new & (sent.size >= size)]
    return len(np.unique(acked_s[(acked_s > period.start_s) & (acked_s < period.end_s)] // MOMENT_S))
