"""Detects members of etcd whose Raft falls silent, while the rest of the process keeps sending. It works under TLS."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.columns.series import Period, Series, merge_series
from raftmon.driver.analysis.findings.members.roster import Link
from raftmon.driver.analysis.findings.symptoms.pauses import has_stepped_down
from raftmon.driver.analysis.findings.symptoms.signs import Sign
from raftmon.driver.analysis.findings.symptoms.symptom import Symptom
from raftmon.driver.analysis.findings.visibility.rhythm import Rhythm, select_streams
from raftmon.driver.analysis.findings.visibility.timing import (
    BURST_S,
    CATCH_UP_S,
    DRAIN_S,
    HANDOVER_SHARE,
    KEEPALIVE_S,
    MOMENT_S,
    STALL_S,
)
from raftmon.driver.analysis.findings.visibility.traffic import STREAMS, Traffic
from raftmon.monitor.packets.view import SYN


def find_hung_followers(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the periods in which a follower got its leader's messages, and sent only keepalives."""
    for rhythm in traffic.rhythms:
        member = rhythm.follower
        link = (member, rhythm.leader)
        if link not in traffic.links:
            continue
        for gap in rhythm.replies.find_gaps(rhythm.requests.period, traffic.silence_s):
            keepalives = _select_keepalives(traffic, link, gap)
            is_silent = traffic.find_next_message_s(member, gap.start_s + DRAIN_S) >= gap.end_s - DRAIN_S
            if not keepalives or not is_silent or traffic.is_stream_stuck(link, gap.start_s):
                continue

            ignored = rhythm.requests.during(gap)
            if ignored.find_gaps(gap, traffic.silence_s):
                continue  # the leader is silent too

            proof = keepalives.first_packet
            if pending := _select_unwritten(traffic, member, gap):
                yield Symptom(Sign.FOLLOWER_STOPS_AT_WRITE, gap, pending.cite(), member=member, proof=proof)
            elif gap.length_s >= CATCH_UP_S and _has_working_streams(traffic, link, gap):
                yield Symptom(
                    Sign.ONLY_KEEPALIVES, gap, ignored.cite(), member=member, peers=(rhythm.leader,), proof=proof
                )


def _select_unwritten(traffic: Traffic, member: str, gap: Period) -> Series:
    """Return the decoded appends at the start of a gap that the member did not acknowledge before its end."""
    parts = []
    for each in traffic.replications:
        if each.follower == member and each.responses:
            appends = each.appends.during(Period(gap.start_s - STALL_S, gap.start_s + DRAIN_S))
            parts.append(appends[each.find_ack_times(appends.index) >= gap.end_s])
    return merge_series(parts)


def _has_working_streams(traffic: Traffic, link: Link, period: Period) -> bool:
    """Whether all streams between two members delivered data throughout a period, and no snapshot was under way."""
    streams = [*select_streams(traffic.network, link), *select_streams(traffic.network, link[::-1])]
    working = [each for each in streams if not each[each.wait_s < STALL_S].find_gaps(period, KEEPALIVE_S)]
    return len(working) >= STREAMS and not traffic.is_sending_bulk(link[::-1], period)


def _select_keepalives(traffic: Traffic, link: Link, gap: Period) -> Series:
    """Return what a process wrote early in a gap of its Raft messages. New connections may be a restart's."""
    sent = traffic.links[link].during(Period(gap.start_s, min(gap.end_s - DRAIN_S, gap.start_s + KEEPALIVE_S)))
    sent = sent[~np.isin(sent.flow, sent.flow[sent.has(SYN)])]
    return sent[sent.is_new_data & (sent.wait_s < STALL_S) & (sent.time_s > gap.start_s + DRAIN_S)]


def find_fallen_leaders(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the leaders that fell silent while their followers were answering, and did not hand over."""
    for leader in sorted({each.leader for each in traffic.rhythms}):
        own = [each for each in traffic.rhythms if each.leader == leader and (leader, each.follower) in traffic.links]
        requests = merge_series(each.requests for each in own)
        if not requests:
            continue
        for start_s, _ in requests.find_gaps(Period(requests.period.start_s, traffic.period.end_s), traffic.stall_s):
            around = Period(start_s, start_s).widen(traffic.stall_s / 2)
            heard = [each for each in own if _is_answered(traffic, each, start_s, around)]
            if heard and not traffic.was_deposed(leader, start_s):
                yield from _classify_fall(traffic, heard, requests, start_s)


def _is_answered(traffic: Traffic, rhythm: Rhythm, at_s: float, around: Period) -> bool:
    """Whether a follower replied until its leader fell silent, and kept running."""
    after = Period(at_s + DRAIN_S, at_s + traffic.silence_s)
    if not rhythm.replies.during(around) or not traffic.signs_of_life[rhythm.follower].during(after):
        return False
    return not traffic.is_stream_stuck((rhythm.leader, rhythm.follower), at_s)


def _classify_fall(traffic: Traffic, heard: list[Rhythm], requests: Series, start_s: float) -> Iterator[Symptom]:
    leader = heard[0].leader
    successors = merge_series(each.requests for each in traffic.rhythms if each.leader != leader)
    replies = merge_series(each.replies for each in traffic.rhythms if each.follower == leader)
    replaced_s = successors.find_after_s(start_s - traffic.stall_s)
    resumed_s = min(requests.find_after_s(start_s), replies.find_after_s(start_s))
    end_s = min(resumed_s, traffic.find_next_message_s(leader, start_s + MOMENT_S))
    if not all(traffic.shows_link(leader, each) for each in traffic.find_leaders(Period(replaced_s, replaced_s))):
        end_s = min(end_s, replaced_s)  # its replies to its successor are not visible

    gap = Period(start_s, end_s)
    if min(replaced_s, end_s) - start_s < HANDOVER_SHARE * traffic.stall_s:
        return

    entries = merge_series(each.possible_entries.during(Period(start_s - BURST_S, start_s)) for each in heard)
    keepalives = merge_series(_select_keepalives(traffic, (leader, each.follower), gap) for each in heard)
    if entries and keepalives and not has_stepped_down(traffic, leader, gap):
        yield Symptom(
            Sign.LEADER_STOPS_AT_WRITE,
            gap,
            entries.cite(),
            member=leader,
            witness=heard[0].follower,
            proof=keepalives.first_packet,
        )
    elif replaced_s < resumed_s and not traffic.is_from_monitor:  # a run has its clients' outage
        yield Symptom(Sign.LEADER_REPLACED, gap, requests.during(gap)[:1].cite(), member=leader)
