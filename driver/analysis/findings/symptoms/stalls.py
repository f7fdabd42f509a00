"""Detects members that stall again and again, each time for less than an election timeout. It works under TLS.

A member that waits for its disk stops its Raft messages at an entry, while its other threads go on: they send
keepalives and answer probes. A member that lacks CPU time is late with those too.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.columns.replication import measure_delays
from raftmon.driver.analysis.findings.columns.series import FIRST_DECILE, Delays, Period, Series, merge_series
from raftmon.driver.analysis.findings.symptoms.probes import (
    LATE_RESPONSE_S,
    STARVED_SHARE,
    is_starved,
    measure_responses,
    select_late,
)
from raftmon.driver.analysis.findings.symptoms.signs import Sign
from raftmon.driver.analysis.findings.symptoms.symptom import Symptom
from raftmon.driver.analysis.findings.visibility.rhythm import EARLIEST_REPLY, Rhythm, measure_interval_s
from raftmon.driver.analysis.findings.visibility.timing import (
    BURST_S,
    DEFAULT_HEARTBEAT_S,
    KEEPALIVE_S,
    MOMENT_S,
    RETRY_S,
    STALL_S,
)
from raftmon.driver.analysis.findings.visibility.traffic import Traffic

_STALLS = ((0.1, 10, 0.15), (0.15, 6, 0.15), (0.45, 4, 0.08))
"""What counts as a trouble: stalls of this many seconds, so many of them, and this share of the time."""
_SLOW_WRITE_S = 0.04  # without decoded messages, a faster write cannot be told from a wait for the CPU
_MIN_WRITES = 8
_MOST = 0.7  # a share that load alone does not reach
_NEARLY_ALL = 0.8
_OVERDUE_BEATS = 1.5  # a heartbeat is missing after so many intervals
_LONG_SILENCE_BEATS = 0.6  # by chance, the next heartbeat follows most entries sooner
_IN_STEP_BEATS = 0.15  # the jitter of a client that writes by a timer


def find_stalls(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the periods in which a member was late again and again, while its kernel acknowledged in time."""
    for rhythm in traffic.rhythms:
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
                yield _classify_stalls(traffic, rhythm, member, stalls)


def _measure_follower(traffic: Traffic, rhythm: Rhythm) -> tuple[Delays, Delays]:
    """Return how long the follower left the first of some requests unanswered, and the same for its entries."""
    link = (rhythm.leader, rhythm.follower)
    network_s = traffic.measure_network_s(link, rhythm.requests.period, FIRST_DECILE)

    def measure(prompts: Series) -> Delays:
        arrivals = Series(prompts.time_s + EARLIEST_REPLY * network_s, prompts.packet)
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
    next_s = np.minimum(requests.find_next_s(entries_s + BURST_S), requests.period.end_s)
    replies_s = np.sort([each.replies.find_next_s(entries_s) for each in siblings], axis=0)
    needed = max(len(traffic.members) // 2, 1)
    majority_s = replies_s[min(needed, len(siblings)) - 1]

    # If any message followed the majority's replies at once, the leader was not waiting for its disk.
    is_prompt = requests.find_next_s(majority_s) < next_s
    writes = measure_delays(rhythm.entries, entries_s + np.where(is_prompt, 0, np.maximum(next_s - majority_s, 0)))

    late = [writes]
    if interval_s := measure_interval_s(rhythm.beats):
        due = Series(requests.time_s, requests.packet)[np.diff(requests.time_s, append=0) > _OVERDUE_BEATS * interval_s]
        late.append(Delays(due.time_s, due.packet, requests.find_next_s(due.time_s) - due.time_s - interval_s / 2))
    late.append(select_late(measure_responses(traffic, rhythm.leader)))
    waits = _keep_longest(Delays.merge(late))
    for other in siblings:  # the response that completes a majority may have been lost
        responses = traffic.links.get((other.follower, other.leader))
        if responses is not None and responses.replaces_loss.any():
            waits = _without_network(traffic, (other.leader, other.follower), waits)
    return _without_network(traffic, link, waits), _without_network(traffic, link, writes)


def _keep_longest(waits: Delays) -> Delays:
    """Remove the waits that begin during an earlier one."""
    ends_s = np.maximum.accumulate(waits.time_s + waits.delay_s)
    return waits[waits.time_s >= np.append(-np.inf, ends_s[:-1] - BURST_S)]


def _without_network(traffic: Traffic, link: tuple[str, str], waits: Delays) -> Delays:
    """Remove the waits during which TCP was late in either direction, or the capture has a gap."""
    gaps_s = np.array([gap.start_s for gap in traffic.gaps])
    troubles = [Series(gaps_s, np.zeros(len(gaps_s), int))]
    for each in (link, link[::-1]):
        sent = traffic.links[each]
        floor_s = traffic.measure_network_s(each, traffic.period, FIRST_DECILE)
        is_late = (sent.size > 0) & ((sent.wait_s > floor_s + MOMENT_S) | (np.nan_to_num(sent.queued_s) > MOMENT_S))
        troubles.append(Series(sent.time_s, sent.packet)[is_late | (sent.is_repeat & (sent.size > 0))])
    next_s = merge_series(troubles).find_next_s(waits.time_s - BURST_S)
    return waits[next_s > waits.time_s + waits.delay_s + BURST_S]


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
        is_usual = len(slow) >= _MOST * len(writes.during(slow.period))
        if is_usual and slow.count_ticks() >= _MIN_WRITES and slow.period.length_s >= KEEPALIVE_S:
            yield _keep_longest(slow)


def _find_silences_after_entries(traffic: Traffic, rhythm: Rhythm) -> Iterator[Delays]:
    """Yield the periods in which no heartbeat followed soon after an entry, although by chance many were due.

    This shows a leader's slow disk even if its followers are slower still.
    """
    interval_s = measure_interval_s(rhythm.beats)
    if interval_s is None:
        return
    silences = measure_delays(rhythm.entries, rhythm.requests.find_next_s(rhythm.entries.time_s + BURST_S / 3))
    silences = _without_network(traffic, (rhythm.leader, rhythm.follower), silences)
    for long in silences[silences.delay_s >= max(_LONG_SILENCE_BEATS * interval_s, _SLOW_WRITE_S)].split(RETRY_S):
        is_usual = long.count_ticks() >= 2 * _MIN_WRITES and len(long) >= _NEARLY_ALL * len(
            silences.during(long.period)
        )
        if is_usual and not _is_in_step(long, interval_s):
            yield _keep_longest(long)


def _is_in_step(entries: Series, interval_s: float) -> bool:
    """Whether entries keep the rhythm of the heartbeats, so that no heartbeat is ever due right after one."""
    intervals = np.diff(entries.time_s) / interval_s
    return bool(np.mean(np.abs(intervals - np.maximum(np.round(intervals), 1)) < _IN_STEP_BEATS) >= _MOST)


def _find_late_responses(traffic: Traffic, member: str) -> Iterator[Delays]:
    """Yield the late responses of a member, if most are late. Regular stalls look like a long heartbeat interval."""
    responses = measure_responses(traffic, member)
    for late in responses[responses.delay_s >= 2 * LATE_RESPONSE_S].split(2 * RETRY_S):
        share = len(late) / len(responses.during(late.period.widen(KEEPALIVE_S)))
        is_usual = share >= 1 / 2 and late.count_ticks(STALL_S) >= 3 and late.period.length_s >= RETRY_S
        is_the_interval = (
            share >= STARVED_SHARE
            and late.period.length_s >= KEEPALIVE_S
            and _OVERDUE_BEATS * DEFAULT_HEARTBEAT_S < traffic.beat_s < 2 * late.median_s
        )
        if is_usual or is_the_interval:
            yield _keep_longest(late)


def _classify_stalls(traffic: Traffic, rhythm: Rhythm, member: str, stalls: Delays) -> Symptom:
    ends_s = stalls.ends.time_s
    period = Period(stalls.period.start_s, float(ends_s.max()))
    is_leader = member == rhythm.leader

    # An entry just before a stall may have caused it, and so may one that waited behind the previous stall.
    previous_s = rhythm.entries.find_previous_s(stalls.time_s + 2 * BURST_S)
    is_at_write = previous_s >= np.minimum(stalls.time_s - MOMENT_S, np.append(np.inf, stalls.time_s[:-1]))
    life = traffic.signs_of_life[member]
    is_running = life.find_next_s(stalls.time_s + np.maximum(stalls.delay_s / 4, BURST_S)) < ends_s - 2 * BURST_S

    if is_at_write.mean() < 1 / 2:
        sign = Sign.STALLS_WHILE_IDLE
    elif is_starved(traffic, member, period):
        sign = Sign.STALLS_WITH_PROBES
    elif is_at_write.mean() >= _NEARLY_ALL and is_running.sum() >= max(3, stalls.delay_s.sum() / 4):
        sign = Sign.LEADER_STALLS_AT_WRITES if is_leader else Sign.STALLS_AT_WRITES
    else:
        sign = Sign.LEADER_STALLS if is_leader else Sign.STALLS
    witness = rhythm.follower if is_leader else ""
    return Symptom(sign, period, stalls.cite(), member=member, witness=witness, delay_s=stalls.median_s)
