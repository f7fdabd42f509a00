"""Detects narrow links from the pace at which their segments are acknowledged."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import (
    FIRST_DECILE,
    FIRST_QUINTILE,
    LAST_DECILE,
    LAST_QUINTILE,
    LOWER_QUARTILE,
    MEDIAN,
    UPPER_QUARTILE,
    Delays,
    Interval,
    quantile,
)
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.latency import CONTRAST, MIN_SAMPLES, MIN_SPACING_S, NOTICEABLE_S, SLOW_S
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_PACE_TOLERANCE = 1.25  # rates within this factor are the same
_POLICER_TOLERANCE = 1.15  # the same for sums over a quarter of a second, which scatter less
_OVERFLOW_SHARE = 0.2  # of the bytes, at least, are retransmitted if a queue is full
_SEGMENT_BYTES = 1500
_BULK_BYTES = 3000  # in flight


def find_narrow_links(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which segments queued on a link, and left it at a fixed number of bytes per second."""
    # etcd's streams carry data one way, so their receivers do not hold acknowledgements back for a reply.
    limit_s = NOTICEABLE_S if traffic.is_etcd else SLOW_S
    for (source, target), sent in traffic.links.items():
        transit_s = np.nan_to_num(sent.queued_s) + sent.round_trip_s
        transits = Delays(sent.time_s, sent.packet, transit_s)
        for queued in transits[transit_s >= limit_s].split(KEEPALIVE_S):
            period = queued.period
            if period.length_s < STALL_S or queued.count_ticks() < max(MIN_SAMPLES, period.length_s):
                continue
            rate = _measure_bottleneck(traffic, (source, target), period)
            if rate is None:
                continue

            period = Interval(period.start_s, min(period.end_s + float(queued.delay_s[-1]), traffic.period.end_s))
            yield Symptom(
                Sign.QUEUE, period, queued.cite(), link=(source, target), delay_s=queued.median_s, bytes_per_s=rate
            )


def find_policed_links(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which a link dropped packets before the capture point, and let a constant rate through."""
    for (source, target), sent in traffic.links.items():
        for losses in sent[sent.replaces_loss].split(KEEPALIVE_S):
            period = losses.period
            if period.length_s < 4 * STALL_S or len(losses) < period.length_s:
                continue
            arrived = sent.during(period)
            rates = 4 * np.bincount(((arrived.time_s - period.start_s) * 4).astype(int), arrived.ip_size)[:-1]
            rate = quantile(rates, MEDIAN)
            if rate >= 20 * _SEGMENT_BYTES and quantile(rates, LAST_DECILE) < _POLICER_TOLERANCE * quantile(
                rates, FIRST_QUINTILE
            ):
                yield Symptom(Sign.POLICER, period, losses.cite(), link=(source, target), bytes_per_s=rate)


def _measure_bottleneck(traffic: PeerTraffic, link: Link, period: Interval) -> float | None:
    """Return the bytes per second of a bottleneck on the link, or at an interface that it shares with other links."""
    sent = traffic.links[link].during(period)
    rate = _measure_bulk_rate(sent) or _measure_pace(sent)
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
    if repeated < _OVERFLOW_SHARE or round_trip_s < SLOW_S:
        return None
    rate = float(sent.ip_size[sent.is_new & (sent.acked_s <= sent.period.end_s)].sum() / sent.period.length_s)
    return rate if rate > CONTRAST * _SEGMENT_BYTES / round_trip_s / np.sqrt(repeated) else None


def _measure_pace(sent: Segments) -> float | None:
    """Return the bytes per second of a bottleneck, or None if the segments show no bottleneck.

    A bottleneck spaces queued segments by their size. A link that is only long keeps the spacing of the sender.
    """
    carried = np.cumsum(sent.ip_size)
    rows = np.flatnonzero(~np.isnan(sent.round_trip_s))
    rows = rows[np.diff(np.maximum.accumulate(sent.acked_s[rows]) // MIN_SPACING_S, append=np.inf) > 0]
    left_s = sent.time_s[rows] - np.nan_to_num(sent.queued_s[rows])
    arrived_s = sent.acked_s[rows]

    # A link's latency and a delayed acknowledgement can be slow together, without any queue.
    transit_s = arrived_s - left_s
    latency_s = transit_s.min(initial=SLOW_S)
    spacing_s = np.diff(arrived_s)
    was_queued = (left_s[1:] < arrived_s[:-1]) & (spacing_s > 0) & (transit_s - latency_s >= SLOW_S)[1:]

    # A full queue drops packets, and those take no time on the link.
    next_arrival_s = np.append(arrived_s, np.inf)[rows.searchsorted(np.arange(len(sent)))]
    is_doubtful = sent.is_repeat | (sent.is_new & (sent.acked_s > next_arrival_s + SLOW_S))
    was_queued &= np.diff(np.cumsum(is_doubtful)[rows]) == 0
    if was_queued.sum() < MIN_SAMPLES:
        return None
    sizes = np.diff(carried[rows])[was_queued]
    sent_spacing_s = np.diff(left_s)[was_queued]
    spacing_s = spacing_s[was_queued]

    # Take the rate at which the link ran for most of the time.
    rates = sizes / spacing_s
    order = np.argsort(rates)
    rate = float(rates[order][np.cumsum(spacing_s[order]).searchsorted(spacing_s.sum() / 2)])
    is_paced = (rates > rate / _PACE_TOLERANCE) & (rates < rate * _PACE_TOLERANCE)
    is_stretched = is_paced & (spacing_s > 2 * sent_spacing_s)

    is_limit = sizes[rates > 2 * rate].sum() < sizes.sum() / 2
    is_steady = spacing_s[is_paced].sum() >= spacing_s.sum() / 2
    return rate if is_limit and is_steady and is_stretched.sum() >= max(MIN_SAMPLES, is_paced.sum() / 20) else None


def _measure_bulk_rate(sent: Segments) -> float | None:
    """Like ``_measure_pace``, for bulk data, whose sender adopts the pace of the bottleneck.

    In a queue, the delay varies in proportion to the bytes ahead. On a long link, it does not depend on them.
    """
    sent = sent[sent.size > 0]
    rows = np.flatnonzero(~np.isnan(sent.round_trip_s + sent.queued_s))
    if len(rows) < MIN_SAMPLES or sent.size.mean() < _BULK_BYTES / 6:
        return None
    left_s = sent.time_s - np.nan_to_num(sent.queued_s)
    arrived_s = np.minimum.accumulate(sent.acked_s[rows][::-1])[::-1]
    carried = np.cumsum(sent.ip_size)[rows]

    # The bytes between two acknowledgements cross the link evenly, once they are sent and the link is free.
    began_s = np.clip(left_s[rows[:-1] + 1], arrived_s[:-1], arrived_s[1:])
    times_s = np.column_stack((began_s, arrived_s[1:])).ravel()
    ahead = carried - np.interp(left_s[rows], times_s, np.column_stack((carried[:-1], carried[1:])).ravel())

    transits_s = arrived_s - left_s[rows]
    is_queued = transits_s >= NOTICEABLE_S
    if is_queued.sum() < 2 * MIN_SAMPLES or quantile(ahead[is_queued], LOWER_QUARTILE) < _BULK_BYTES:
        return None
    transits_s = transits_s[is_queued]
    rates = ahead[is_queued] / transits_s
    is_steady = quantile(rates, UPPER_QUARTILE) < _PACE_TOLERANCE * quantile(rates, LOWER_QUARTILE)
    has_queue = quantile(transits_s, LAST_QUINTILE) > _PACE_TOLERANCE * quantile(transits_s, FIRST_DECILE)
    return quantile(rates, MEDIAN) if is_steady and has_queue else None
