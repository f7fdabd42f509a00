"""Decides what held up each message that a peer waited for: the network, the disk or the process.

A kernel acknowledges packets however busy its server is, so late TCP means the network. A member of etcd that waits
for its disk still answers probes and sends keepalives. One that lacks CPU time is late with those too.
"""

from __future__ import annotations

import itertools
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.columns.series import Column, Delays, Interval, to_delays
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.waits import OF_A_LEADER, Awaited, Holdup, Waits, measure_waits
from raftmon.driver.analysis.health.visibility.timing import (
    BURST_S,
    CATCH_UP_S,
    DRAIN_S,
    KEEPALIVE_S,
    MOMENT_S,
    NOTICEABLE_WAIT_S,
    RETRY_S,
    STALL_S,
)
from raftmon.driver.analysis.health.visibility.traffic import STREAMS, PeerTraffic
from raftmon.monitor.packets.view import FIN, RST


def list_waits(traffic: PeerTraffic) -> dict[str, Waits]:
    """Return the waits for each member that is seen to lead or to follow."""
    everyone = {}
    for member in sorted({name for each in traffic.rhythms for name in (each.leader, each.follower)}):
        parts = []
        for number, peer in enumerate(traffic.members):
            if measured := measure_waits(traffic, (member, peer)):
                waits = Waits.merge(measured)
                waits = waits[~to_delays([*traffic.gaps, *traffic.freezes]).covers(waits)]
                holdup = _classify_by_link(traffic, (member, peer), waits)
                parts.append(replace(waits, peer=np.full(len(waits), number, np.uint16), holdup=holdup))
        if parts:
            everyone[member] = _classify_by_member(traffic, member, Waits.merge(parts))
    return everyone


def _classify_by_link(traffic: PeerTraffic, link: Link, waits: Waits) -> Column:
    """Return ``NETWORK`` or ``OTHER`` for each wait, or ``UNDECIDED`` if it was up to the member."""
    holdup = waits.holdup.copy()
    holdup[(waits.awaited != Awaited.ACK) & ~_is_connected(traffic, link, waits)] = Holdup.OTHER
    for row in np.flatnonzero(
        (waits.delay_s >= STALL_S / 2) & (waits.awaited == Awaited.REPLY) & (holdup != Holdup.OTHER)
    ):
        if _is_occupied(traffic, link, waits[row : row + 1].span):
            holdup[row] = Holdup.OTHER

    trips_s = sum(traffic.measure_trips_s(each, waits.time_s) for each in (link, link[::-1]))
    is_jitter = waits.delay_s < np.where(waits.is_writing, trips_s / 2, trips_s)
    holdup[is_jitter | _list_late_deliveries(traffic, link).covers(waits)] = Holdup.NETWORK
    return holdup


def _is_occupied(traffic: PeerTraffic, link: Link, wait: Interval) -> bool:
    """Whether a follower talked to other members, got a snapshot, or blocked its Raft loop on purpose."""
    member = link[0]
    has_spoken = traffic.find_next_message_s(member, wait.start_s + DRAIN_S) < wait.end_s - DRAIN_S

    # etcd blocks for a second if it gets a read index for which no read waits any more.
    before = Interval(wait.start_s - STALL_S, wait.start_s + MOMENT_S)
    reads = traffic.select_messages("MsgReadIndex", "MsgReadIndexResp", during=before)
    kinds = [row["kind"] for row in reads if member in (row["source"], row["target"])]
    is_blocked = wait.length_s < KEEPALIVE_S and ("MsgReadIndexResp",) * 2 in itertools.pairwise(kinds)
    return has_spoken or is_blocked or traffic.is_sending_bulk(link[::-1], wait)


def _list_late_deliveries(traffic: PeerTraffic, link: Link) -> Delays:
    """Return when data in either direction was under way for unusually long, or a rule held a message back."""
    parts = [each.holds for each in traffic.held_messages if set(each.link) == set(link)]
    for each in traffic.links.keys() & {link, link[::-1]}:
        sent = traffic.links[each]
        left_s = sent.time_s - np.nan_to_num(sent.queued_s)
        if each[0] != traffic.capture_point and traffic.links[each[::-1]].replaces_loss.any():
            left_s = np.minimum(left_s, sent.acked_s)  # a sender whose acknowledgement is lost waits to retransmit
        ended_s = np.minimum(sent.acked_s, sent.closed_s)  # the last data of a connection may get only a reset
        ended_s = np.where(np.isinf(ended_s), sent.time_s + RETRY_S, np.maximum(ended_s, sent.time_s))
        usual_s = traffic.measure_network_s(each, traffic.period, 0.1)
        transits = Delays(left_s, sent.packet, ended_s - left_s)
        parts.append(transits[(sent.size > 0) & (transits.delay_s > usual_s + MOMENT_S)])
    return Delays.merge([to_delays(()), *parts])


def _is_connected(traffic: PeerTraffic, link: Link, waits: Waits) -> Column:
    """Return during which waits the connections between two members were open, and the capture lacks nothing."""
    if link not in traffic.links:
        return np.zeros(len(waits), bool)
    sent, ends_s = traffic.links[link], waits.ends.time_s
    if not traffic.is_etcd:  # only a leader is known to owe messages
        stays_open = sent[sent.has(FIN | RST)].find_next_s(waits.time_s - MOMENT_S) > waits.time_s + STALL_S
        return np.asarray(np.isin(waits.awaited, OF_A_LEADER) & stays_open)
    open_streams = np.zeros(len(waits), int)
    for _, lifetime in (*traffic.streams[link], *traffic.streams[link[::-1]]):
        open_streams += (lifetime.start_s + MOMENT_S < waits.time_s) & (ends_s < lifetime.end_s)

    is_complete = sent[sent.missing_bytes > 0].find_next_s(waits.time_s) > ends_s + BURST_S
    return np.asarray((open_streams >= STREAMS) & (is_complete | (waits.delay_s >= CATCH_UP_S)))


def _classify_by_member(traffic: PeerTraffic, member: str, waits: Waits) -> Waits:
    """Decide between the disk and the process by what else the member did meanwhile."""
    late_probes = waits[waits.is_own & (waits.awaited == Awaited.PROBE) & (waits.delay_s >= NOTICEABLE_WAIT_S)]
    is_starved = late_probes.measure_covers_s(waits) >= np.maximum(NOTICEABLE_WAIT_S, waits.delay_s / 10)
    life = traffic.signs_of_life[member]
    margin_s = np.clip(waits.delay_s / 4, 2 * BURST_S, DRAIN_S)
    is_running = life.find_next_s(waits.time_s + margin_s) < waits.ends.time_s - margin_s
    may_write = waits.is_writing | ((waits.awaited == Awaited.REPLY) & (waits.delay_s >= CATCH_UP_S))
    may_have_resigned = is_running & ~may_write & (waits.awaited != Awaited.REPLY) & (waits.delay_s >= STALL_S)

    # A halt has its own observation, and the answers to its backlog are all late.
    halts = [traffic.to_period(each.start_ns, each.stop_ns) for each in traffic.run.log.pauses if each.node == member]
    is_halted = to_delays(each for each in halts if each.length_s >= STALL_S).covers(waits)
    is_only_sign = (waits.awaited == Awaited.HEARTBEAT) & (bool(life) and not traffic.is_etcd)  # without keepalives
    is_halted |= to_delays(life.find_gaps(traffic.period, KEEPALIVE_S)).covers(waits) & ~is_only_sign

    conditions = {
        Holdup.NETWORK: waits.holdup == Holdup.NETWORK,
        Holdup.OTHER: ~waits.is_own | is_halted | may_have_resigned,
        Holdup.DISK: is_running & may_write & ~is_starved & (waits.awaited != Awaited.ACK),
        Holdup.PROCESS: ~is_running & (is_starved | ~may_write),
    }
    return replace(waits, holdup=np.select(list(conditions.values()), list(map(int, conditions)), Holdup.UNDECIDED))
