"""Finds the times in which a member's process wrote nothing, and says of each what its host did meanwhile.

A process that ends closes its connections, and its port then refuses new ones. The kernel of a paused process still
acknowledges data. A host that is off or cut off sends no packet at all. A silence lasts from the last packet before it
to the first after it, so one that has ended is never said to last.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.health.columns.series import Column, Interval, Series, merge_series
from raftmon.driver.analysis.health.columns.tcp import Segments
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.health.observations.observation import EXITS, Observation, Sign
from raftmon.driver.analysis.health.visibility.timing import (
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


def find_silences(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the silences of all members. One that changes its kind, as when a paused process is killed, has parts."""
    for member in sorted({source for source, _ in traffic.links}.intersection(traffic.members)):
        gaps = traffic.signs_of_life[member].find_gaps(traffic.period, STALL_S / 2)
        gaps = [gap for gap in gaps if not is_starting(traffic, member, gap)]
        parts = (part for gap in gaps for part in _divide_at_exit(traffic, member, gap))
        asked = (each for part in parts for each in _begin_when_asked(traffic, part))
        silences = list(_follow_up([_end_when_unasked(traffic, each) for each in asked]))
        yield from silences
        if all(each.period.end_s < traffic.period.end_s for each in silences):
            yield from _find_last_exit(traffic, member)


def _find_last_exit(traffic: PeerTraffic, member: str) -> Iterator[Observation]:
    """Yield an exit in the last packets. A capture ends with that of its own member if no peer is left to dial it."""
    here, end_s = traffic.capture_point, traffic.period.end_s
    recent = [sent.during(traffic.ending) for link, sent in traffic.links.items() if link[0] == here]
    if here is None or any(np.any(sent.is_new_data & np.isinf(sent.closed_s)) for sent in recent):
        return
    closed = find_exit(traffic, member, Interval(end_s, end_s + MOMENT_S), STREAMS if traffic.is_etcd else 1)
    if closed and (member == here or _exits_first(traffic, closed)):
        yield Observation(Sign.SILENCE_AFTER_EXIT, Interval(closed.period.end_s, end_s), closed.cite(), member=member)


def _end_when_unasked(traffic: PeerTraffic, silence: Observation) -> Observation:
    """End a peer's silence once it owes the capturing member nothing. Only etcd's followers keep talking."""
    here, period = traffic.capture_point, silence.period
    others = [each.requests.during(period) for each in traffic.rhythms if each.leader != silence.member]
    if traffic.is_etcd or here in (None, silence.member, *traffic.find_leaders(period)) or not any(others):
        return silence
    calls = merge_series(_select_received(traffic, silence.member, period).values())
    replaced_s = merge_series(others).period.start_s
    called_s = calls.period.end_s if calls else period.start_s
    if called_s > max(replaced_s, period.end_s - KEEPALIVE_S):
        return silence
    return replace(silence, period=Interval(period.start_s, max(replaced_s, called_s)))


def _begin_when_asked(traffic: PeerTraffic, silence: Observation) -> Iterator[Observation]:
    """Begin a member's first silence when a peer first called it. Until then, it may not have been a member."""
    received = [*traffic.links.items(), *traffic.network.undelivered.items()]
    called_s = min((sent.period.start_s for link, sent in received if link[1] == silence.member and sent), default=0.0)
    start_s, end_s = silence.period
    is_added = any(member == silence.member for _, member in traffic.member_changes)
    usual_s = RETRY_S if silence.sign is Sign.NO_ROUTE and not is_added else STALL_S  # the kernel first waits for ARP
    if not (start_s == traffic.period.start_s and start_s + usual_s < called_s < end_s):
        yield silence
    elif end_s - called_s >= STALL_S:  # else it answered the first call
        yield replace(silence, period=Interval(called_s, end_s))


def _follow_up(silences: list[Observation]) -> Iterator[Observation]:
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
        elif silence.sign in (*EXITS, Sign.REFUSES_IN_SILENCE):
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


def _divide_at_exit(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Observation]:
    closed = find_exit(traffic, member, gap, 1 if _find_refusal(traffic, member, gap) else STREAMS)
    if not closed or keeps_a_connection(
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
    elif down.length_s >= traffic.silence_s and (_is_watched(traffic, member, down) or _exits_first(traffic, closed)):
        yield Observation(Sign.SILENCE_AFTER_EXIT, down, closed.cite(), member=member)


def _is_watched(traffic: PeerTraffic, member: str, silence: Interval) -> bool:
    """Whether a silence says anything about a member. While the capturing member is down, its peers owe it nothing."""
    here = traffic.capture_point
    return here in (None, member) or not traffic.signs_of_life[str(here)].find_gaps(silence, silence.length_s / 2)


def _exits_first(traffic: PeerTraffic, closed: Series) -> bool:
    """Whether a peer hung up before the capturing member did, and without a last word, as only a killed process does.

    A running peer closes its own ends in response, or takes leave of a member that was removed.
    """
    sent = next(each for each in traffic.links.values() if closed.first_packet in each.packet)
    hang_ups = sent[np.isin(sent.packet, closed.packet) & _is_hang_up(traffic, sent)]
    if not hang_ups:
        return False
    has_farewell = np.isin(sent.flow, hang_ups.flow) & sent.is_tls_farewell
    goes_on = sent.during(Interval(hang_ups.period.start_s, closed.period.end_s + DRAIN_S)).is_new_data
    return not has_farewell.any() and not goes_on.any()


def _is_hang_up(traffic: PeerTraffic, sent: Segments) -> Column:
    """Return which packets are the first to close a connection that their sender had accepted."""
    return np.asarray((sent.time_s == sent.closed_s) & ~np.isin(sent.port, traffic.network.ports))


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
            fins = closed[closed.has(FIN) & (is_old | _is_hang_up(traffic, closed))]
            if len(closed) >= least and len(fins) >= (2 if traffic.is_etcd else 1):
                return fins
    return None


def keeps_a_connection(traffic: PeerTraffic, member: str, period: Interval) -> bool:
    """Whether a member's kernel acknowledged data on a connection from well before a period. So its process lives."""
    for link, sent in _select_received(traffic, member, period).items():
        recent = traffic.links[link].during(Interval(period.start_s - STALL_S, period.end_s))
        older = sent[~np.isin(sent.flow, recent.flow[recent.has(SYN)])]
        if np.any(older.is_new_data & (older.acked_s < period.end_s - DRAIN_S)):
            return True
    return False


def _divide_at_outages(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Observation]:
    """Yield the parts of a silence in which the host left its peers' packets unanswered, and the parts in between."""
    start_s = gap.start_s
    for unheard in traffic.packets[member].find_gaps(gap, STALL_S):
        if outages := list(_list_outages(traffic, member, unheard)):
            yield from _classify_by_kernel(traffic, member, Interval(start_s, unheard.start_s))
            yield from outages
            start_s = unheard.end_s
    yield from _classify_by_kernel(traffic, member, Interval(start_s, gap.end_s))


def _list_outages(traffic: PeerTraffic, member: str, unheard: Interval) -> Iterator[Observation]:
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
        yield Observation(sign, unheard, evidence, member=member, link=link, is_directed=False, loss=1)


def _classify_by_kernel(traffic: PeerTraffic, member: str, gap: Interval) -> Iterator[Observation]:
    # If neither it nor the capturing member sent anything for most of the time, its host may have been off.
    unseen = traffic.packets[member].find_gaps(gap, max(gap.length_s / 2, traffic.silence_s))
    is_watched = all(_is_watched(traffic, member, each) for each in unseen)
    if refusal := _find_refusal(traffic, member, gap):
        was_heard = bool(traffic.signs_of_life[member].during(Interval(gap.start_s - KEEPALIVE_S, gap.start_s)))
        yield replace(refusal, sign=Sign.REFUSES_WITHOUT_EXIT) if was_heard else refusal
    elif gap.length_s < traffic.silence_s or _waits_to_serve(traffic, member, gap):
        return
    elif is_watched and (ignored := _select_ignored(traffic, member, gap)):
        if _waits_for_probe(traffic, member, gap):
            return
        is_same_process = gap.start_s == traffic.period.start_s or keeps_a_connection(traffic, member, gap)
        refusal = _find_refusal(traffic, member, gap, is_closing=True)
        before = Interval(gap.start_s - STALL_S, gap.start_s)
        if refusal and not _find_refusal(traffic, member, before, is_closing=True):
            yield refusal  # its port closed as it fell silent, so it may be shutting down
        elif is_same_process or not traffic.is_etcd:  # a new one listens for a while before it responds
            yield Observation(Sign.SILENCE, gap, ignored.cite(), member=member)
    elif Sight.ETCD | Sight.TCPDUMP | Sight.PAIRED in traffic.sight:
        for unheard in traffic.packets[member].find_gaps(gap, traffic.silence_s):
            here = traffic.capture_point
            sent = [each for link, each in traffic.links.items() if link[0] == member]
            if unheard.start_s == traffic.period.start_s and any(sent) and all(map(_are_opened, sent)):
                continue  # it had yet to join
            if here and here != member and not traffic.signs_of_life[here].find_gaps(unheard, KEEPALIVE_S):
                yield Observation(Sign.UNHEARD, unheard, member=member, link=(here, member), is_directed=False, loss=1)
            elif here in (None, member) or not traffic.packets[here].find_gaps(unheard, unheard.length_s / 2):
                yield Observation(Sign.NO_PACKETS, unheard, member=member)  # else the capture shows nothing of any peer


def _waits_to_serve(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether a member of etcd has spoken, but has yet to open a stream. It waits for a leader, or for its disk."""
    streams = traffic.list_own_streams(member)
    has_served = any(each.data.period.start_s <= gap.start_s + MOMENT_S for each in streams)
    return traffic.is_etcd and gap.start_s > traffic.period.start_s + KEEPALIVE_S and not has_served


def _waits_for_probe(traffic: PeerTraffic, member: str, gap: Interval) -> bool:
    """Whether a member of etcd has no stream for its keepalives, as after an outage. Then only probes make it write."""
    before = Interval(gap.start_s - KEEPALIVE_S, gap.start_s + MOMENT_S)
    has_stream = any(each.data.during(before) for each in traffic.list_own_streams(member))
    return traffic.is_etcd and before.start_s > traffic.period.start_s and gap.length_s < RETRY_S and not has_stream


def _find_refusal(traffic: PeerTraffic, member: str, gap: Interval, *, is_closing: bool = False) -> Observation | None:
    """Return a gap in which the member's port refused a peer. Unless it ``is_closing``, no data may arrive."""
    for link, sent in _select_received(traffic, member, gap).items():
        refused = sent[sent.is_refused]
        if len(refused) < MIN_REFUSALS or refused.period.length_s < STALL_S / 2:
            continue
        if is_closing or not select_delivered(sent, refused.period):
            port = int(refused.port[0])
            return Observation(Sign.REFUSES_IN_SILENCE, gap, refused.cite(), member=member, peers=link[:1], port=port)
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
