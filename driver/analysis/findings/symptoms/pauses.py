"""Detects a process that writes nothing, while its kernel acknowledges data."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import numpy as np

from raftmon.driver.analysis.findings.columns.series import Citation, Period, Series, merge_series
from raftmon.driver.analysis.findings.members.roster import UNKNOWN_PEER, Link
from raftmon.driver.analysis.findings.symptoms.signs import Sign
from raftmon.driver.analysis.findings.symptoms.symptom import Symptom
from raftmon.driver.analysis.findings.visibility.rhythm import select_streams
from raftmon.driver.analysis.findings.visibility.timing import (
    DRAIN_S,
    HANDOVER_SHARE,
    KEEPALIVE_S,
    MOMENT_S,
    PROMPT_S,
    STALL_S,
    START_S,
)
from raftmon.driver.analysis.findings.visibility.traffic import STREAMS, Traffic
from raftmon.monitor.packets.view import FIN, RST, SYN

_MIN_PROMPTS = 6  # ignored heartbeats, of the ten in an election timeout


def find_pauses(traffic: Traffic) -> Iterator[Symptom]:
    """Yield the silences in which a running member would have written something."""
    least_s = min(traffic.stall_s, KEEPALIVE_S) if traffic.is_etcd else traffic.stall_s
    for member in traffic.members:
        gaps = traffic.signs_of_life[member].find_gaps(traffic.period, least_s)
        if not gaps:
            continue
        delivered = merge_series(
            Series(sent.time_s, sent.packet)[sent.is_new_data & (sent.wait_s < PROMPT_S)]
            for link, sent in traffic.links.items()
            if link[1] == member and _can_reply(traffic, link)
        )
        for gap in gaps:
            ignored = delivered.during(gap.widen(-PROMPT_S / 2))
            if ignored and _had_to_write(traffic, member, gap, ignored) and not _is_starting(traffic, member, gap):
                yield from _classify_silence(traffic, member, gap, ignored)


def _classify_silence(traffic: Traffic, member: str, gap: Period, ignored: Series) -> Iterator[Symptom]:
    if closed := _find_restart(traffic, member, Period(gap.start_s - MOMENT_S, ignored.period.end_s)):
        if gap.start_s > traffic.period.start_s:  # else it starts for the first time
            yield Symptom(Sign.SILENCE_AFTER_EXIT, gap, closed.cite(), member=member)
    elif gap.length_s >= KEEPALIVE_S:
        yield Symptom(Sign.SILENCE, gap, ignored.cite(), member=member)
    elif has_stepped_down(traffic, member, gap) or _waited_for_tcp(traffic, member, gap):
        return  # no keepalive was due, and Raft had nothing to say
    elif packet := _find_surplus_read_index(traffic, member, gap):
        yield Symptom(Sign.SILENCE_AFTER_READ_INDEX, gap, Citation(packet), member=member)
    elif member in traffic.find_leaders(Period(gap.start_s - STALL_S, gap.start_s)):
        yield Symptom(Sign.BRIEF_SILENCE_OF_LEADER, gap, ignored.cite(), member=member)
    else:
        yield Symptom(Sign.BRIEF_SILENCE, gap, ignored.cite(), member=member)


def _find_surplus_read_index(traffic: Traffic, member: str, gap: Period) -> int | None:
    """Return the packet of a read index that a member of etcd got just before a gap, without having asked again."""
    before = Period(gap.start_s - STALL_S, gap.start_s + PROMPT_S)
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


def has_stepped_down(traffic: Traffic, member: str, gap: Period) -> bool:
    """Whether a leader fell silent because it heard no quorum. One that was only paused wakes up as the leader."""
    if member not in traffic.find_leaders(Period(gap.start_s - STALL_S, gap.start_s)):
        return False
    next_s = traffic.find_next_message_s(member, gap.start_s + MOMENT_S)
    first = traffic.select_messages("MsgPreVote", "MsgVote", "MsgPreVoteResp", during=Period(gap.start_s, next_s))
    return any(row["source"] == member for row in first)


def _can_reply(traffic: Traffic, link: Link) -> bool:
    """Whether a link's target can write to its source at all. In etcd, the source must dial it for that."""
    if not traffic.is_etcd or link[0] == UNKNOWN_PEER:
        return True
    return bool(np.isin(traffic.links[link].port, traffic.network.ports).any())


def _is_starting(traffic: Traffic, member: str, gap: Period) -> bool:
    """Whether a silence precedes the member's first Raft message. A server listens for a while before it responds."""
    led = (each.requests for each in traffic.rhythms if each.leader == member)
    messages = merge_series((*led, *(each.replies for each in traffic.rhythms if each.follower == member)))
    is_bounded = gap.end_s < traffic.period.end_s or gap.start_s > traffic.period.start_s + STALL_S
    if (
        not traffic.is_etcd
        or not is_bounded
        or gap.length_s > START_S
        or messages.during(Period(-np.inf, gap.start_s + MOMENT_S))
    ):
        return False

    # A process that was paused before the recording began has connections from that time.
    received = [each for link, each in traffic.links.items() if link[1] == member]
    is_new = all(np.isin(each.flow[each.is_new_data], each.flow[each.has(SYN)]).all() for each in received)

    # One that follows another member shows no message here, but it has written to its streams.
    streams = (each for link in traffic.links if link[0] == member for each in select_streams(traffic.network, link))
    return is_new and not any(each.during(Period(-np.inf, gap.start_s + MOMENT_S)) for each in streams)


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
        was_responding = (
            traffic.signs_of_life[member].during(Period(gap.start_s - STALL_S / 2, gap.start_s)).count_ticks() > 2
        )
        if (
            was_responding
            and merge_series(prompts if traffic.replications else [delivered]).count_ticks() >= _MIN_PROMPTS
        ):
            return traffic.is_etcd or gap.length_s >= KEEPALIVE_S

    # A leader owes heartbeats, unless it has handed over or has learned of a later term.
    was_leader = traffic.find_leaders(Period(gap.start_s - DRAIN_S, gap.start_s + HANDOVER_SHARE * STALL_S)) == {member}
    is_prompted = delivered.period.end_s > gap.end_s - STALL_S
    return was_leader and traffic.is_etcd and is_prompted and not traffic.was_deposed(member, gap.start_s)
