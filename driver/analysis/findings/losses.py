"""Detects lost packets: all of a link, the large packets, or a share of them.

A loss behind the capture point shows as a segment without an acknowledgement. A loss before it shows as a gap in the
sequence numbers. If only the capture missed a packet, the receiver acknowledges it, and nothing is retransmitted.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import Link
from raftmon.driver.analysis.findings.series import Period, quantile
from raftmon.driver.analysis.findings.tcp import Segments
from raftmon.driver.analysis.findings.traffic import (
    DEAD_ADVICE,
    RETRY_S,
    STALL_S,
    STREAMS,
    Suspicion,
    Traffic,
    format_evidence,
)
from raftmon.driver.quantities import enumerated
from raftmon.monitor.packets.view import ACK, RST, SYN

_LARGE_BYTES = 500  # of payload; every IPv4 path carries smaller packets
_ETHERNET_BYTES = 1500
_MIN_LOSSES = 5
_MIN_LOSS_SHARE = 0.01
_IN_FLIGHT_S = 0.3  # packets that were under way when a link failed or recovered


def find_blackouts(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which nothing that a member sent to a peer was acknowledged."""
    for link in traffic.links:
        yield from _find_blackouts_of(traffic, link)


def _find_blackouts_of(traffic: Traffic, link: Link) -> Iterator[Suspicion]:
    sent = traffic.links[link]
    if not sent.is_repeat.any():
        return
    sent = sent[(sent.is_new | sent.is_repeat) & (sent.wait_s >= 0)]
    is_answered = np.minimum(sent.acked_s, sent.reset_s) - sent.time_s < _IN_FLIGHT_S
    trips = traffic.round_trips[link]
    last_trip_s = np.append(0, trips.delay_s)[trips.time_s.searchsorted(sent.time_s)]
    is_answered |= ~np.isnan(sent.round_trip_s) | (sent.wait_s < 1.2 * last_trip_s)
    for lost in sent[~is_answered].split(np.inf, sent[is_answered]):
        period = lost.period
        if period.length_s < STALL_S / 2 or lost.is_repeat.sum() < 2 or lost.size.min() >= _LARGE_BYTES:
            continue
        recovered_s = min(float(lost.acked_s.min()), traffic.period.end_s)
        if 0 < recovered_s - period.end_s < 2 * STALL_S:
            period = Period(period.start_s, recovered_s)

        # On a very slow link, the acknowledgements may still be under way.
        round_trip_s = traffic.measure_network_s(link, Period(period.start_s - STALL_S, period.end_s), 0.5)
        if period.length_s >= max(STALL_S, 2 * round_trip_s):
            suspicion = _find_dead_end(traffic, link, lost.period) or _explain_blackout(traffic, link, lost)
            yield replace(suspicion, period=period)


def _find_dead_end(traffic: Traffic, link: Link, period: Period) -> Suspicion | None:
    """Return the end of a link whose process ended when the link fell silent, as at the shutdown of its host."""
    onset = Period(period.start_s - STALL_S, period.start_s + STALL_S)
    for member, peer in (link, link[::-1]):
        closed = traffic.find_exit((member, peer), onset)
        if len(closed) < STREAMS or closed.period.length_s > _IN_FLIGHT_S:
            continue
        exit_s = closed.period.end_s
        afterwards = Period(exit_s + 0.1, max(exit_s + STALL_S, min(period.end_s - STALL_S, exit_s + RETRY_S)))
        if afterwards.end_s <= traffic.period.end_s and not traffic.signs_of_life[member].during(afterwards):
            reason = f"{member} closed its connections (packet {closed.first_packet}) and went offline."
            return Suspicion(Cause.DEAD, period, reason, DEAD_ADVICE.format(member), (closed.first_packet,), member)
    return None


def _explain_blackout(traffic: Traffic, link: Link, lost: Segments) -> Suspicion:
    source, target = link
    repeats = lost[lost.is_repeat]
    fact = f"{source} retransmits without an acknowledgement ({format_evidence(repeats)})"
    packets = (repeats.first_packet,)
    ping = f"Run `ping -c 3 {traffic.find_host(target)}` on {source}."

    meanwhile = Period(lost.period.start_s + _IN_FLIGHT_S, lost.period.end_s)
    replies = traffic.links[target, source].during(meanwhile)
    heard = replies[replies.is_new & (replies.acked_s <= lost.period.end_s + 0.05)]
    if heard:
        reason = (
            f"all packets from {source} to {target} are lost, and the other direction works "
            f"(packet {heard.first_packet}): {fact}."
        )
        advice = f"{ping} Check the firewalls and the route in that direction."
        return Suspicion(Cause.ONE_WAY_LOSS, lost.period, reason, advice, (*packets, heard.first_packet), link=link)

    alternatives: tuple[Cause, ...]
    if replies:
        reason = f"packets between {source} and {target} are lost in both directions: {fact}."
        advice = f"{ping} Check the firewalls and the routes between them."
        alternatives = (Cause.REFUSED,) if not np.any(replies.flags == ACK) and replies.is_dial.any() else ()
    elif target == traffic.capture_point:
        reason = f"packets of {source} reach the host of {target}, but none leaves it: {fact}."
        advice = f"Check the firewall and the routes of {target}."
        alternatives = (Cause.ONE_WAY_LOSS, Cause.REFUSED)
    else:
        reason = (
            f"no packet of {target} reaches {source}: {fact}. Either the host of {target} is down or cut off, or a "
            f"firewall drops its traffic, or only the direction from {target} to {source} is lost."
        )
        alternatives = (Cause.ONE_WAY_LOSS, Cause.REFUSED)
        advice = f"{ping} If {target} is up, capture there: if packets of {source} arrive, one direction is lost."

    suspicion = Suspicion(
        Cause.UNREACHABLE,
        lost.period,
        reason,
        advice,
        packets,
        link=link,
        is_directed=False,
        alternatives=alternatives,
        evidence=fact,
    )
    return _compare_peers(traffic, suspicion, link) if source == traffic.capture_point and not replies else suspicion


def _compare_peers(traffic: Traffic, suspicion: Suspicion, link: Link) -> Suspicion:
    """Blame the capture point if most of its peers are silent. If several are, but not most, blame each of them."""
    source, target = link
    meanwhile = Period(suspicion.period.start_s + _IN_FLIGHT_S, suspicion.period.end_s)
    peers = [peer for sender, peer in traffic.links if sender == source]
    silent = [
        peer
        for peer in peers
        if traffic.links[source, peer].during(meanwhile).is_repeat.any()
        and not traffic.links[peer, source].during(meanwhile)
    ]
    if len(silent) < 2:
        return suspicion
    if len(silent) <= len(peers) / 2:
        return replace(suspicion, member=target)

    reason = (
        f"{source} is probably cut off, by the network or a firewall, unless {enumerated(silent)} are down at the "
        f"same time. No packet of {target} reaches it: {suspicion.evidence}."
    )
    advice = (
        f"Run `ping -c 3 {traffic.find_host(target)}` on {source} and on another host. If it fails only on {source}, "
        f"check the link, the routes and the firewall of {source}."
    )
    return replace(suspicion, member=source, reason=reason, advice=advice)


def find_black_holes(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a link lost its large packets and delivered the small."""
    for link, sent in traffic.links.items():
        is_stuck = (np.minimum(sent.acked_s, sent.reset_s) - sent.time_s > STALL_S / 2) & ~sent.has(RST)
        if not traffic.round_trips[link]:
            continue
        if gaps := sent[is_stuck & (sent.missing_bytes >= _LARGE_BYTES)]:
            # A gap may consist of several packets.
            size = min(quantile(gaps.missing_bytes, 0.5), _ETHERNET_BYTES - quantile(gaps.ip_size - gaps.size, 0.5))
            fact = f"gaps of {gaps.missing_bytes.min():,} B or more in the stream are not filled"
            yield from _find_size_limits(traffic, link, gaps, sent[sent.size > 0], size, fact)
        if repeats := sent[is_stuck & sent.is_repeat & (sent.size >= _LARGE_BYTES)]:
            # If a handshake of TLS needs large packets, only those that open the connection arrive.
            is_small = (sent.size > 0) | (sent.has(SYN) & (sent.wait_s < _IN_FLIGHT_S))
            delivered = sent[is_small & (sent.wait_s >= 0) & (sent.wait_s < STALL_S / 2)]
            fact = f"packets of {quantile(repeats.ip_size, 0.5):,.0f} B are retransmitted without success"
            yield from _find_size_limits(traffic, link, repeats, delivered, quantile(repeats.size, 0.5), fact)


def _find_size_limits(
    traffic: Traffic, link: Link, vanished: Segments, arrived: Segments, size: float, fact: str
) -> Iterator[Suspicion]:
    """Yield the periods in which no payload of this size arrived, and smaller payloads arrived without loss."""
    source, target = link
    for blackout in _find_blackouts_of(traffic, link):
        if blackout.cause is not Cause.ONE_WAY_LOSS:  # a single stuck stream looks like that
            vanished = vanished[~np.isin(vanished.packet, vanished.during(blackout.period).packet)]

    large = arrived[arrived.size >= size]
    blocked = _select_blocked_connections(vanished, large)
    for run in vanished.split(2 * RETRY_S, large):
        if blocked.during(run.period):
            continue  # something drops single connections, whatever the size of their packets
        start_s, last_s = run.period
        end_s = float(min(run.acked_s[-1], max(run.closed_s[-1], last_s) + RETRY_S, traffic.period.end_s))
        later = arrived.during(Period(start_s, end_s))
        end_s = float(later.time_s[later.size >= size].min(initial=end_s))

        small = arrived.during(Period(start_s, end_s - STALL_S / 2))
        if end_s - start_s < STALL_S or small.count_ticks() < _MIN_LOSSES or small.replaces_loss.mean() >= 0.05:
            continue
        if _count_late_deliveries(traffic.links[link], size, Period(start_s + _IN_FLIGHT_S, end_s - STALL_S / 2)) >= 3:
            continue  # large packets arrive too, behind a queue
        meanwhile_s = last_s if run.is_repeat.all() else max(last_s, start_s + RETRY_S)
        if small.during(Period(start_s + _IN_FLIGHT_S, meanwhile_s)).count_ticks() < 2:
            continue  # the link lost everything at that time

        reason = (
            f"large packets from {source} to {target} vanish (an MTU black hole): {fact} ({format_evidence(run)}), "
            f"while packets of up to {small.ip_size.max():,} B arrive."
        )
        advice = _advise_on_mtu(traffic, link, round(size) + int(quantile(run.ip_size - run.size, 0.5)))
        yield Suspicion(Cause.MTU, Period(start_s, end_s), reason, advice, (run.first_packet,), link=link)


def _select_blocked_connections(vanished: Segments, large: Segments) -> Segments:
    """Return the retransmissions of connections that stayed stuck, although others delivered large packets."""
    repeats = vanished[vanished.is_repeat & np.isinf(vanished.acked_s)]
    deliveries_before = large.time_s.searchsorted(repeats.time_s)
    phases = np.unique(np.column_stack((repeats.flow, deliveries_before)), axis=0)
    flows, counts = np.unique(phases[:, 0], return_counts=True)
    return repeats[np.isin(repeats.flow, flows[counts > 1])]


def _count_late_deliveries(sent: Segments, size: float, period: Period) -> int:
    """Count the moments of a period at which payloads of this size were acknowledged."""
    acked_s = sent.acked_s[sent.is_new & (sent.size >= size)]
    return len(np.unique(acked_s[(acked_s > period.start_s) & (acked_s < period.end_s)] // 0.1))


def _advise_on_mtu(traffic: Traffic, link: Link, ip_size: int) -> str:
    """Return a ping of the size that is lost."""
    host = traffic.find_host(link[1])
    payload = ip_size - (48 if ":" in host else 28)  # the headers of IP and ICMP
    return (
        f"Run `ping -M do -s {payload} {host}` on {link[0]}: it gets no reply, unlike a plain ping. Compare the MTU of "
        "all interfaces and tunnels on the path."
    )


def find_lossy_links(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a link lost a share of its packets."""
    for (source, target), sent in traffic.links.items():
        for losses in sent[sent.replaces_loss].split(RETRY_S):
            period = losses.period
            share = _measure_loss(sent.during(period))
            if losses.count_ticks(0.25) < _MIN_LOSSES or share < _MIN_LOSS_SHARE:
                continue

            is_one_way = _measure_loss(traffic.links[target, source].during(period)) < share / 4
            where = (
                f"from {source} to {target}" if is_one_way else f"between {source} and {target}, in both directions,"
            )
            yield Suspicion(
                Cause.ONE_WAY_LOSS if is_one_way else Cause.PACKET_LOSS,
                period,
                f"about {share:.0%} of the packets {where} are lost: {source} has to retransmit "
                f"({format_evidence(losses)}).",
                f"Run `ping -c 100 -i 0.05 {traffic.find_host(target)}` on {source}. Then check the drop and error "
                "counters on the path (`ip -s link`, `tc -s qdisc`), and any traffic policer.",
                (losses.first_packet,),
                link=(source, target),
                is_directed=is_one_way,
            )


def _measure_loss(sent: Segments) -> float:
    return float(sent.replaces_loss.sum() / max(np.count_nonzero(sent.size), 1))
