"""Detects slow links from TCP's acknowledgements, which the kernel sends however busy the server is."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import (
    FIRST_DECILE,
    FLOOR,
    LAST_DECILE,
    MEDIAN,
    UPPER_QUARTILE,
    Delays,
    Interval,
    quantile,
)
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

SLOW_S = 0.05  # half of etcd's heartbeat interval, and more than a delayed acknowledgement of Linux
NOTICEABLE_S = 0.015  # a busy host alone delays packets by less
CONTRAST = 5  # healthy links differ by a smaller factor
MIN_SAMPLES = 8
_MIN_SLOW_PERIOD_S = 1.5  # a single stall of a host is shorter
_STEADY_FACTOR = 1.5  # between the median and the floor of a link without a queue
_BEAT_TOLERANCE = 0.95  # a round trip of this share of the heartbeat interval reaches it
MIN_SPACING_S = 0.004  # TCP timestamps count milliseconds


def find_slow_links(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which nearly all round trips of a link were long, or far longer than usual."""
    floors_s = {link: trips.quantile(FLOOR) for link, trips in traffic.round_trips.items() if trips}
    usual_s = min((floors_s[link] + floors_s[link[::-1]] for link in floors_s if link[::-1] in floors_s), default=1.0)
    limit_s = min(SLOW_S, max(NOTICEABLE_S, CONTRAST * usual_s))

    for link, floor_s in floors_s.items():
        is_distant = limit_s / 2 <= floor_s < traffic.beat_s  # then it is always slow, but it may also have spikes
        if is_distant and (spikes := list(_select_slow_trips(traffic, link, 2 * floor_s + SLOW_S))):
            yield from (_classify_slow_link(traffic, link, slow, floor_s) for slow in spikes)
        else:
            yield from (
                _classify_slow_link(traffic, link, slow, usual_s) for slow in _select_slow_trips(traffic, link, limit_s)
            )


def _select_slow_trips(traffic: PeerTraffic, link: Link, limit_s: float) -> Iterator[Delays]:
    trips = traffic.round_trips[link]
    for period in trips.find_slow_periods(limit_s, LAST_DECILE):
        for slow in trips.during(period).split(2 * KEEPALIVE_S):  # nothing is known of a time without a sample
            is_lasting = slow.period.length_s >= _MIN_SLOW_PERIOD_S and slow.count_ticks() >= MIN_SAMPLES
            if is_lasting and not _may_be_the_host(traffic, link, slow.period, slow):
                yield slow


def _is_distance(traffic: PeerTraffic, link: Link, slow: Delays) -> bool:
    """Whether a link's round trip never changes, and is shorter than the heartbeat interval."""
    total_s = sum(traffic.measure_network_s(each, traffic.period) for each in (link, link[::-1]))
    is_steady = slow.median_s < _STEADY_FACTOR * traffic.round_trips[link].quantile(FLOOR) + MIN_SPACING_S
    return is_steady and total_s < _BEAT_TOLERANCE * traffic.beat_s


def _may_be_the_host(traffic: PeerTraffic, link: Link, period: Interval, slow: Delays) -> bool:
    """Whether a busy host explains the delays: they scatter, or its kernel held acknowledgements back."""
    if slow.quantile(FIRST_DECILE) >= SLOW_S:
        return False
    if period.length_s < 3 * STALL_S or slow.quantile(UPPER_QUARTILE) > 2 * slow.quantile(FIRST_DECILE):
        return True
    return not traffic.is_etcd or traffic.writes[link[::-1]].during(period).count_ticks() < slow.count_ticks() / 2


def _classify_slow_link(traffic: PeerTraffic, link: Link, slow: Delays, usual_s: float) -> Symptom:
    total_s = sum(traffic.measure_network_s(each, slow.period, MEDIAN) for each in (link, link[::-1]))
    forward_s = _measure_one_way(traffic, link, slow)
    is_directed = forward_s is not None and abs(forward_s - total_s / 2) > total_s / 4
    if not is_directed and _is_distance(traffic, link, slow):
        return Symptom(
            Sign.STEADY_DISTANCE, slow.period, link=min(link, link[::-1]), delay_s=total_s, usual_s=traffic.beat_s
        )

    sign = Sign.SLOW_ONE_WAY if is_directed else Sign.SLOW_ROUND_TRIP
    if forward_s is not None and forward_s < total_s / 2:
        link = link[::-1]
    period = Interval(slow.period.start_s, slow.period.end_s + min(float(slow.delay_s[-1]), 2 * slow.median_s))
    return Symptom(sign, period, slow.cite(), link=link, is_directed=is_directed, delay_s=total_s, usual_s=usual_s)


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
        return quantile(sent_s, MEDIAN) + slow.median_s - quantile(replies_s, UPPER_QUARTILE)
    return None
