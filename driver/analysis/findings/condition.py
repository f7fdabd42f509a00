"""Decides the cluster's condition. Health needs evidence: a leader, members that answer it, and no finding."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftmon.driver.analysis.findings.causes import Cause, Role
from raftmon.driver.analysis.findings.record import NO_PROBLEM, Condition
from raftmon.driver.analysis.findings.series import Period, merge_series
from raftmon.driver.analysis.findings.traffic import (
    DEFAULT_HEARTBEAT_S,
    KEEPALIVE_S,
    RETRY_S,
    STALL_S,
    START_S,
    Suspicion,
    Traffic,
)
from raftmon.driver.quantities import enumerated

_FAILOVER_BEATS = 25  # an election timeout is 10 to 20 heartbeats
_NAMED_IN_HEADLINE = 3
_TLS_HIDES = "TLS hides lag, wrong clocks and most alarms"


class Assessment(NamedTuple):
    """The worst condition during a recording, and the sentence that states it."""

    condition: Condition
    headline: str


def find_last_leader(traffic: Traffic) -> str | None:
    """Return the member that a follower answered when the recording ended."""
    answered = [each for each in traffic.rhythms if each.replies]
    last = max(answered, key=lambda each: each.replies.period.end_s, default=None)
    return last.leader if last and last.replies.during(_find_ending(traffic)) else None


def _find_ending(traffic: Traffic) -> Period:
    return Period(traffic.period.end_s - max(KEEPALIVE_S, traffic.stall_s), traffic.period.end_s)


def _list_leaderless_periods(traffic: Traffic) -> list[Period]:
    """Return the periods, longer than a failover, in which no follower answered a leader."""
    replies = merge_series(each.replies for each in traffic.rhythms)
    period = traffic.period
    if not traffic.sees_both_directions or not (traffic.is_etcd or (replies and traffic.heartbeat_s)):
        return []
    if not traffic.is_etcd:  # its Raft group may be created later
        period = Period(replies.period.start_s, period.end_s)
    return replies.find_gaps(period, max(KEEPALIVE_S, _FAILOVER_BEATS * (traffic.heartbeat_s or DEFAULT_HEARTBEAT_S)))


def _is_first_election(traffic: Traffic, gap: Period) -> bool:
    """Whether the recording begins with the start of a cluster that soon has a leader."""
    starts_s = [life.period.start_s for life in traffic.signs_of_life.values() if life]
    last_start_s = max(starts_s, default=gap.start_s)
    is_first = gap.start_s == traffic.period.start_s and gap.end_s < traffic.period.end_s
    return is_first and last_start_s > gap.start_s + STALL_S / 2 and gap.end_s <= last_start_s + START_S


def find_missing_leaders(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the periods without a leader. Any cause that is found for them replaces this."""
    for gap in _list_leaderless_periods(traffic) if traffic.members and not traffic.network.has_strangers else ():
        if not _is_first_election(traffic, gap):
            member = traffic.capture_point or traffic.members[0]
            fact = "no follower answers a leader"
            yield Suspicion(
                Cause.NO_LEADER,
                gap,
                f"unknown. In this time {fact}, and the packets do not show why.",
                f"Read the logs of {enumerated(traffic.members)}, and compare their member lists.",
                (),
                member,
                evidence=fact,
                others=tuple(each for each in traffic.members if each != member),
            )


def find_unexplained_failures(traffic: Traffic) -> Iterator[Suspicion]:
    """Yield the links on which connections kept failing. Any cause that is found for them replaces this."""
    for link, sent in traffic.links.items() if traffic.sees_both_directions else ():
        dials = sent[sent.is_dial & sent.is_new & (sent.time_s < traffic.period.end_s - STALL_S)]
        for run in dials[dials.wait_s == float("inf")].split(RETRY_S):
            life = traffic.signs_of_life[link[1]]
            if life and life.period.start_s > run.period.end_s:
                continue  # it has yet to start
            if run.count_ticks(STALL_S) >= RETRY_S and len(run) >= len(dials.during(run.period)) / 5:
                fact = f"{len(run):,} connections from {link[0]} to {link[1]} fail, from packet {run.first_packet} on"
                advice = f"Read the logs of both, and capture on {link[1]} too."
                reason = f"unknown. {fact}, and the packets do not show why."
                yield Suspicion(
                    Cause.UNEXPLAINED, run.period, reason, advice, (run.first_packet,), link=link, evidence=fact
                )


def assess(traffic: Traffic, troubles: list[Suspicion]) -> Assessment:
    """Return the condition, given the ranked troubles."""
    for gap in sorted(_list_leaderless_periods(traffic), key=lambda each: -each.length_s):
        if lost_quorum := _describe_lost_quorum(traffic, gap, troubles):
            return Assessment(Condition.NO_QUORUM, f"no quorum: {lost_quorum}")
    if troubles:
        return Assessment(Condition.DEGRADED, f"degraded: {_list_troubles(troubles)}. {_describe_ending(traffic)}")
    if doubt := _find_doubt(traffic):
        return Assessment(Condition.UNKNOWN, f"condition not known: {doubt}. What the recording shows is normal.")
    return Assessment(Condition.HEALTHY, _describe_health(traffic))


def _describe_lost_quorum(traffic: Traffic, gap: Period, troubles: list[Suspicion]) -> str | None:
    """Describe a period without a leader as a lost quorum. None if it was a failover, or one member's trouble."""
    during = [each for each in troubles if each.period.overlap_s(gap) >= min(gap.length_s / 2, KEEPALIVE_S)]
    here = traffic.capture_point
    causes = [each for each in during if each.cause.traits.role in (Role.ROOT, Role.STATED)]
    is_own = any(each.members == (here,) for each in causes)
    if is_own and not any(each.members != (here,) and each.cause.traits.silences for each in causes):
        return None  # the others may well have a leader

    lost: set[str] = set()
    for each in during:
        if each.cause.traits.silences:
            lost.update(each.peers if each.member == here else each.members)

    size = len(count_members(traffic, troubles))
    left = size - len(lost - {here})
    is_ongoing = gap.end_s == traffic.period.end_s
    when = "" if gap == traffic.period else f" from {gap.start_s:z.1f} s to "
    when += ("the end" if is_ongoing else f"{gap.end_s:z.1f} s") if when else ""
    if left > size // 2:
        has_local_cause = here and causes
        is_lasting = gap.length_s >= RETRY_S or gap == traffic.period
        if not during or has_local_cause or not (is_lasting or len(during[0].members) == size):
            return None
        return f"no follower answered a leader{when}."

    count = f"only {left} of {size} members" if left else f"none of {size} members"
    if here is None:
        return f"{count} could take part{when}: {_list_troubles(during)}."
    caveat = " The capture does not show whether the others reach each other."
    is_certain = size - sum(each.cause is Cause.DEAD for each in during) <= size // 2 or size < 3
    return (
        f"{here} {'has' if is_ongoing else 'had'} no leader{when}, and counts {count}: {_list_troubles(during)}."
        f"{'' if is_certain else caveat}"
    )


def count_members(traffic: Traffic, troubles: list[Suspicion]) -> list[str]:
    """Return the known members. The former address of one that has moved is none."""
    former = {each.former_name for each in troubles}
    missing = {each.member for each in troubles if each.cause is Cause.MISSING}
    return sorted({*traffic.short_names, *missing} - former)


def _list_troubles(troubles: list[Suspicion]) -> str:
    members: dict[str, dict[str, None]] = {}
    for each in troubles:
        label = " or ".join(cause.traits.label for cause in (each.cause, *each.alternatives))
        members.setdefault(label, {}).update(dict.fromkeys(each.members))
    parts = [f"{enumerated(sorted(names))} ({label})" for label, names in members.items()]
    return ", ".join(parts[:_NAMED_IN_HEADLINE]) + (", and more" if len(parts) > _NAMED_IN_HEADLINE else "")


def _describe_ending(traffic: Traffic) -> str:
    leader = find_last_leader(traffic)
    if leader is not None:
        ending = f"At the end, {leader} leads"
    elif traffic.capture_point is not None and traffic.is_etcd:
        ending = f"At the end, {traffic.capture_point} follows no leader; the others may have one"
    else:
        ending = "No leader is seen at the end"
    return f"{ending}. {_TLS_HIDES}." if traffic.is_encrypted else f"{ending}."


def _list_answering(traffic: Traffic) -> set[str]:
    answered = [each for each in traffic.rhythms if each.replies.during(_find_ending(traffic))]
    return {member for each in answered for member in (each.leader, each.follower)}


def _find_doubt(traffic: Traffic) -> str | None:
    """Return why the recording cannot show health, or None."""
    if not traffic.sees_both_directions:
        return "the capture has only one direction"
    if traffic.network.has_strangers and not traffic.replications:
        return "members dial from other addresses than those on which they listen, so their traffic cannot be paired"
    if find_last_leader(traffic) is None:
        hidden = "TLS hides the messages" if traffic.is_encrypted else "no heartbeat or append is seen at the end"
        return f"{hidden}, so there is no evidence of a leader"
    if traffic.period.length_s < 2 * STALL_S and not traffic.is_from_monitor:
        return f"the capture lasts only {traffic.period.length_s:.1f} s"
    if traffic.is_etcd and len(traffic.members) == 2 and len(traffic.named) < 2 and not traffic.is_from_monitor:
        return (
            f"only {enumerated(traffic.members)} are seen. A host that has been off for a while gets no packets: name "
            "all members with --node, and capture ICMP too"
        )
    if not traffic.links:
        return "the packets are missing, so failing connections cannot be seen"
    return None


def _describe_health(traffic: Traffic) -> str:
    leader = find_last_leader(traffic)
    answering = _list_answering(traffic)
    followers = sorted(answering - {leader})
    evidence = f"{leader} leads, and {enumerated(followers)} {'answers' if len(followers) == 1 else 'answer'} in time"

    limits = [_TLS_HIDES] if traffic.is_encrypted else []
    if traffic.capture_point not in (None, leader):
        limits.append(f"a capture on {traffic.capture_point} hides how the other followers answer")
    elif len(traffic.members) % 2 == 0 and not traffic.is_from_monitor and not traffic.named:
        limits.append(f"only {len(traffic.members)} members are seen: name all with --node")
    if limits:
        text = ", and ".join(limits)
        return f"healthy as far as the capture shows: {evidence}. {text[0].upper()}{text[1:]}."
    return f"{NO_PROBLEM}: the cluster is healthy. {evidence}."
