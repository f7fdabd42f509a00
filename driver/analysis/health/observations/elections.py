"""Detects repeated elections, timers that differ, failed transfers, and times without a leader."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.health.columns.series import MEDIAN, Citation, Interval, Series, merge_series, quantile
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.visibility.rhythm import measure_interval_s
from raftmon.driver.analysis.health.visibility.timing import PROMPT_S, RETRY_S, STALL_S, START_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.setup.util.grouping import group_pairs

_MIN_CAMPAIGNS = 3  # a failover with a split vote takes two
_CAMPAIGNS_WITHIN_S = 30.0
_MISSED_CAMPAIGNS = 2.5  # a random timeout varies by a factor of two, so a longer pause ends a series
_ALONE_SHARE = 0.8  # of all requests for votes
_PUNCTUAL_BEATS = 1.2  # the longest time between two punctual heartbeats, in intervals
_FAILOVER_BEATS = 25  # an election timeout is 10 to 20 heartbeats
_TRANSFER_CONTEXT = b"CampaignTransfer"


def _list_campaigns(traffic: PeerTraffic, period: Interval) -> dict[str, Series]:
    """Return the requests for votes of each member that sent some of its own accord."""
    requests = (row for row in traffic.select_campaigns(period) if row["context"] != _TRANSFER_CONTEXT)
    return {name: traffic.to_series(own) for name, own in group_pairs((row["source"], row) for row in requests).items()}


def find_lasting_campaigns(traffic: PeerTraffic, period: Interval) -> list[tuple[str, Interval]]:
    """Return the members that asked for votes more often than a failover takes, and when."""
    campaigns = (each for each in _list_campaigns(traffic, period).items() if each[0] in traffic.members)
    return [(member, sent.period) for member, sent in campaigns if sent.count_ticks(STALL_S) >= _MIN_CAMPAIGNS]


def find_repeated_elections(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the members that campaigned again and again. The split votes of a failover do not count."""
    campaigns = _list_campaigns(traffic, traffic.period)
    everyone = merge_series(campaigns.values())
    for member, sent in sorted(campaigns.items()):
        for run in _split_campaigns(traffic, member, sent):
            period = run.period
            rounds = run.count_ticks(STALL_S)
            if rounds < _MIN_CAMPAIGNS or period.length_s < 2 * STALL_S:
                continue

            leaders = [traffic.find_leaders(Interval(time_s - STALL_S / 2, time_s)) - {member} for time_s in run.time_s]
            opposed = [min(each) for each in leaders if each]
            is_alone = len(sent.during(period)) >= _ALONE_SHARE * len(everyone.during(period))
            evidence = sent.during(period.widen(PROMPT_S)).cite()
            if len(opposed) >= _MIN_CAMPAIGNS:
                yield Observation(Sign.CAMPAIGNS_AGAINST_LEADER, period, evidence, member=member, peers=(opposed[0],))
            elif (is_alone and rounds > _MIN_CAMPAIGNS) or rounds >= 2 * _MIN_CAMPAIGNS:
                yield Observation(Sign.CAMPAIGNS, period, evidence, member=member)


def _split_campaigns(traffic: PeerTraffic, member: str, requests: Series) -> Iterator[Series]:
    """Yield each series of a member's campaigns. The end of a leader's process begins another: that is a failover."""
    campaigns = requests[np.diff(requests.time_s // PROMPT_S, prepend=-np.inf) > 0]
    usual_s = quantile(np.diff(campaigns.time_s), MEDIAN)
    pause_s = min(max(_MISSED_CAMPAIGNS * usual_s, 4 * STALL_S), _CAMPAIGNS_WITHIN_S)

    last_requests = []
    for each in traffic.rhythms:
        end_s = each.requests.period.end_s
        life = traffic.signs_of_life.get(each.leader)
        if each.leader != member and life and not life.during(Interval(end_s + STALL_S / 2, end_s + 2 * STALL_S)):
            last_requests.append(each.requests[-1:])
    return campaigns.split(pause_s, merge_series(last_requests))


def find_short_timeouts(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the followers that asked for votes between two punctual heartbeats."""
    requests = [row for row in traffic.select_campaigns() if row["context"] != _TRANSFER_CONTEXT]
    for rhythm in traffic.rhythms:
        interval_s = measure_interval_s(rhythm.beats)
        link = (rhythm.follower, rhythm.leader)
        campaigns = traffic.to_series([row for row in requests if (row["source"], row["target"]) == link])
        if interval_s is None or not campaigns:
            continue
        before_s = rhythm.beats.find_previous_s(campaigns.time_s)
        after_s = rhythm.beats.find_next_s(campaigns.time_s)
        silent_s = campaigns.time_s - rhythm.requests.find_previous_s(campaigns.time_s)
        was_answered = rhythm.replies.find_next_s(before_s) < campaigns.time_s
        is_early = (after_s - before_s < _PUNCTUAL_BEATS * interval_s) & was_answered & (silent_s > interval_s / 2)
        is_early |= np.isinf(before_s) & (after_s - traffic.period.start_s < interval_s) & (interval_s >= STALL_S)
        if (early := campaigns[is_early]) and (interval_s >= STALL_S / 2 or len(early) >= _MIN_CAMPAIGNS):
            period = rhythm.requests.period.join(early.period)
            yield Observation(
                Sign.CAMPAIGNS_BETWEEN_HEARTBEATS,
                period,
                early.cite(),
                member=rhythm.follower,
                peers=(rhythm.leader,),
                usual_s=interval_s,
            )


def find_failed_transfers(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the leadership transfers after which the chosen member did not lead."""
    for message in traffic.select_messages("MsgTimeoutNow", "MsgTransferLeader"):
        is_order = message["kind"] == "MsgTimeoutNow"
        leader, member = (message["source"], message["target"]) if is_order else (message["target"], message["source"])
        start_s = traffic.to_seconds(message["time_ns"])
        period = Interval(start_s, start_s + STALL_S)  # then the leader gives up
        if not member or period.end_s > traffic.period.end_s or member in traffic.find_leaders(period):
            continue

        # Kafka's former leader resigns from its old term when it is restarted.
        earlier = traffic.select_messages("MsgVote", during=Interval(traffic.period.start_s, start_s))
        if is_order and any(vote["term"] > message["term"] for vote in earlier):
            continue

        # A leader that hands over in order to shut down may not see its successor.
        if not traffic.find_leaders(Interval(start_s + STALL_S / 2, start_s + RETRY_S)) - {member}:
            continue

        votes = [row for row in traffic.select_messages("MsgVote", during=period) if row["source"] == member]
        sign = Sign.TRANSFER_LOST if votes else Sign.TRANSFER_IGNORED
        yield Observation(
            sign, period, Citation(message["last_packet"]), member=member, peers=(leader,), stated=message["kind"]
        )


def find_missing_leaders(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the periods, longer than a failover, without a leader. One member's capture speaks only for that member."""
    if not (traffic.rhythms or any(traffic.streams.values()) or traffic.select_campaigns()):
        return  # Raft may use other connections, such as those of a second peer URL
    for gap in traffic.list_vacancies(max(traffic.silence_s, min(_FAILOVER_BEATS * traffic.beat_s, START_S))):
        if _is_first_election(traffic, gap):
            continue
        if here := traffic.capture_point:
            # A member that asks for votes for most of that time has no leader either.
            candidates = {
                name for name, asked in find_lasting_campaigns(traffic, gap) if asked.length_s > gap.length_s / 2
            }
            yield Observation(Sign.NO_LEADER_HERE, gap, member=here, others=tuple(sorted(candidates - {here})))
        else:
            yield Observation(Sign.NO_LEADER, gap, member=traffic.members[0], others=tuple(traffic.members[1:]))


def _is_first_election(traffic: PeerTraffic, gap: Interval) -> bool:
    """Whether the recording begins with the start of a cluster that soon has a leader."""
    starts_s = [life.period.start_s for life in traffic.signs_of_life.values() if life]
    last_start_s = max(starts_s, default=gap.start_s)
    is_first = gap.start_s == traffic.period.start_s and gap.end_s < traffic.period.end_s
    return is_first and last_start_s > gap.start_s + STALL_S / 2 and gap.end_s <= last_start_s + START_S
