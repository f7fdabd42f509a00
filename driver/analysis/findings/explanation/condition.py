"""Decides a cluster's condition. Health needs evidence, and so does a lost quorum."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.columns.series import Period
from raftmon.driver.analysis.findings.explanation.trouble import Course, Trouble
from raftmon.driver.analysis.findings.explanation.troubles import explain_symptoms
from raftmon.driver.analysis.findings.record import Condition
from raftmon.driver.analysis.findings.symptoms.signs import Sign
from raftmon.driver.analysis.findings.symptoms.symptom import Symptom
from raftmon.driver.analysis.findings.visibility.injections import Injection, select_injections
from raftmon.driver.analysis.findings.visibility.run import Outage
from raftmon.driver.analysis.findings.visibility.sight import Sight
from raftmon.driver.analysis.findings.visibility.timing import KEEPALIVE_S, PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.findings.visibility.traffic import Traffic


class Doubt(Enum):
    """Why a recording without a trouble does not show health."""

    ONE_DIRECTION = auto()
    UNPAIRED = auto()
    NO_LEADER = auto()
    SHORT = auto()
    TWO_MEMBERS = auto()
    NO_PACKETS = auto()


class LostQuorum(NamedTuple):
    """A period without a leader. ``left`` members are not known to be silent, and ``troubles`` silence the others."""

    period: Period
    left: int
    troubles: list[Trouble]


@dataclass(frozen=True)
class Assessment:
    """All that is known of one cluster."""

    traffic: Traffic
    members: list[str]
    troubles: list[Trouble]
    notes: list[Symptom]
    lost_quorum: LostQuorum | None
    outage: Outage | None  # the longest that no trouble covers
    outage_injections: list[Injection]
    doubt: Doubt | None

    @property
    def condition(self) -> Condition:
        """The worst during the recording."""
        if self.lost_quorum:
            return Condition.NO_QUORUM
        if self.troubles or self.outage:
            return Condition.DEGRADED
        return Condition.UNKNOWN if self.doubt else Condition.HEALTHY


def assess(traffic: Traffic, symptoms: list[Symptom]) -> Assessment:
    """Explain a cluster's symptoms, and decide its condition."""
    troubles = explain_symptoms(traffic, symptoms)
    former = {each.former_name for each in symptoms}
    absent = {each.member for each in symptoms if each.sign is Sign.ABSENT}
    members = sorted(set(map(traffic.network.roster.names.shorten, {*traffic.members, *absent} - former)))

    leaderless = (each for each in symptoms if Cause.NO_LEADER in each.sign.causes)
    losses = filter(None, (_find_lost_quorum(traffic, each, troubles, len(members)) for each in leaderless))
    uncovered = (each for each in traffic.run.outages if not _is_covered(each.period, troubles))
    outage = max(uncovered, key=lambda each: each.period.length_s, default=None)
    return Assessment(
        traffic=traffic,
        members=members,
        troubles=troubles,
        notes=[each for each in symptoms if not each.sign.causes],
        lost_quorum=max(losses, key=lambda each: each.period.length_s, default=None),
        outage=outage,
        outage_injections=_find_outage_injections(traffic, outage) if outage else [],
        doubt=_find_doubt(traffic),
    )


def _find_lost_quorum(traffic: Traffic, leaderless: Symptom, troubles: list[Trouble], size: int) -> LostQuorum | None:
    """Return a period without a leader as a lost quorum. None if it was a failover, or one member's trouble."""
    gap = leaderless.period
    during = [each for each in troubles if each.period.overlap_s(gap) >= min(gap.length_s / 2, KEEPALIVE_S)]
    shorten = traffic.network.roster.names.shorten
    silent = {shorten(member) for each in during if each.cause.traits.silences for member in each.members}
    left = size - len(silent)
    is_lasting = gap.length_s >= RETRY_S or gap == traffic.period

    if traffic.capture_point is None:
        is_general = any(len(each.members) == size for each in during)
        is_lost = left <= size // 2 or is_general or (is_lasting and bool(during))
    else:  # the members that are out of sight may have a leader, if they are a majority
        without_leader = silent.union(map(shorten, leaderless.ends)) if is_lasting else silent
        is_lost = size - len(without_leader) <= size // 2
    return LostQuorum(gap, max(left, 0), during) if is_lost else None


def _is_covered(outage: Period, troubles: list[Trouble]) -> bool:
    """Whether an outage overlaps an injected trouble, or lies mostly inside another."""
    return any(each.period.overlap_s(outage) > (0 if each.injections else outage.length_s / 2) for each in troubles)


def _find_outage_injections(traffic: Traffic, outage: Outage) -> list[Injection]:
    injections = traffic.run.injections
    hosts = {host for each in injections for host in each.nodes}  # those of clients too
    return select_injections(injections, hosts, *traffic.to_ns(outage.period))


def _find_doubt(traffic: Traffic) -> Doubt | None:
    is_capture = Sight.TCPDUMP in traffic.sight
    if Sight.BOTH_DIRECTIONS not in traffic.sight:
        return Doubt.ONE_DIRECTION
    if Sight.PAIRED not in traffic.sight:
        return Doubt.UNPAIRED
    if not any(each.replies.during(traffic.ending) for each in traffic.rhythms) or not traffic.last_leader:
        return Doubt.NO_LEADER
    if is_capture and traffic.period.length_s < 2 * STALL_S:
        return Doubt.SHORT
    if is_capture and traffic.is_etcd and len(traffic.members) == 2 and len(traffic.named) < 2:
        return Doubt.TWO_MEMBERS
    return None if traffic.links else Doubt.NO_PACKETS


def _has_recovered(traffic: Traffic, trouble: Trouble) -> bool:
    """Whether the members did after a trouble what it had kept them from, however late in the recording."""
    start_s, end_s = trouble.period
    if trouble.episodes > 1:
        return False
    if trouble.cause is Cause.MTU and trouble.symptom.link in traffic.links:
        sent = traffic.links[trouble.symptom.link]
        acked_s = sent.acked_s[sent.ip_size >= trouble.symptom.size_bytes]
        return bool(((acked_s >= end_s - PROMPT_S) & (acked_s <= traffic.period.end_s)).any())

    silent_since_s = min((start_s + end_s) / 2, end_s - STALL_S / 2)
    were_silent = all(traffic.find_next_reply_s(each, silent_since_s) >= end_s - PROMPT_S for each in trouble.members)
    return were_silent and all(
        traffic.find_next_reply_s(each, end_s) <= traffic.period.end_s for each in trouble.members
    )


def find_course(traffic: Traffic, trouble: Trouble) -> Course:
    """Return whether a trouble lasts until the recording ends, or is over."""
    quiet_s = traffic.period.end_s - trouble.period.end_s
    if trouble.is_logged:
        return Course.OVER if quiet_s > 0 else Course.ONGOING

    is_exact = trouble.cause.traits.ends_with_recovery
    if quiet_s <= (PROMPT_S if is_exact else min(2 * STALL_S, trouble.period.length_s / 4)):
        return Course.OVER if _has_recovered(traffic, trouble) else Course.ONGOING

    afterwards = Period(trouble.period.end_s, traffic.period.end_s).clip(traffic.ending)
    life = traffic.signs_of_life.get(trouble.member)
    if not life or not life.during(afterwards) or trouble.episodes > 1:
        return Course.UNCERTAIN
    is_healed = bool(trouble.injections) and all(each.stop_ns for each in trouble.injections)
    return Course.OVER if is_exact or is_healed or quiet_s > 2 * RETRY_S else Course.UNCERTAIN
