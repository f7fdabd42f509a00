"""Detects a paused process, a slow process and slow disks: the host acknowledges packets, but Raft is late.

A slow disk delays *every* write, whereas load delays some. So the tests use the fastest writes of a period.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.links import UNKNOWN_PEER, Link
from raftmon.driver.analysis.findings.replication import Replication, measure_delays
from raftmon.driver.analysis.findings.rhythm import select_streams
from raftmon.driver.analysis.findings.series import Delays, Period, Series, merge_series
from raftmon.driver.analysis.findings.stalls import CPU_ADVICE, DISK_ADVICE, is_starved
from raftmon.driver.analysis.findings.traffic import (
    DEAD_ADVICE,
    KEEPALIVE_S,
    STALL_S,
    START_S,
    STREAMS,
    Suspicion,
    Traffic,
    format_delay,
    format_evidence,
)
from raftmon.monitor.packets.view import FIN, RST, SYN

_SLOW_SYNC_S = 0.015  # etcd's FAQ asks for less than 10 ms
_VERY_SLOW_S = 0.05
_CONTRAST = 3
_FASTEST = 0.1
_MIN_WRITES = 4
_MIN_PROMPTS = 6


def find_pauses(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a member wrote nothing, while its kernel acknowledged data."""
    for member in traffic.members:
        gaps = traffic.signs_of_life[member].find_gaps(
            traffic.period, min(traffic.stall_s, KEEPALIVE_S) if traffic.is_etcd else traffic.stall_s
        )
        if not gaps:
            continue
        delivered = merge_series(
            Series(sent.time_s, sent.packet)[sent.is_new_data & (sent.wait_s < STALL_S / 4)]
            for link, sent in traffic.links.items()
            if link[1] == member and (not traffic.is_etcd or _has_stream(traffic, link))
        )
        for gap in gaps:
            ignored = delivered.during(gap.widen(-STALL_S / 8))
            if not ignored or not _had_to_write(traffic, member, gap, ignored):
                continue
            if _is_starting(traffic, member, gap):
                continue
            if closed := _find_restart(traffic, member, Period(gap.start_s - 0.1, ignored.period.end_s)):
                if gap.start_s > traffic.period.start_s:  # else it starts for the first time
                    reason = f"{member} restarted: its connections closed at packet {closed.first_packet}."
                    yield Suspicion(Cause.DEAD, gap, reason, DEAD_ADVICE.format(member), (closed.first_packet,), member)
                continue

            is_brief = gap.length_s < KEEPALIVE_S
            if is_brief and (_had_stepped_down(traffic, member, gap) or _waited_for_tcp(traffic, member, gap)):
                continue
            if is_brief and (packet := _find_surplus_read_index(traffic, member, gap)):
                reason = (
                    f"{member} gets late responses to requests for a read index that it repeated (packet {packet}). "
                    "Its Raft loop is probably blocked: etcd waits for a second if no read needs such a response."
                )
                advice = f'Search the log of {member} for "timed out sending read state", and find what delayed them.'
                yield Suspicion(Cause.BEHIND, gap, reason, advice, (packet,), member, symptom="sent nothing")
                continue

            fact = f"{member} sends nothing, while its kernel acknowledges data ({format_evidence(ignored)})"
            reason = (
                f"the process of {member} is paused or frozen{', or waits for its disk' if is_brief else ''}: {fact}."
            )
            was_leader = member in traffic.find_leaders(Period(gap.start_s - STALL_S, gap.start_s))
            alternatives = (Cause.SLOW_LEADER_DISK if was_leader else Cause.SLOW_DISK,) if is_brief else ()
            advice = CPU_ADVICE.format(member)
            yield Suspicion(
                Cause.PAUSED,
                gap,
                reason,
                advice,
                (ignored.first_packet,),
                member,
                alternatives=alternatives,
                evidence=fact,
            )


def _find_surplus_read_index(traffic: Traffic, member: str, gap: Period) -> int | None:
    """Return the packet of a read index that a member of etcd got just before a gap, without having asked again."""
    before = Period(gap.start_s - STALL_S, gap.start_s + STALL_S / 4)
    messages = traffic.select_messages("MsgReadIndex", "MsgReadIndexResp", during=before) if traffic.is_etcd else []
    own = [row for row in messages if member == row["source" if row["kind"] == "MsgReadIndex" else "target"]]
    for earlier, later in itertools.pairwise(own):
        if earlier["kind"] == later["kind"] == "MsgReadIndexResp":
            return int(later["last_packet"])
    return None


def _waited_for_tcp(traffic: Traffic, member: str, gap: Period) -> bool:
    """Whether a member's data was lost, or data for it. Until that arrives, the rest of its stream waits."""
    own = [sent.during(gap) for link, sent in traffic.links.items() if link[0] == member]
    received = [sent.during(gap) for link, sent in traffic.links.items() if link[1] == member]
    is_unheard = bool(own) and all(np.any(sent.is_repeat & (sent.size > 0)) for sent in own)
    return is_unheard or any(sent.replaces_loss.any() for sent in (*own, *received))


def _had_stepped_down(traffic: Traffic, member: str, gap: Period) -> bool:
    """Whether a leader fell silent because it heard no quorum. One that was only paused wakes up as the leader."""
    if member not in traffic.find_leaders(Period(gap.start_s - STALL_S, gap.start_s)):
        return False
    next_s = traffic.find_next_message_s(member, gap.start_s + 0.1)
    first = traffic.select_messages(
        "MsgPreVote", "MsgVote", "MsgPreVoteResp", during=Period(gap.start_s, next_s + 1e-6)
    )
    return any(row["source"] == member for row in first)


def _has_stream(traffic: Traffic, link: Link) -> bool:
    """Whether a link's target can write to its source at all. In etcd, the source must dial it for that."""
    return link[0] == UNKNOWN_PEER or bool(np.isin(traffic.links[link].port, traffic.network.ports).any())


def _is_starting(traffic: Traffic, member: str, gap: Period) -> bool:
    """Whether a silence precedes the member's first Raft message. A server listens for a while before it responds."""
    led = (each.requests for each in traffic.rhythms if each.leader == member)
    messages = merge_series((*led, *(each.replies for each in traffic.rhythms if each.follower == member)))
    is_bounded = gap.end_s < traffic.period.end_s or gap.start_s > traffic.period.start_s + STALL_S
    if (
        not traffic.is_etcd
        or not is_bounded
        or gap.length_s > START_S
        or messages.during(Period(-np.inf, gap.start_s + 0.1))
    ):
        return False

    # A process that was paused before the recording began has connections from that time.
    received = [each for link, each in traffic.links.items() if link[1] == member]
    is_new = all(np.isin(each.flow[each.is_new_data], each.flow[each.has(SYN)]).all() for each in received)

    # One that follows another member shows no message here, but it has written to its streams.
    streams = (each for link in traffic.links if link[0] == member for each in select_streams(traffic.network, link))
    return is_new and not any(each.during(Period(-np.inf, gap.start_s + 0.1)) for each in streams)


def _find_restart(traffic: Traffic, member: str, period: Period) -> Series | None:
    """Return the signs that a member's process ended. Its successor listens for a while before it responds."""
    for link in traffic.links:
        if link[0] == member:
            sent = traffic.links[link].during(period)
            closed = sent[sent.has(FIN | RST) & (sent.time_s == sent.closed_s)]
            accepted = sent[sent.has(SYN) & ~sent.is_dial]
            if len(closed) >= STREAMS and accepted.during(Period(closed.period.start_s, period.end_s)):
                return closed
    return None


def _had_to_write(traffic: Traffic, member: str, gap: Period, delivered: Series) -> bool:
    """Whether a running member would have written something in this time."""
    if delivered.period.length_s >= gap.length_s / 3:
        if traffic.is_etcd and gap.length_s >= KEEPALIVE_S and delivered.period.length_s >= STALL_S:
            return True
        prompts = [each.requests.during(gap) for each in traffic.replications if each.follower == member]
        was_responding = traffic.signs_of_life[member].during(Period(gap.start_s - 0.5, gap.start_s)).count_ticks() > 2
        if (
            was_responding
            and merge_series(prompts if traffic.replications else [delivered]).count_ticks() >= _MIN_PROMPTS
        ):
            return traffic.is_etcd or gap.length_s >= KEEPALIVE_S

    # A leader owes heartbeats, unless it has handed over or has learned of a later term.
    was_leader = traffic.find_leaders(Period(gap.start_s - 0.2, gap.start_s + 0.8 * STALL_S)) == {member}
    is_prompted = delivered.period.end_s > gap.end_s - STALL_S
    return was_leader and traffic.is_etcd and is_prompted and not traffic.was_deposed(member, gap.start_s)


def find_slow_followers(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a follower acknowledged every append late, for another reason than the network."""
    for replication in traffic.replications:
        member = replication.follower
        link = (replication.leader, member)
        for period, slow, sync_s in _find_slow_writes(traffic, link, replication.append_delays):
            network_s = traffic.measure_network_s(link, period)
            appends = replication.appends.during(period)
            commits = measure_delays(appends, traffic.commits.find_times(appends.index))
            others_s = _measure_other_followers(traffic, replication, period, commits)
            idle = replication.idle_heartbeat_delays.during(period)
            idle_s = idle.quantile(0.5) - network_s
            has_idle = len(idle) >= _MIN_WRITES
            is_responsive = has_idle and idle_s * _CONTRAST < sync_s
            is_outlier = others_s * _CONTRAST < sync_s
            if (has_idle and not is_responsive) or not (is_outlier or (is_responsive and sync_s >= _VERY_SLOW_S)):
                continue
            if not is_responsive and is_starved(traffic, member, period):
                continue

            fact = (
                f"{member} acknowledges appends after {format_delay(slow.quantile(0.5))} ({format_evidence(slow)}), "
                f"while TCP takes {format_delay(network_s)}"
            )
            if is_responsive:
                reason = f"the disk of {member} is slow: {fact}, and heartbeats between writes {format_delay(idle_s)}."
            else:
                reason = (
                    f"the disk of {member} is slow, or else its CPU: {fact}. A write was always pending, so heartbeats "
                    "do not separate the two."
                )
            yield Suspicion(
                Cause.SLOW_DISK,
                period,
                reason,
                DISK_ADVICE.format(member) if traffic.is_etcd else f"Check `iostat -x 1 5` on {member}.",
                (slow.first_packet,),
                member,
                alternatives=() if is_responsive else (Cause.SLOW_PROCESS,),
                symptom=f"acknowledged the entries of {replication.leader} late",
                evidence=fact,
            )


def _find_slow_writes(traffic: Traffic, link: Link, delays: Delays) -> Iterator[tuple[Period, Delays, float]]:
    """Yield the periods of slow writes, their delays, and what the fastest took beyond the link's round trip."""
    floor_s = traffic.measure_network_s(link, delays.period, 0.02) if delays else 0.0
    for period in delays.find_slow_periods(floor_s + _SLOW_SYNC_S, 1 - _FASTEST):
        slow = delays.during(period)
        period = Period(period.start_s, period.end_s + float(slow.delay_s[-1]))
        sync_s = slow.quantile(_FASTEST) - traffic.measure_network_s(link, period)

        # One stall delays many appends, but they end together.
        syncs = Series(slow.time_s + slow.delay_s, slow.packet).count_ticks()
        if syncs >= _MIN_WRITES and period.length_s >= 2 * STALL_S and sync_s >= _SLOW_SYNC_S:
            yield period, slow, sync_s


def _measure_other_followers(traffic: Traffic, replication: Replication, period: Period, commits: Delays) -> float:
    """Return how fast other followers write. If the capture lacks their links, the leader's commits show it."""
    others = [each.append_delays.during(period) for each in _list_siblings(traffic, replication)]
    return min((delays.quantile(_FASTEST) for delays in (commits, *others) if delays), default=np.inf)


def _list_siblings(traffic: Traffic, replication: Replication) -> list[Replication]:
    return [each for each in traffic.replications if each.term == replication.term and each is not replication]


def find_slow_leaders(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a leader announced every commit long after a majority had the entry.

    etcd's leader sends an entry first, then syncs it, and sends nothing more until that is done.
    """
    if not traffic.is_etcd:
        return
    for replication in traffic.replications:
        leader = replication.leader
        appends = replication.appends
        followers = [replication, *_list_siblings(traffic, replication)]
        acks_s = np.sort([each.find_ack_times(appends.index) for each in followers], axis=0)
        majority_s = acks_s[min(len(followers), max(len(traffic.members) // 2, 1)) - 1]
        committed_s = traffic.commits.find_times(appends.index)
        known = np.isfinite(majority_s) & np.isfinite(committed_s)
        waits = Delays(appends.time_s[known], appends.packet[known], committed_s[known] - majority_s[known])

        link = (replication.follower, leader)
        for period, slow, sync_s in _find_slow_writes(traffic, link, waits):
            follower_s = replication.append_delays.during(period).quantile(_FASTEST)
            if sync_s < _CONTRAST * (follower_s - traffic.measure_network_s(link[::-1], period)):
                continue
            if is_starved(traffic, leader, period):
                continue
            reason = (
                f"the disk of the leader {leader} is slow: {replication.follower} acknowledges entries after "
                f"{format_delay(follower_s)}, but {leader} announces their commit {format_delay(slow.quantile(0.5))} "
                f"later ({format_evidence(slow)})."
            )
            advice = DISK_ADVICE.format(leader)
            if len(followers) < len(traffic.members) // 2:
                advice += " Capture there too: it may wait for followers that this recording does not show."
            yield Suspicion(
                Cause.SLOW_LEADER_DISK,
                period,
                reason,
                advice,
                (slow.first_packet,),
                leader,
                witness=replication.follower,
                symptom="committed entries late",
            )


def find_stalled_disks(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which Raft fell silent at a write, while the rest of the process kept sending."""
    if not traffic.is_etcd:
        return
    for replication in traffic.replications:
        member = replication.follower
        link = (member, replication.leader)
        if link not in traffic.links or not replication.responses:
            continue
        for gap in replication.responses.find_gaps(replication.requests.period, max(KEEPALIVE_S, traffic.stall_s)):
            appends = replication.appends.during(Period(gap.start_s - STALL_S, gap.start_s + 0.2))
            pending = appends[replication.find_ack_times(appends.index) >= gap.end_s]
            keepalives = _select_keepalives(traffic, link, gap)
            if traffic.is_stream_stuck(link, gap.start_s):
                continue
            if pending and keepalives and traffic.find_next_message_s(member, gap.start_s + 0.2) >= gap.end_s - 0.2:
                reason = (
                    f"the disk of {member} stalls: its responses stop at the write of entry {pending.index[0]} (packet "
                    f"{pending.first_packet}), while its process keeps running (packet {keepalives.first_packet})."
                )
                packets = (pending.first_packet, keepalives.first_packet)
                yield Suspicion(Cause.SLOW_DISK, gap, reason, DISK_ADVICE.format(member), packets, member)


def find_stalled_leaders(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a leader's Raft fell silent after an append, while its process kept sending."""
    if not traffic.is_etcd:
        return
    for replication in traffic.replications:
        leader = replication.leader
        link = (leader, replication.follower)
        term = Period(replication.requests.period.start_s, traffic.period.end_s)
        for start_s, _ in replication.requests.find_gaps(term, traffic.stall_s) if link in traffic.links else ():
            pending = replication.appends.during(Period(start_s - _SLOW_SYNC_S, start_s))
            if not pending or replication.find_ack_times(pending.index)[-1] > start_s + STALL_S / 2:
                continue

            if traffic.was_deposed(leader, start_s) or traffic.is_stream_stuck(link, start_s):
                continue

            gap = Period(start_s, traffic.find_next_message_s(leader, start_s + 0.1))
            is_handover = traffic.find_leaders(Period(start_s + 0.1, start_s + 0.8 * STALL_S))
            keepalives = _select_keepalives(traffic, link, gap)
            if gap.length_s >= STALL_S and keepalives and not (is_handover or _had_stepped_down(traffic, leader, gap)):
                reason = (
                    f"the disk of the leader {leader} stalls: its heartbeats stop at the write of entry "
                    f"{pending.index[0]} (packet {pending.first_packet}), while its process keeps running (packet "
                    f"{keepalives.first_packet})."
                )
                packets = (pending.first_packet, keepalives.first_packet)
                advice = DISK_ADVICE.format(leader)
                yield Suspicion(Cause.SLOW_LEADER_DISK, gap, reason, advice, packets, leader, witness=link[1])


def _select_keepalives(traffic: Traffic, link: Link, gap: Period) -> Series:
    """Return what a process wrote early in a gap of its Raft messages. New connections may be a restart's."""
    sent = traffic.links[link].during(Period(gap.start_s, min(gap.end_s - 0.2, gap.start_s + KEEPALIVE_S)))
    sent = sent[~np.isin(sent.flow, sent.flow[sent.has(SYN)])]
    return sent[sent.is_new_data & (sent.wait_s < STALL_S) & (sent.time_s > gap.start_s + 0.2)]


def find_slow_processes(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a follower answered heartbeats late, although it had nothing to write."""
    if not traffic.is_etcd:
        return
    for replication in traffic.replications:
        member = replication.follower
        delays = replication.idle_heartbeat_delays
        for late in delays[delays.delay_s >= _VERY_SLOW_S / 2].split(KEEPALIVE_S):
            period = late.period
            stalls = Series(late.time_s + late.delay_s, late.packet).count_ticks()
            if period.length_s < KEEPALIVE_S or stalls < _MIN_PROMPTS:
                continue
            delay_s = delays.during(period).quantile(0.7)
            network_s = traffic.measure_network_s((replication.leader, member), period)
            others = [each.idle_heartbeat_delays.during(period) for each in _list_siblings(traffic, replication)]
            others_s = min((each.quantile(0.7) for each in others if each), default=0.0)
            if delay_s >= max(_VERY_SLOW_S / 2, _CONTRAST * network_s, _CONTRAST * others_s):
                reason = (
                    f"the process of {member} is slow: with no write pending, it answers heartbeats after "
                    f"{format_delay(late.quantile(0.5))} ({format_evidence(late)}), while TCP takes "
                    f"{format_delay(network_s)}."
                )
                advice = CPU_ADVICE.format(member)
                yield Suspicion(Cause.SLOW_PROCESS, period, reason, advice, (late.first_packet,), member)
