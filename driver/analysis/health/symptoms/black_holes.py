"""Detects a link that loses its large packets, and delivers the small."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import MEDIAN, Interval, quantile
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.symptoms.losses import IN_FLIGHT_S, LARGE_BYTES, find_blackouts_of
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.monitor.packets.view import RST, SYN

_ETHERNET_BYTES = 1500
_MIN_SMALL_PACKETS = 5
_MAX_SMALL_LOSS = 0.05  # a link that loses more small packets is lossy at any size


def find_black_holes(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the periods in which a link lost its large packets and delivered the small."""
    for link, sent in traffic.links.items():
        is_stuck = (np.minimum(sent.acked_s, sent.reset_s) - sent.time_s > STALL_S / 2) & ~sent.has(RST)
        if not traffic.round_trips[link]:
            continue
        if repeats := sent[is_stuck & sent.is_repeat & (sent.size >= LARGE_BYTES)]:
            # If a handshake of TLS needs large packets, only those that open the connection arrive.
            is_small = (sent.size > 0) | (sent.has(SYN) & (sent.wait_s < IN_FLIGHT_S))
            delivered = sent[is_small & (sent.wait_s >= 0) & (sent.wait_s < STALL_S / 2)]
            yield from _find_size_limits(traffic, link, repeats, delivered, quantile(repeats.size, MEDIAN))
        elif gaps := sent[is_stuck & (sent.missing_bytes >= LARGE_BYTES)]:
            # The packets are lost before the capture point. A gap may consist of several.
            size = min(
                quantile(gaps.missing_bytes, MEDIAN), _ETHERNET_BYTES - quantile(gaps.ip_size - gaps.size, MEDIAN)
            )
            yield from _find_size_limits(traffic, link, gaps, sent[sent.size > 0], size)


def _find_size_limits(
    traffic: PeerTraffic, link: Link, vanished: Segments, arrived: Segments, size: float
) -> Iterator[Symptom]:
    """Yield the periods in which no payload of this size arrived, and smaller payloads arrived without loss."""
    for blackout in find_blackouts_of(traffic, link):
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
        is_retransmitted = bool(np.all(run.is_repeat & (run.size >= LARGE_BYTES)))
        if is_retransmitted:
            start_s = _find_first_loss_s(traffic.links[link], run, large)
        back_off_s = max(RETRY_S, 2 * (last_s - start_s))  # TCP doubles its wait
        end_s = float(min(run.acked_s[-1], max(run.closed_s[-1], last_s) + back_off_s, traffic.period.end_s))
        later = arrived.during(Interval(start_s, end_s))
        end_s = float(later.time_s[later.size >= size].min(initial=end_s))

        small = arrived.during(Interval(start_s, end_s - STALL_S / 2))
        if (
            end_s - start_s < STALL_S
            or small.count_ticks() < _MIN_SMALL_PACKETS
            or small.replaces_loss.mean() >= _MAX_SMALL_LOSS
        ):
            continue
        if _count_late_deliveries(traffic.links[link], size, Interval(start_s + IN_FLIGHT_S, end_s - STALL_S / 2)) >= 3:
            continue  # large packets arrive too, behind a queue
        meanwhile_s = last_s if is_retransmitted else max(last_s, start_s + RETRY_S)
        if small.during(Interval(start_s + IN_FLIGHT_S, meanwhile_s)).count_ticks() < 2:
            continue  # the link lost everything at that time

        if _is_flapping(traffic, link, run):
            continue  # the small packets arrived between the cuts

        sign = Sign.LARGE_RETRANSMISSIONS if is_retransmitted else Sign.LARGE_GAPS
        ip_size = round(size + quantile(run.ip_size - run.size, MEDIAN))
        yield Symptom(sign, Interval(start_s, end_s), run.cite(), link=link, size_bytes=ip_size)


def _is_flapping(traffic: PeerTraffic, link: Link, vanished: Segments) -> bool:
    """Whether large packets vanished only in raftmon's cuts, or other connections kept losing small ones too."""
    sent = Segments.merge([traffic.links[each].during(vanished.period) for each in (link, link[::-1])])
    stuck_flows = np.union1d(vanished.flow, sent.flow[sent.is_repeat & (sent.size >= LARGE_BYTES)])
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
    is_original = np.isin(earlier.flow, repeats.flow) & (earlier.size >= LARGE_BYTES) & (earlier.acked_s > first_s)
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
