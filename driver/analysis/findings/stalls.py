"""Detects members that stall again and again, each time for less than an election timeout. It works under TLS.

A member that waits for its disk stops its Raft messages at an entry, while its other threads go on: they send
keepalives and answer probes. A member that lacks CPU time is late with those too.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.replication import measure_delays
from raftmon.driver.analysis.findings.rhythm import Rhythm, measure_interval_s
from raftmon.driver.analysis.findings.series import Delays, Period, Series, merge_series
from raftmon.driver.analysis.findings.traffic import (
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    Suspicion,
    Traffic,
    format_delay,
    format_evidence,
)

DISK_ADVICE = "Check etcd_disk_wal_fsync_duration_seconds and `iostat -x 1 5` on {}."
CPU_ADVICE = "Check the state of the process on {}, its CPU limit (nr_throttled in cpu.stat), and swapping."
_STALLS = ((0.1, 10, 0.15), (0.15, 6, 0.15), (0.45, 4, 0.08))
"""What counts as a trouble: stalls of this many seconds, so many of them, and this share of the time."""
_SLOW_WRITE_S = 0.04
_LATE_RESPONSE_S = 0.04
_BURST_S = 0.015  # the packets of one batch of messages follow each other this closely
_MIN_WRITES = 8
_CONTRAST = 3


def find_stalls(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods in which a member was late again and again, while its kernel acknowledged in time."""
    for rhythm in traffic.rhythms if traffic.is_etcd else ():
        if (rhythm.leader, rhythm.follower) not in traffic.links or not rhythm.replies:
            continue
        for member, waits, writes in (
            (rhythm.follower, *_measure_follower(traffic, rhythm)),
            (rhythm.leader, *_measure_leader(traffic, rhythm)),
        ):
            runs = list(_find_stall_runs(waits))
            if not runs and not traffic.replications:  # decoded messages show slow writes more precisely
                runs = list(_find_slow_writes(writes))
            if not runs and member == rhythm.leader:
                runs = list(_find_silences_after_entries(traffic, rhythm))
            if not runs:
                runs = list(_find_late_responses(traffic, member))
            for stalls in runs:
                yield _explain_stalls(traffic, rhythm, member, stalls)


def find_fallen_leaders(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the leaders that fell silent while their followers were answering, and did not hand over."""
    for leader in sorted({each.leader for each in traffic.rhythms}) if traffic.is_etcd else ():
        own = [each for each in traffic.rhythms if each.leader == leader]
        requests = merge_series(each.requests for each in own)
        successors = merge_series(each.requests for each in traffic.rhythms if each.leader != leader)
        followed = [each for each in traffic.rhythms if each.follower == leader]
        messages = merge_series((requests, *(each.replies for each in followed)))

        for start_s, _ in requests.find_gaps(Period(requests.period.start_s, traffic.period.end_s), traffic.stall_s):
            before = Period(start_s - traffic.stall_s / 2, start_s + traffic.stall_s / 2)
            replaced_s = float(successors.find_next_s(np.array([start_s - traffic.stall_s]))[0])
            resumed_s = float(messages.find_next_s(np.array([start_s]))[0])
            gap = Period(
                start_s, min(resumed_s, traffic.period.end_s if followed else replaced_s, traffic.period.end_s)
            )
            followers = [each for each in own if each.requests.during(before)]
            after = Period(start_s + 0.2, start_s + max(KEEPALIVE_S, traffic.stall_s))
            was_answered = all(
                each.replies.during(before) and traffic.signs_of_life[each.follower].during(after) for each in followers
            )
            if not (followers and was_answered) or min(replaced_s, gap.end_s) - start_s < 0.8 * traffic.stall_s:
                continue
            is_stuck = all(traffic.is_stream_stuck((leader, each.follower), start_s) for each in followers)
            if is_stuck or traffic.was_deposed(leader, start_s):
                continue

            entries = merge_series(each.entries.during(Period(start_s - _BURST_S, start_s)) for each in own)
            life = traffic.signs_of_life[leader].during(
                Period(start_s + 0.2, min(gap.end_s - 0.2, start_s + KEEPALIVE_S))
            )
            if entries and life and not traffic.replications:  # decoded messages show this more precisely
                reason = (
                    f"the disk of the leader {leader} stalls: its heartbeats stop at the write of an entry (packet "
                    f"{entries.first_packet}), while its process keeps running (packet {life.first_packet})."
                )
                packets = (entries.first_packet, life.first_packet)
                yield Suspicion(
                    Cause.SLOW_LEADER_DISK,
                    gap,
                    reason,
                    DISK_ADVICE.format(leader),
                    packets,
                    leader,
                    witness=followers[0].follower,
                )
            elif replaced_s < resumed_s and not traffic.is_from_monitor:  # a run has its clients' outage
                packet = int(requests.during(before).packet[-1])
                fact = f"the heartbeats of {leader} stop after packet {packet}, and another member is elected"
                reason = f"unknown. In this time {fact}. The packets do not show why."
                advice = f"Read the log of {leader}, and capture there."
                yield Suspicion(
                    Cause.BEHIND, gap, reason, advice, (packet,), leader, symptom="stopped leading", evidence=fact
                )


def _measure_follower(traffic: Traffic, rhythm: Rhythm) -> tuple[Delays, Delays]:
    """Return how long the follower left the first of some requests unanswered, and the same for its entries."""
    link = (rhythm.leader, rhythm.follower)
    network_s = traffic.measure_network_s(link, rhythm.requests.period, 0.1)

    def measure(prompts: Series) -> Delays:
        arrivals = Series(prompts.time_s + 0.9 * network_s, prompts.packet)
        return measure_delays(arrivals, rhythm.replies.find_next_s(arrivals.time_s))

    waits = _keep_longest(measure(merge_series((rhythm.beats, rhythm.entries))))
    return _without_network(traffic, link, waits), _without_network(traffic, link, measure(rhythm.entries))


def _measure_leader(traffic: Traffic, rhythm: Rhythm) -> tuple[Delays, Delays]:
    """Return how long the leader was silent although it owed a message, and the same after its entries.

    It owes the next heartbeat, and the commit index once a majority has an entry.
    """
    link = (rhythm.leader, rhythm.follower)
    siblings = [each for each in traffic.rhythms if each.leader == rhythm.leader]
    requests = merge_series(each.requests.during(rhythm.requests.period) for each in siblings)
    entries_s = rhythm.entries.time_s
    next_s = np.minimum(requests.find_next_s(entries_s + _BURST_S), requests.period.end_s)
    replies_s = np.sort([each.replies.find_next_s(entries_s) for each in siblings], axis=0)
    needed = max(len(traffic.members) // 2, 1)
    majority_s = replies_s[min(needed, len(siblings)) - 1]

    # If any message followed the majority's replies at once, the leader was not waiting for its disk.
    is_prompt = requests.find_next_s(majority_s) < next_s
    writes = measure_delays(rhythm.entries, entries_s + np.where(is_prompt, 0, np.maximum(next_s - majority_s, 0)))

    late = [writes]
    if interval_s := measure_interval_s(rhythm.beats):
        due = Series(requests.time_s, requests.packet)[np.diff(requests.time_s, append=0) > 1.5 * interval_s]
        late.append(Delays(due.time_s, due.packet, requests.find_next_s(due.time_s) - due.time_s - interval_s / 2))
    late.append(_select_late(measure_responses(traffic, rhythm.leader)))
    waits = _keep_longest(Delays.merge(late))
    for other in siblings:  # the response that completes a majority may have been lost
        responses = traffic.links.get((other.follower, other.leader))
        if responses is not None and responses.replaces_loss.any():
            waits = _without_network(traffic, (other.leader, other.follower), waits)
    return _without_network(traffic, link, waits), _without_network(traffic, link, writes)


def _select_late(delays: Delays) -> Delays:
    return delays[delays.delay_s >= _LATE_RESPONSE_S]


def _keep_longest(waits: Delays) -> Delays:
    """Remove the waits that begin during an earlier one."""
    ends_s = np.maximum.accumulate(waits.time_s + waits.delay_s)
    return waits[waits.time_s >= np.append(-np.inf, ends_s[:-1] - _BURST_S)]


def _without_network(traffic: Traffic, link: tuple[str, str], waits: Delays) -> Delays:
    """Remove the waits during which TCP was late in either direction."""
    troubles = []
    for each in (link, link[::-1]):
        sent = traffic.links[each]
        floor_s = traffic.measure_network_s(each, traffic.period, 0.1)
        is_late = (sent.size > 0) & ((sent.wait_s > floor_s + 0.1) | (np.nan_to_num(sent.queued_s) > 0.1))
        troubles.append(Series(sent.time_s, sent.packet)[is_late | (sent.is_repeat & (sent.size > 0))])
    next_s = merge_series(troubles).find_next_s(waits.time_s - _BURST_S)
    return waits[next_s > waits.time_s + waits.delay_s + _BURST_S]


def _find_stall_runs(waits: Delays) -> Iterator[Delays]:
    for least_s, count, share in _STALLS:
        runs = [
            run
            for run in waits[waits.delay_s >= least_s].split(RETRY_S)
            if len(run) >= count and np.minimum(run.delay_s, 2 * STALL_S).sum() >= share * run.period.length_s
        ]
        if runs:
            yield from runs
            return


def _find_slow_writes(writes: Delays) -> Iterator[Delays]:
    """Yield the periods in which most writes were slow. A reply to an earlier request makes some look fast."""
    for slow in writes[writes.delay_s >= _SLOW_WRITE_S].split(RETRY_S):
        is_usual = len(slow) >= 0.7 * len(writes.during(slow.period))
        if is_usual and slow.count_ticks() >= _MIN_WRITES and slow.period.length_s >= KEEPALIVE_S:
            yield _keep_longest(slow)


def _find_silences_after_entries(traffic: Traffic, rhythm: Rhythm) -> Iterator[Delays]:
    """Yield the periods in which no heartbeat followed soon after an entry, although by chance many were due.

    This shows a leader's slow disk even if its followers are slower still.
    """
    interval_s = measure_interval_s(rhythm.beats)
    if interval_s is None:
        return
    silences = measure_delays(rhythm.entries, rhythm.requests.find_next_s(rhythm.entries.time_s + _BURST_S / 3))
    silences = _without_network(traffic, (rhythm.leader, rhythm.follower), silences)
    for long in silences[silences.delay_s >= max(0.6 * interval_s, _SLOW_WRITE_S)].split(RETRY_S):
        is_usual = long.count_ticks() >= 2 * _MIN_WRITES and len(long) >= 0.8 * len(silences.during(long.period))
        if is_usual and not _is_in_step(long, interval_s):
            yield _keep_longest(long)


def _is_in_step(entries: Series, interval_s: float) -> bool:
    """Whether entries keep the rhythm of the heartbeats, so that no heartbeat is ever due right after one."""
    intervals = np.diff(entries.time_s) / interval_s
    return bool(np.mean(np.abs(intervals - np.maximum(np.round(intervals), 1)) < 0.15) >= 0.7)


def _find_late_responses(traffic: Traffic, member: str) -> Iterator[Delays]:
    """Yield the late responses of a member, if most are late. Regular stalls look like a long heartbeat interval."""
    responses = measure_responses(traffic, member)
    heartbeat_s = traffic.heartbeat_s or 0.0
    for late in responses[responses.delay_s >= 2 * _LATE_RESPONSE_S].split(2 * RETRY_S):
        share = len(late) / len(responses.during(late.period.widen(KEEPALIVE_S)))
        is_usual = share >= 0.5 and late.count_ticks(STALL_S) >= 3 and late.period.length_s >= RETRY_S
        is_the_interval = (
            share >= 0.4 and late.period.length_s >= KEEPALIVE_S and 0.15 < heartbeat_s < 2 * late.quantile(0.5)
        )
        if is_usual or is_the_interval:
            yield _keep_longest(late)


def measure_responses(traffic: Traffic, member: str) -> Delays:
    """Return how long a member took to answer probes and other HTTP requests, which wait for no disk."""
    parts = [Delays(np.empty(0), np.empty(0, int), np.empty(0))]
    for link in (link for link in traffic.links if link[1] == member):
        sent, received = traffic.links[link], traffic.links[link[::-1]]
        requests = sent[sent.is_new_data & np.isin(sent.port, traffic.network.ports) & (sent.size < 200)]
        requests = requests[(requests.size > 90) & (requests.wait_s < STALL_S)]
        responses = received[received.is_new_data & np.isin(received.flow, requests.flow ^ 1)]
        if not responses:
            continue

        # Sort by connection and time at once, to find the next response on the same connection.
        span_s = 2 * traffic.period.length_s + 1
        keys = np.append(np.sort((responses.flow ^ 1) * span_s + responses.time_s), np.inf)
        wanted = requests.flow * span_s + requests.time_s
        delays_s = keys[keys.searchsorted(wanted)] - wanted - traffic.measure_network_s(link, traffic.period, 0.5)
        parts.append(Delays(requests.time_s, requests.packet, np.maximum(delays_s, 0))[delays_s < RETRY_S])
    return Delays.merge(parts)


def is_starved(traffic: Traffic, member: str, period: Period) -> bool:
    """Whether a member was late even with what needs no disk."""
    responses = measure_responses(traffic, member).during(period.widen(RETRY_S))
    late = _select_late(responses)
    return late.count_ticks() >= 2 and len(late) >= 0.4 * len(responses)


def _explain_stalls(traffic: Traffic, rhythm: Rhythm, member: str, stalls: Delays) -> Suspicion:
    ends_s = stalls.time_s + stalls.delay_s
    period = Period(stalls.period.start_s, float(ends_s.max()))
    fact = (
        f"{member} stalls for {format_delay(stalls.quantile(0.5))}, and up to {format_delay(stalls.quantile(1))}, "
        f"while its kernel acknowledges in time ({format_evidence(stalls)})"
    )
    is_leader = member == rhythm.leader
    disk = Cause.SLOW_LEADER_DISK if is_leader else Cause.SLOW_DISK
    both = f"{DISK_ADVICE.format(member)} {CPU_ADVICE.format(member)}"
    suspicion = Suspicion(
        disk, period, "", both, (stalls.first_packet,), member, symptom="kept stalling", evidence=fact
    )

    if is_leader:
        suspicion = replace(suspicion, witness=rhythm.follower)

    # An entry just before a stall may have caused it, and so may one that waited behind the previous stall.
    previous_s = rhythm.entries.find_previous_s(stalls.time_s + 2 * _BURST_S)
    is_at_write = previous_s >= np.minimum(stalls.time_s - 0.1, np.append(np.inf, stalls.time_s[:-1]))
    others = traffic.signs_of_life[member]
    is_running = others.find_next_s(stalls.time_s + np.maximum(stalls.delay_s / 4, _BURST_S)) < ends_s - 2 * _BURST_S

    if is_starved(traffic, member, period) or is_at_write.mean() < 0.5:
        if is_at_write.mean() < 0.5:
            reason = f"the process of {member} is slow: {fact}, also with nothing to write."
        else:
            reason = f"the process of {member} is slow: {fact}. It is also late with probes, which wait for no disk."
        return replace(suspicion, cause=Cause.SLOW_PROCESS, reason=reason, advice=CPU_ADVICE.format(member))
    if is_at_write.mean() >= 0.8 and is_running.sum() >= max(3, stalls.delay_s.sum() / 4):
        reason = (
            f"the disk of {member} is slow: {fact}. The stalls begin at writes, and its other threads keep sending."
        )
        return replace(suspicion, reason=reason, advice=DISK_ADVICE.format(member))
    return replace(suspicion, reason=f"{fact}: its disk or its CPU is slow.", alternatives=(Cause.SLOW_PROCESS,))
