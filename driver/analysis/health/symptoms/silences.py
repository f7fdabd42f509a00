"""Finds the times in which a member's process wrote nothing, and says of each what its host did meanwhile.

A process that ends closes its connections, and its port then refuses new ones. The kernel of a paused process still
acknowledges data. A host that is off or cut off sends no packet at all. A silence lasts from the last packet before it
to the first after it, so one that has ended is never said to last.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Column, Interval, Series, merge_series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.symptoms.symptom import Sign, Symptom
from raftmon.driver.analysis.health.visibility.timing import (
    BURST_S,
    DRAIN_S,
    KEEPALIVE_S,
    MOMENT_S,
    PROMPT_S,
    RETRY_S,
    STALL_S,
    START_S,
)
from raftmon.driver.analysis.health.visibility.traffic import STREAMS, PeerTraffic, Sight
from raftmon.monitor.packets.view import FIN, RST, SYN

MIN_REFUSALS = 3
_MIN_PROMPTS = 6  # ignored heartbeats, of the ten in an election timeout
_OUTAGES = (Sign.NO_ROUTE, Sign.PEER_UNHEARD, Sign.NOTHING_LEAVES, Sign.NO_PACKETS, Sign.UNHEARD)


def find_silences(traffic: PeerTraffic) -> Iterator[Symptom]:
    """Yield the silences of all members. One that changes its kind, as when a paused process is killed, has parts."""
    for member in sorted({source for source, _ in traffic.links}.intersection(traffic.members)):
        gaps = traffic.signs_of_life[member].find_gaps(traffic.period, STALL_S / 2)
        gaps = [gap for gap in gaps if not is_starting(traffic, member, gap)]
        yield from _follow_up([part for gap in gaps for part in _divide_at_exit(traffic, member, gap)])


def _follow_up(silences: list[Symptom]) -> Iterator[Symptom]:
    """Read each of a member's silences in the light of the one before it.

    After an outage, it closes connections that timed out, and TCP holds its data back: that is no further silence.
    A process that ends again right after its start has no streams to close.
    """
    recovered_s = started_s = -np.inf
    for silence in silences:
        if silence.sign is Sign.REFUSES_WITHOUT_EXIT and silence.period.start_s < started_s + STALL_S:
            silence = replace(silence, sign=Sign.REFUSES_IN_SILENCE)
        if silence.sign in _OUTAGES or silence.port or silence.period.end_s > recovered_s:
            yield silence
        if silence.sign in _OUTAGES:
            recovered_s = silence.period.end_s + RETRY_S
        elif silence.causes[0] is Cause.DEAD:
            started_s = silence.period.end_s


def is_starting(traffic: PeerTraffic, member: str, period: Interval) -> bool:
    """Whether a member soon starts for the first time: with its cluster, or as one that no peer had dialled before."""
    received = [sent for link, sent in traffic.links.items() if link[1] == member and sent]
    serving = (
        [each.data for each in traffic.list_own_streams(member)] if traffic.is_etcd else [traffic.signs_of_life[member]]
    )
    starts_s = [each.period.start_s for each in serving if each]
    if not received or min(starts_s, default=np.inf) <= period.start_s + MOMENT_S:
        return False
    expected_s = min(sent.period.start_s for sent in received)
    is_new_peer = bool(starts_s) and (expected_s > traffic.period.start_s + STALL_S or member == traffic.capture_point)
    is_new_cluster = bool(traffic.rhythms) and not traffic.find_leaders(Interval(-np.inf, period.end_s - DRAIN_S))

    # A process that was paused or cut off before the recording began has connections from that time.
    is_new = all(_are_opened(sent, sent.is_new_data) for sent in received)
    return is_new and (is_new_peer or is_new_cluster) and period.end_s - expected_s <= START_S


def _are_opened(sent: Segments, rows: Column | slice = slice(None)) -> bool:
    """Whether the recording has the start of the connections of some packets."""
    return bool(np.isin(sent.flow[rows], sent.flow[sent.has(SYN)]).all())


def _select_received(traffic: PeerTraffic, member: str, period: Interval) -> dict[Link, Segments]:
    """Return what each peer sent to a member in a period, if anything."""
    received = ((link, sent.during(period)) for link, sent in traffic.links.items() if link[1] == member)
    return {link: sent for link, sent in received if sent}


def _divide_at_exit(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Symptom]:
    closed = find_exit(traffic, member, gap, 1 if _find_refusal(traffic, member, gap) else STREAMS)
    if not closed or _keeps_a_connection(
        traffic, member, Interval(max(closed.period.end_s, gap.start_s) + DRAIN_S, gap.end_s)
    ):
        yield from _divide_at_outages(traffic, member, gap)
        return
    if closed.period.start_s - gap.start_s >= KEEPALIVE_S:
        yield from _divide_at_outages(traffic, member, Interval(gap.start_s, closed.period.start_s))
    down = _end_at_restart(traffic, member, Interval(max(gap.start_s, closed.period.start_s), gap.end_s))
    if refusal := _find_refusal(traffic, member, down):
        yield replace(refusal, sign=Sign.REFUSES_AFTER_EXIT, proof=closed.first_packet)
    elif gap.start_s == traffic.period.start_s:  # the process was never seen running, so only its silence is known
        yield from _divide_at_outages(traffic, member, down)
    elif _shows_exit(traffic, member, closed, down):
        yield Symptom(Sign.SILENCE_AFTER_EXIT, down, closed.cite(), member=member)


def _shows_exit(traffic: PeerTraffic, member: str, closed: Series, down: Interval) -> bool:
    """Whether closed connections and a silence suffice. A peer that drops a removed member closes them one by one."""
    here = traffic.capture_point
    is_unwatched = here and here != member and traffic.signs_of_life[here].find_gaps(down, down.length_s / 2)
    return down.length_s >= traffic.silence_s and not (is_unwatched and closed.period.length_s >= 2 * BURST_S)


def _end_at_restart(traffic: PeerTraffic, member: str, down: Interval) -> Interval:
    """End a downtime when the port accepts connections again, unless the new process then stays silent for long."""
    dials = [sent[sent.is_dial] for sent in _select_received(traffic, member, down).values()]
    refused_s = max((each.time_s[np.isinf(each.acked_s)].max(initial=down.start_s) for each in dials), default=0)
    listens_s = merge_series(each[np.isfinite(each.acked_s)] for each in dials).find_after_s(refused_s)
    has_started = down.end_s < min(listens_s + START_S, traffic.period.end_s)
    return Interval(down.start_s, min(listens_s, down.end_s)) if has_started else down


def find_exit(traffic: PeerTraffic, member: str, period: Interval, least: int = STREAMS) -> Series | None:
    """Return the FINs with which a kernel closed a process's connections at once.

    A firewall that resets sends none. A running member closes only the connection of a probe that it has just opened.
    """
    for link in (link for link in traffic.links if link[0] == member):
        sent = traffic.links[link].during(Interval(period.start_s - STALL_S, period.end_s - MOMENT_S))
        aborts = sent.has(RST) & (sent.time_s == sent.closed_s) & np.isin(sent.flow, sent.flow[~sent.has(RST)])
        for closed in sent[(sent.has(FIN) & sent.is_new) | aborts].split(STALL_S / 2):
            is_old = ~np.isin(closed.flow, sent.flow[sent.has(SYN)])
            hangs_up = (closed.time_s == closed.closed_s) & ~np.isin(closed.port, traffic.network.ports)
            fins = closed[closed.has(FIN) & (is_old | hangs_up)]
            if len(closed) >= least and len(fins) >= (2 if traffic.is_etcd else 1):
                return fins
    return None


def _keeps_a_connection(traffic: PeerTraffic, member: str, period: Interval) -> bool:
    """Whether a member's kernel acknowledged data on a connection from well before a period. So its process lives."""
    for link, sent in _select_received(traffic, member, period).items():
        recent = traffic.links[link].during(Interval(period.start_s - STALL_S, period.end_s))
        older = sent[~np.isin(sent.flow, recent.flow[recent.has(SYN)])]
        if np.any(older.is_new_data & (older.acked_s < period.end_s - DRAIN_S)):
            return True
    return False


def _divide_at_outages(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Symptom]:
    """Yield the parts of a silence in which the host left its peers' packets unanswered, and the parts in between."""
    start_s = gap.start_s
    for unheard in traffic.packets[member].find_gaps(gap, STALL_S):
        if outages := list(_list_outages(traffic, member, unheard)):
            yield from _classify_by_kernel(traffic, member, Interval(start_s, unheard.start_s))
            yield from outages
            start_s = unheard.end_s
    yield from _classify_by_kernel(traffic, member, Interval(start_s, gap.end_s))


def _list_outages(traffic: PeerTraffic, member: str, unheard: Interval) -> Iterator[Symptom]:
    """Yield a time without any packet of a member, for each peer that got an ICMP error or retransmitted in vain."""
    for link in (link for link in traffic.links if link[1] == member):
        sent = traffic.links[link].during(unheard)
        errors = traffic.network.undelivered.get(link, sent[:0]).during(unheard)
        lost = sent[(sent.is_new | sent.is_repeat) & (sent.wait_s >= 0)]
        repeats = lost[lost.is_repeat]
        round_trip_s = traffic.measure_network_s(link, unheard.widen(STALL_S))  # the answers may be under way
        if errors and (unheard.length_s >= KEEPALIVE_S or unheard == traffic.period):
            sign, evidence = Sign.NO_ROUTE, errors.cite()
        elif len(repeats) >= 2 and unheard.end_s - lost.period.start_s >= max(STALL_S, 2 * round_trip_s):
            sign = Sign.NOTHING_LEAVES if member == traffic.capture_point else Sign.PEER_UNHEARD
            evidence = repeats.cite()
        else:
            continue
        yield Symptom(sign, unheard, evidence, member=member, link=link, is_directed=False, loss=1)


def _classify_by_kernel(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Symptom]:
    if refusal := _find_refusal(traffic, member, gap):
        was_heard = bool(traffic.signs_of_life[member].during(Interval(gap.start_s - KEEPALIVE_S, gap.start_s)))
        yield replace(refusal, sign=Sign.REFUSES_WITHOUT_EXIT) if was_heard else refusal
    elif gap.length_s < traffic.silence_s or _waits_to_serve(traffic, member, gap):
        return
    elif (ignored := _select_ignored(traffic, member, gap)) and not _is_unasked(traffic, member, gap):
        if _waits_for_probe(traffic, member, gap):
            return
        is_same_process = gap.start_s == traffic.period.start_s or _keeps_a_connection(traffic, member, gap)
        if is_same_process or not traffic.is_etcd:  # a new one listens for a while before it responds
            yield Symptom(Sign.SILENCE, gap, ignored.cite(), member=member)
    elif Sight.ETCD | Sight.TCPDUMP | Sight.PAIRED in traffic.sight:
        for unheard in traffic.packets[member].find_gaps(gap, traffic.silence_s):
            here = traffic.capture_point
            sent = [each for link, each in traffic.links.items() if link[0] == member]
            if unheard.start_s == traffic.period.start_s and any(sent) and all(map(_are_opened, sent)):
                continue  # it had yet to join
            if here and here != member and not traffic.signs_of_life[here].find_gaps(unheard, KEEPALIVE_S):
                yield Symptom(Sign.UNHEARD, unheard, member=member, link=(here, member), is_directed=False, loss=1)
            elif here in (None, member) or not traffic.packets[here].find_gaps(unheard, unheard.length_s / 2):
                yield Symptom(Sign.NO_PACKETS, unheard, member=member)  # else the capture shows nothing of any peer


def _waits_to_serve(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether a member of etcd has spoken, but has yet to open a stream. It waits for a leader, or for its disk."""
    streams = traffic.list_own_streams(member)
    has_served = any(each.data.period.start_s <= gap.start_s + MOMENT_S for each in streams)
    return traffic.is_etcd and gap.start_s > traffic.period.start_s + KEEPALIVE_S and not has_served


def _is_unasked(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether neither a peer nor the capturing member sent anything for most of a silence. The host may be off then."""
    here = traffic.capture_point
    if here is None or here == member:
        return False
    unheard = traffic.packets[member].find_gaps(gap, max(gap.length_s / 2, traffic.silence_s))
    return any(traffic.signs_of_life[here].find_gaps(each, each.length_s / 2) for each in unheard)


def _waits_for_probe(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether a member of etcd has no stream for its keepalives, as after an outage. Then only probes make it write."""
    before = Interval(gap.start_s - KEEPALIVE_S, gap.start_s + MOMENT_S)
    has_stream = any(each.data.during(before) for each in traffic.list_own_streams(member))
    return traffic.is_etcd and before.start_s > traffic.period.start_s and gap.length_s < RETRY_S and not has_stream


def _find_refusal(traffic: PeerTraffic, member: str, gap: Interval) -> Symptom | None:
    """Return a silence in which the member's port refused a peer, and no connection with that peer worked."""
    for link, sent in _select_received(traffic, member, gap).items():
        refused = sent[sent.is_refused]
        if len(refused) < MIN_REFUSALS or refused.period.length_s < STALL_S / 2:
            continue
        if not select_delivered(sent, refused.period):
            port = int(refused.port[0])
            return Symptom(Sign.REFUSES_IN_SILENCE, gap, refused.cite(), member=member, peers=link[:1], port=port)
    return None


def select_delivered(sent: Segments, refusing: Interval) -> Segments:
    """Return the data that arrived late in a time of refusals. A process that shuts down closes its port first."""
    later = sent.during(Interval(refusing.start_s + refusing.length_s / 2, refusing.end_s - DRAIN_S))
    opened = sent.during(refusing)
    is_old = ~np.isin(later.flow, opened.flow[opened.is_dial])  # one that keeps crashing listens now and then
    return later[is_old & later.is_new_data & (later.wait_s < STALL_S)]


def _select_ignored(traffic: PeerTraffic, member: str, gap: Interval) -> Series | None:
    """Return the data that a member's kernel acknowledged during a silence, if the member had to write."""
    received = _select_received(traffic, member, gap.widen(-PROMPT_S / 2))
    ignored = merge_series(
        sent[sent.is_new_data & (sent.wait_s < STALL_S)] for link, sent in received.items() if _can_reply(traffic, link)
    )
    if traffic.is_etcd or not ignored:  # only etcd is known to write without being asked
        return ignored
    prompts = [each.requests.during(gap) for each in traffic.replications if each.follower == member]
    before = traffic.signs_of_life[member].during(Interval(gap.start_s - STALL_S / 2, gap.start_s))
    is_prompted = merge_series(prompts if traffic.replications else [ignored]).count_ticks() >= _MIN_PROMPTS
    return ignored if is_prompted and before.count_ticks() > 2 and ignored.period.length_s >= gap.length_s / 3 else None


def _can_reply(traffic: PeerTraffic, link: Link) -> bool:
    """Whether a link's target can write to its source at all. In etcd, the source must dial it for that."""
    return not traffic.is_etcd or link[0] == UNKNOWN_PEER or traffic.is_dialled(link)
