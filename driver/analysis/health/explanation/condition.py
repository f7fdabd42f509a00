"""Decides a cluster's condition. Health needs evidence, and so does a lost quorum."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.driver.analysis.health.explanation.incidents import find_incidents
from raftmon.driver.analysis.health.explanation.trouble import Trouble, TroubleCourse
from raftmon.driver.analysis.health.explanation.troubles import explain_symptoms
from raftmon.driver.analysis.health.record import ClusterHealth
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.visibility.sight import Sight
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S, RELAPSE_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.setup.util.numeric_order import sort_numerically


class HealthDoubt(Enum):
    """Why a recording without a trouble does not show health."""

    ONE_DIRECTION = auto()
    UNPAIRED = auto()
    NO_LEADER = auto()
    SHORT = auto()
    TWO_MEMBERS = auto()
    NO_PACKETS = auto()


class LostQuorum(NamedTuple):
    """A period without a leader. ``left`` members are not known to be silent, and ``troubles`` silence the others."""

    period: Interval
    left: int | None  # None if only an incident shows the loss
    troubles: list[Trouble]


@dataclass(frozen=True)
class Assessment:
    """All that is known of one cluster."""

    traffic: PeerTraffic
    members: list[str]
    troubles: list[Trouble]
    notes: list[Symptom]
    lost_quorum: LostQuorum | None
    incidents: list[Incident]
    doubt: HealthDoubt | None

    @property
    def condition(self) -> ClusterHealth:
        """The worst during the recording."""
        if self.lost_quorum:
            return ClusterHealth.NO_QUORUM
        if self.troubles or self.incidents:
            return ClusterHealth.DEGRADED
        return ClusterHealth.UNKNOWN if self.doubt else ClusterHealth.HEALTHY


def assess(traffic: PeerTraffic, symptoms: list[Symptom]) -> Assessment:
    """Explain a cluster's symptoms, and decide its condition."""
    troubles = explain_symptoms(traffic, symptoms)
    former = {each.former_name for each in symptoms}
    absent = {each.member for each in symptoms if each.sign is Sign.ABSENT}
    members = sort_numerically(set(map(traffic.network.roster.names.shorten, {*traffic.members, *absent} - former)))

    leaderless = (each for each in symptoms if Cause.NO_LEADER in each.sign.causes)
    losses = filter(None, (_find_lost_quorum(traffic, each, troubles, len(members)) for each in leaderless))
    lost_quorum = max(losses, key=lambda each: each.period.length_s, default=None)
    incidents = traffic.run.incidents
    if incidents is None:
        incidents = find_incidents(traffic, troubles, has_lost_quorum=lost_quorum is not None)
    split = (each for each in incidents if each.measure_ms(PhaseKind.NO_QUORUM) >= 1000 * traffic.stall_s)
    if lost_quorum is None and troubles and (incident := next(split, None)):
        period = Interval(incident.start_s, incident.end_s)
        lost_quorum = LostQuorum(period, None, [each for each in troubles if each.period.overlap_s(period) > 0])
    return Assessment(
        traffic=traffic,
        members=members,
        troubles=troubles,
        notes=list(_select_notes(traffic, symptoms, troubles)),
        lost_quorum=lost_quorum,
        incidents=list(incidents),
        doubt=_find_doubt(traffic),
    )


def _select_notes(traffic: PeerTraffic, symptoms: list[Symptom], troubles: list[Trouble]) -> Iterator[Symptom]:
    """Yield the symptoms without a cause. Of the waits, only those remain that are part of no trouble."""
    for note in (each for each in symptoms if not each.sign.causes):
        if note.waits is None:
            yield note
            continue
        is_reported = np.zeros(len(note.waits), bool)
        for number, member in enumerate(traffic.members):
            periods = to_delays(each.period.widen(KEEPALIVE_S) for each in troubles if member in each.members)
            is_involved = (member == note.member) | ((note.waits.peer == number) & ~note.waits.is_own)
            is_reported |= is_involved & periods.covers(note.waits)
        if stray := note.waits[~is_reported].drop_repeats():
            yield replace(note, evidence=stray.cite(), delay_s=float(stray.delay_s.max()), waits=stray)


def _find_lost_quorum(
    traffic: PeerTraffic, leaderless: Symptom, troubles: list[Trouble], size: int
) -> LostQuorum | None:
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
        halted = {each.member for each in during if each.cause in (Cause.DEAD, Cause.PAUSED)}
        without_leader = set(map(shorten, halted | leaderless.ends if is_lasting else halted))
        is_lost = size - len(without_leader) <= size // 2
    return LostQuorum(gap, max(left, 0), during) if is_lost else None


def _find_doubt(traffic: PeerTraffic) -> HealthDoubt | None:
    is_capture = Sight.TCPDUMP in traffic.sight
    if Sight.BOTH_DIRECTIONS not in traffic.sight:
        return HealthDoubt.ONE_DIRECTION
    if Sight.PAIRED not in traffic.sight:
        return HealthDoubt.UNPAIRED
    if not any(each.replies.during(traffic.ending) for each in traffic.rhythms) or not traffic.last_leader:
        return HealthDoubt.NO_LEADER
    if is_capture and traffic.period.length_s < 2 * STALL_S:
        return HealthDoubt.SHORT
    if is_capture and traffic.is_etcd and len(traffic.members) == 2 and len(traffic.named) < 2:
        return HealthDoubt.TWO_MEMBERS
    return None if traffic.links else HealthDoubt.NO_PACKETS


def _has_recovered(traffic: PeerTraffic, trouble: Trouble) -> bool:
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


def find_course(traffic: PeerTraffic, trouble: Trouble) -> TroubleCourse:
    """Return whether a trouble lasts until the recording ends, or is over."""
    quiet_s = traffic.period.end_s - trouble.period.end_s
    if trouble.is_logged or trouble.cause is Cause.NO_LEADER:
        return TroubleCourse.OVER if quiet_s > 0 else TroubleCourse.ONGOING

    is_healed = bool(trouble.injections) and all(each.stop_ns for each in trouble.injections)
    is_exact = trouble.cause.traits.ends_with_recovery
    if quiet_s <= (PROMPT_S if is_exact else min(2 * STALL_S, trouble.period.length_s / 4)):
        if not _has_recovered(traffic, trouble):
            return TroubleCourse.ONGOING
        is_exact = True
    elif trouble.episodes > 1 or not _takes_part(traffic, trouble):
        return TroubleCourse.UNCERTAIN
    is_final = is_exact and not trouble.symptom.waits  # stalls come back
    return TroubleCourse.OVER if is_final or is_healed or quiet_s > RELAPSE_S else TroubleCourse.UNCERTAIN


def _takes_part(traffic: PeerTraffic, trouble: Trouble) -> bool:
    """Whether a member answers a leader at the end. If the recording cannot show that, the member must keep running."""
    afterwards = Interval(trouble.period.end_s, traffic.period.end_s)
    ending = afterwards.clip(traffic.ending)
    if traffic.rhythms and traffic.shows_link(trouble.member, traffic.last_leader or trouble.member):
        since_s = ending.start_s if traffic.is_etcd else afterwards.start_s
        return traffic.find_next_reply_s(trouble.member, since_s) <= ending.end_s
    life = traffic.signs_of_life.get(trouble.member)
    return life is not None and bool(life.during(ending)) and afterwards.length_s >= KEEPALIVE_S
