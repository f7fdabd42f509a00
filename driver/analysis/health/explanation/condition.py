"""Decides a cluster's condition. Health needs evidence, and so does a lost quorum."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.driver.analysis.health.explanation.incidents import find_incidents
from raftmon.driver.analysis.health.explanation.repeats import find_repeats
from raftmon.driver.analysis.health.explanation.trouble import Trouble
from raftmon.driver.analysis.health.explanation.troubles import explain_symptoms
from raftmon.driver.analysis.health.record import ClusterHealth
from raftmon.driver.analysis.health.symptoms.membership import LEAVING, end_at_removals
from raftmon.driver.analysis.health.symptoms.symptom import Sign, Symptom
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.setup.util.numeric_order import sort_numerically


class LostQuorum(NamedTuple):
    """A period without a leader. ``left`` members are not known to be silent."""

    period: Interval
    left: int | None  # None if only an incident shows the loss


@dataclass(frozen=True)
class Assessment:
    """All that is known of one cluster."""

    traffic: PeerTraffic
    members: list[str]
    symptoms: list[Symptom]  # all that the detectors found
    troubles: list[Trouble]
    notes: list[Symptom]
    lost_quorum: LostQuorum | None
    may_lack_quorum: bool  # it is lost if the members that refuse connections are dead
    incidents: list[Incident]
    repeats: dict[Trouble, Incident | None]  # see ``find_repeats``
    doubt: str  # why a recording without a trouble does not show health

    @property
    def is_unharmed(self) -> bool:
        """Whether a run's clients were served throughout, and its faults and rules only did what they were to do."""
        are_mild = all(each in self.repeats and not each.silences for each in self.troubles)
        return are_mild and self.traffic.run.incidents is not None and not self.incidents and not self.doubt

    @property
    def condition(self) -> ClusterHealth:
        """The worst during the recording."""
        if self.lost_quorum:
            return ClusterHealth.NO_QUORUM
        if (self.troubles or self.incidents) and not self.is_unharmed:
            return ClusterHealth.DEGRADED
        return ClusterHealth.UNKNOWN if self.doubt else ClusterHealth.HEALTHY


def assess(traffic: PeerTraffic, symptoms: list[Symptom]) -> Assessment:
    """Explain a cluster's symptoms, and decide its condition."""
    found, symptoms = symptoms, list(end_at_removals(traffic, symptoms))
    gone = {each.member for each in found if each.sign in LEAVING and each.period.end_s >= traffic.period.end_s}
    troubles = [
        replace(each, has_left=each.member in gone and each.symptom.sign is not Sign.REMOVED_ERROR)
        for each in explain_symptoms(traffic, symptoms)
    ]
    former = {each.former_name for each in symptoms}
    absent = {each.member for each in symptoms if each.sign is Sign.ABSENT}
    members = sort_numerically(set(map(traffic.shorten, {*traffic.members, *absent} - former)))

    # On one member, a firewall that rejects it looks like dead peers, unless the capture also shows their end.
    certain = [each for each in troubles if not (traffic.capture_point and _may_only_refuse(each))]
    leaderless = [each for each in symptoms if Cause.NO_LEADER in each.sign.causes]
    losses = filter(None, (_find_lost_quorum(traffic, each, certain, len(members)) for each in leaderless))
    lost_quorum = max(losses, key=lambda each: each.period.length_s, default=None)
    incidents = traffic.run.incidents
    if incidents is None:
        incidents = find_incidents(traffic, troubles, has_lost_quorum=lost_quorum is not None)
    split = (each for each in incidents if each.measure_ms(PhaseKind.NO_QUORUM) >= 1000 * traffic.stall_s)
    if lost_quorum is None and troubles and (incident := next(split, None)):
        lost_quorum = LostQuorum(Interval(incident.start_s, incident.end_s), None)
    return Assessment(
        traffic=traffic,
        members=members,
        symptoms=found,
        troubles=troubles,
        notes=list(_select_notes(traffic, symptoms, troubles)),
        lost_quorum=lost_quorum,
        may_lack_quorum=any(_find_lost_quorum(traffic, each, troubles, len(members)) for each in leaderless),
        incidents=list(incidents),
        repeats=find_repeats(traffic, troubles, incidents),
        doubt=_find_doubt(traffic, members),
    )


def _may_only_refuse(trouble: Trouble) -> bool:
    return trouble.cause is Cause.DEAD and Cause.REFUSED in trouble.causes and not trouble.injections


def _select_notes(traffic: PeerTraffic, symptoms: list[Symptom], troubles: list[Trouble]) -> Iterator[Symptom]:
    """Yield the symptoms without a cause. Of the waits, only those remain that are part of no trouble."""
    for note in (each for each in symptoms if not each.sign.causes and each.sign not in LEAVING):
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
    silent = {traffic.shorten(member) for each in during if each.silences for member in each.members}
    left = size - len(silent)
    is_lasting = gap.length_s >= RETRY_S or gap == traffic.period

    if traffic.capture_point is None:
        is_general = any(len(each.members) == size for each in during)
        is_lost = left <= size // 2 or is_general or (is_lasting and bool(during))
    else:  # the members that are out of sight may have a leader, if they are a majority
        halted = {each.member for each in during if each.cause in (Cause.DEAD, Cause.PAUSED)}
        without_leader = set(map(traffic.shorten, halted | leaderless.ends if is_lasting else halted))
        is_lost = size - len(without_leader) <= size // 2
    return LostQuorum(gap, max(left, 0)) if is_lost else None


def _find_doubt(traffic: PeerTraffic, members: list[str]) -> str:
    is_capture = Sight.TCPDUMP in traffic.sight
    if Sight.BOTH_DIRECTIONS not in traffic.sight:
        return "the capture has only one direction"
    if Sight.PAIRED not in traffic.sight:
        return (
            "members dial from other addresses than those on which they listen, so their traffic cannot be paired. "
            "Give each member both addresses, as in --node NAME=ADDRESS,ADDRESS"
        )
    if not any(each.replies.during(traffic.ending) for each in traffic.rhythms) or not traffic.last_leader:
        return "no heartbeat or append is recognized at the end, so there is no evidence of a leader"
    if is_capture and traffic.period.length_s < 2 * STALL_S:
        return f"the capture lasts only {traffic.period.length_s:.1f} s"
    if is_capture and traffic.is_etcd and len(traffic.members) == 2 and len(traffic.named) < 2:
        return (
            f"only {enumerated(members)} are seen. A host that has been off for a while gets no packets: name all "
            "members with --node, and capture ICMP too"
        )
    return "" if traffic.links else "the packets are missing, so failing connections cannot be seen"
