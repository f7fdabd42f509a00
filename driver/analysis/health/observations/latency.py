"""Detects slow and narrow links from TCP's acknowledgements, which the kernel sends however busy the server is."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import FLOOR, MEDIAN, Delays, Interval, quantile
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_SLOW_S = 0.05  # half of etcd's heartbeat interval, and more than a delayed acknowledgement of Linux
_NOTICEABLE_S = 0.015  # a busy host alone delays packets by less
_CONTRAST = 5  # healthy links differ by a smaller factor
_MIN_SAMPLES = 8
_MIN_SLOW_PERIOD_S = 1.5  # a single stall of a host is shorter
_STEADY_FACTOR = 1.5  # between the median and the floor of a link without a queue
_BEAT_TOLERANCE = 0.95  # a round trip of this share of the heartbeat interval reaches it
_MIN_SPACING_S = 0.004  # TCP timestamps count milliseconds
_PACE_TOLERANCE = 1.25  # rates within this factor are the same
_POLICER_TOLERANCE = 1.15  # the same for sums over a quarter of a second, which scatter less
_OVERFLOW_SHARE = 0.2  # of the bytes, at least, are retransmitted if a queue is full
_SEGMENT_BYTES = 1500
_BULK_BYTES = 3000  # in flight


def find_slow_links(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which nearly all round trips of a link were long, or far longer than usual."""
    floors_s = {link: trips.quantile(FLOOR) for link, trips in traffic.round_trips.items() if trips}
    both_ways_s = (floors_s[link] + floors_s[link[::-1]] for link in floors_s if link[::-1] in floors_s)
    usual_s = min(both_ways_s, default=np.inf)
    limit_s = min(_SLOW_S, max(_NOTICEABLE_S, _CONTRAST * usual_s))

    for link, floor_s in floors_s.items():
        is_distant = limit_s / 2 <= floor_s < traffic.beat_s  # then it is always slow, but it may also have spikes
        spikes = list(_select_slow_trips(traffic, link, 2 * floor_s + _SLOW_S)) if is_distant else []
        for slow in spikes or _select_slow_trips(traffic, link, limit_s):
            yield _classify_slow_link(traffic, link, slow, floor_s if spikes else usual_s)


def _select_slow_trips(traffic: PeerTraffic, link: Link, limit_s: float) -> Iterator[Delays]:
    trips = traffic.round_trips[link]
    for period in trips.find_slow_periods(limit_s, share=0.9):
        for slow in trips.during(period).split(2 * KEEPALIVE_S):  # nothing is known of a time without a sample
            is_lasting = slow.period.length_s >= _MIN_SLOW_PERIOD_S and slow.count_ticks() >= _MIN_SAMPLES
            if is_lasting and not _may_be_the_host(traffic, link, slow):
                yield slow


def _is_distance(traffic: PeerTraffic, link: Link, slow: Delays) -> bool:
    """Whether a link's round trip never changes, and is shorter than the heartbeat interval."""
    total_s = sum(traffic.measure_network_s(each, traffic.period) for each in (link, link[::-1]))
    is_steady = slow.median_s < _STEADY_FACTOR * traffic.round_trips[link].quantile(FLOOR) + _MIN_SPACING_S
    return is_steady and total_s < _BEAT_TOLERANCE * traffic.beat_s


def _may_be_the_host(traffic: PeerTraffic, link: Link, slow: Delays) -> bool:
    """Whether a busy host explains the delays: they scatter, or its kernel held acknowledgements back."""
    period = slow.period
    if slow.quantile(0.1) >= _SLOW_S:
        return False
    if period.length_s < 3 * STALL_S or slow.quantile(0.75) > 2 * slow.quantile(0.1):
        return True
    return not traffic.is_etcd or traffic.writes[link[::-1]].during(period).count_ticks() < slow.count_ticks() / 2


def _classify_slow_link(traffic: PeerTraffic, link: Link, slow: Delays, usual_s: float) -> Observation:
    total_s = sum(traffic.measure_network_s(each, slow.period, MEDIAN) for each in (link, link[::-1]))
    forward_s = _measure_one_way(traffic, link, slow)
    is_directed = forward_s is not None and abs(forward_s - total_s / 2) > total_s / 4
    if not is_directed and _is_distance(traffic, link, slow):
        return Observation(
            Sign.STEADY_DISTANCE, slow.period, link=min(link, link[::-1]), delay_s=total_s, usual_s=traffic.beat_s
        )

    sign = Sign.SLOW_ONE_WAY if is_directed else Sign.SLOW_ROUND_TRIP
    if forward_s is not None and forward_s < total_s / 2:
        link = link[::-1]
    period = Interval(slow.period.start_s, slow.period.end_s + min(float(slow.delay_s[-1]), 2 * slow.median_s))
    return Observation(sign, period, slow.cite(), link=link, is_directed=is_directed, delay_s=total_s, usual_s=usual_s)


def _measure_one_way(traffic: PeerTraffic, link: Link, slow: Delays) -> float | None:
    """Return the part of the round trip that lies in the link's direction, or None."""
    if traffic.is_from_monitor:
        return slow.median_s

    # If the link was fast at another time, the timestamps show whose packets take longer to the capture point.
    sent = traffic.links[link].during(slow.period)
    replies = traffic.links[link[::-1]].during(slow.period)
    was_fast = np.count_nonzero(traffic.round_trips[link].delay_s < slow.median_s / 4) >= 2
    sent_s, replies_s = (each.queued_s[~np.isnan(each.queued_s)] for each in (sent, replies))
    if was_fast and len(sent_s) and len(replies_s):
        return quantile(sent_s, MEDIAN) + slow.median_s - quantile(replies_s, 0.75)
    return None


def find_narrow_links(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which segments queued on a link, and left it at a fixed number of bytes per second."""
    # etcd's streams carry data one way, so their receivers do not hold acknowledgements back for a reply.
    limit_s = _NOTICEABLE_S if traffic.is_etcd else _SLOW_S
    for (source, target), sent in traffic.links.items():
        transit_s = np.nan_to_num(sent.queued_s) + sent.round_trip_s
        transits = Delays(sent.time_s, sent.packet, transit_s)
        for queued in transits[transit_s >= limit_s].split(KEEPALIVE_S):
            period = queued.period
            if period.length_s < STALL_S or queued.count_ticks() < max(_MIN_SAMPLES, period.length_s):
                continue
            rate = _measure_bottleneck(traffic, (source, target), period)
            if rate is None:
                continue

            period = Interval(period.start_s, min(period.end_s + float(queued.delay_s[-1]), traffic.period.end_s))
            yield Observation(
                Sign.QUEUE, period, queued.cite(), link=(source, target), delay_s=queued.median_s, bytes_per_s=rate
            )


def find_policed_links(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods in which a link dropped packets before the capture point, and let a constant rate through."""
    for (source, target), sent in traffic.links.items():
        for losses in sent[sent.replaces_loss].split(KEEPALIVE_S):
            period = losses.period
            if period.length_s < 4 * STALL_S or len(losses) < period.length_s:
                continue
            arrived = sent.during(period)
            rates = 4 * np.bincount(((arrived.time_s - period.start_s) * 4).astype(int), arrived.ip_size)[:-1]
            rate = quantile(rates, MEDIAN)
            is_constant = quantile(rates, 0.9) < _POLICER_TOLERANCE * quantile(rates, 0.2)
            if rate >= 20 * _SEGMENT_BYTES and is_constant:
                yield Observation(Sign.POLICER, period, losses.cite(), link=(source, target), bytes_per_s=rate)


def _measure_bottleneck(traffic: PeerTraffic, link: Link, period: Interval) -> float | None:
    """Return the bytes per second of a bottleneck on the link, or at an interface that it shares with other links."""
    sent = traffic.links[link].during(period)
    rate = _measure_bulk_rate(sent)
    for end in (0, 1):
        sharing = [each.during(period) for other, each in traffic.links.items() if other[end] == link[end]]
        if rate is None and len(sharing) > 1:
            rate = _measure_bulk_rate(Segments.merge(sharing))
    return rate or _measure_overflow(sent)


def _measure_overflow(sent: Segments) -> float | None:
    """Return the bytes per second that pass a full queue, or None if the link only loses packets at random.

    Random loss slows TCP down to about a segment per round trip and square root of the loss (Mathis et al., 1997).
    """
    repeated = sent.size[sent.is_repeat].sum() / max(sent.size.sum(), 1)
    round_trip_s = quantile(sent.round_trip_s[~np.isnan(sent.round_trip_s)], MEDIAN)
    if repeated < _OVERFLOW_SHARE or round_trip_s < _SLOW_S:
        return None
    rate = float(sent.ip_size[sent.is_new & (sent.acked_s <= sent.period.end_s)].sum() / sent.period.length_s)
    return rate if rate > _CONTRAST * _SEGMENT_BYTES / round_trip_s / np.sqrt(repeated) else None


def _measure_bulk_rate(sent: Segments) -> float | None:
    """Return the bytes per second of a bottleneck, or None if bulk data shows none.

    In a queue, the delay varies in proportion to the bytes ahead. On a long link, it does not depend on them.
    """
    sent = sent[sent.size > 0]
    rows = np.flatnonzero(~np.isnan(sent.round_trip_s + sent.queued_s))
    if len(rows) < _MIN_SAMPLES or sent.size.mean() < _BULK_BYTES / 6:
        return None
    left_s = sent.time_s - np.nan_to_num(sent.queued_s)
    arrived_s = np.minimum.accumulate(sent.acked_s[rows][::-1])[::-1]
    carried = np.cumsum(sent.ip_size)[rows]

    # The bytes between two acknowledgements cross the link evenly, once they are sent and the link is free.
    began_s = np.clip(left_s[rows[:-1] + 1], arrived_s[:-1], arrived_s[1:])
    times_s = np.column_stack((began_s, arrived_s[1:])).ravel()
    ahead = carried - np.interp(left_s[rows], times_s, np.column_stack((carried[:-1], carried[1:])).ravel())

    transits_s = arrived_s - left_s[rows]
    is_queued = transits_s >= _NOTICEABLE_S
    if is_queued.sum() < 2 * _MIN_SAMPLES or quantile(ahead[is_queued], 0.25) < _BULK_BYTES:
        return None
    transits_s = transits_s[is_queued]
    rates = ahead[is_queued] / transits_s
    is_steady = quantile(rates, 0.75) < _PACE_TOLERANCE * quantile(rates, 0.25)
    has_queue = quantile(transits_s, 0.8) > _PACE_TOLERANCE * quantile(transits_s, 0.1)
    return quantile(rates, MEDIAN) if is_steady and has_queue else None
