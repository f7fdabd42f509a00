"""Detects slow disks and slow processes from decoded messages: the host acknowledges packets, but Raft is late.

A slow disk delays *every* write, whereas load delays some. So the tests use the fastest writes of a period.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.columns.replication import Replication, measure_delays
from raftmon.driver.analysis.findings.columns.series import FIRST_DECILE, FLOOR, LAST_DECILE, Delays, Period
from raftmon.driver.analysis.findings.members.roster import Link
from raftmon.driver.analysis.findings.symptoms.probes import is_starved
from raftmon.driver.analysis.findings.symptoms.signs import Sign
from raftmon.driver.analysis.findings.symptoms.symptom import Symptom
from raftmon.driver.analysis.findings.visibility.timing import KEEPALIVE_S, STALL_S
from raftmon.driver.analysis.findings.visibility.traffic import Traffic

_SLOW_SYNC_S = 0.015  # etcd's FAQ asks for less than 10 ms
_VERY_SLOW_S = 0.05  # for a sync, even if the other members are no faster
_LATE_HEARTBEAT_S = 0.025  # longer than a process waits for its turn on a busy CPU
_LATE_QUANTILE = 0.7  # a throttled process still answers most heartbeats at once
_CONTRAST = 3  # healthy members differ by a smaller factor
_MIN_WRITES = 4
_MIN_STALLS = 6


def find_slow_followers(traffic: Traffic) -> Iterator[Symptom]:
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
            idle_s = idle.median_s - network_s
            has_idle = len(idle) >= _MIN_WRITES
            is_responsive = has_idle and idle_s * _CONTRAST < sync_s
            is_outlier = others_s * _CONTRAST < sync_s
            if (has_idle and not is_responsive) or not (is_outlier or (is_responsive and sync_s >= _VERY_SLOW_S)):
                continue
            if not is_responsive and is_starved(traffic, member, period):
                continue

            sign = Sign.LATE_APPENDS_ONLY if is_responsive else Sign.LATE_APPENDS
            yield Symptom(
                sign,
                period,
                slow.cite(),
                member=member,
                peers=(replication.leader,),
                delay_s=slow.median_s,
                usual_s=network_s,
            )


def _find_slow_writes(traffic: Traffic, link: Link, delays: Delays) -> Iterator[tuple[Period, Delays, float]]:
    """Yield the periods of slow writes, their delays, and what the fastest took beyond the link's round trip."""
    floor_s = traffic.measure_network_s(link, delays.period, FLOOR) if delays else 0.0
    for period in delays.find_slow_periods(floor_s + _SLOW_SYNC_S, LAST_DECILE):
        slow = delays.during(period)
        period = Period(period.start_s, period.end_s + float(slow.delay_s[-1]))
        sync_s = slow.quantile(FIRST_DECILE) - traffic.measure_network_s(link, period)

        # One stall delays many appends, but they end together.
        syncs = slow.ends.count_ticks()
        if syncs >= _MIN_WRITES and period.length_s >= 2 * STALL_S and sync_s >= _SLOW_SYNC_S:
            yield period, slow, sync_s


def _measure_other_followers(traffic: Traffic, replication: Replication, period: Period, commits: Delays) -> float:
    """Return how fast other followers write. If the capture lacks their links, the leader's commits show it."""
    others = [each.append_delays.during(period) for each in _list_siblings(traffic, replication)]
    return min((delays.quantile(FIRST_DECILE) for delays in (commits, *others) if delays), default=np.inf)


def _list_siblings(traffic: Traffic, replication: Replication) -> list[Replication]:
    return [each for each in traffic.replications if each.term == replication.term and each is not replication]


def find_slow_leaders(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the periods in which a leader announced every commit long after a majority had the entry.

    etcd's leader sends an entry first, then syncs it, and sends nothing more until that is done.
    """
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
            follower_s = replication.append_delays.during(period).quantile(FIRST_DECILE)
            if sync_s < _CONTRAST * (follower_s - traffic.measure_network_s(link[::-1], period)):
                continue
            if is_starved(traffic, leader, period):
                continue
            yield Symptom(
                Sign.LATE_COMMITS,
                period,
                slow.cite(),
                member=leader,
                witness=replication.follower,
                delay_s=slow.median_s,
                usual_s=follower_s,
            )


def find_slow_processes(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the periods in which a follower answered heartbeats late, although it had nothing to write."""
    for replication in traffic.replications:
        member = replication.follower
        delays = replication.idle_heartbeat_delays
        for late in delays[delays.delay_s >= _LATE_HEARTBEAT_S].split(KEEPALIVE_S):
            period = late.period
            stalls = late.ends.count_ticks()
            if period.length_s < KEEPALIVE_S or stalls < _MIN_STALLS:
                continue
            delay_s = delays.during(period).quantile(_LATE_QUANTILE)
            network_s = traffic.measure_network_s((replication.leader, member), period)
            others = [each.idle_heartbeat_delays.during(period) for each in _list_siblings(traffic, replication)]
            others_s = min((each.quantile(_LATE_QUANTILE) for each in others if each), default=0.0)
            if delay_s >= max(_LATE_HEARTBEAT_S, _CONTRAST * network_s, _CONTRAST * others_s):
                yield Symptom(
                    Sign.LATE_HEARTBEATS, period, late.cite(), member=member, delay_s=late.median_s, usual_s=network_s
                )
