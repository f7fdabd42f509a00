"""Writes what was seen of each member. It reads only symptoms, so that no explanation can hide a fact."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.health.explanation.condition import Assessment
from raftmon.driver.analysis.health.record import MemberFacts
from raftmon.driver.analysis.health.symptoms.membership import LEAVING
from raftmon.driver.analysis.health.symptoms.symptom import SILENCES, Sign, Symptom
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.health.words.fields import format_period
from raftmon.driver.quantities import counted

_MOST_SILENCES = 3


def write_facts(assessment: Assessment) -> Iterator[MemberFacts]:
    """Yield the facts of each member, from the symptoms as the detectors found them."""
    traffic, symptoms = assessment.traffic, assessment.symptoms
    for absence in [each for each in symptoms if each.sign in LEAVING and each.member == traffic.capture_point]:
        # The peers had nothing to say to the capturing member meanwhile.
        symptoms = [
            each
            for each in symptoms
            if each.member == absence.member or each.sign in LEAVING or each.period.overlap_s(absence.period) < 0
        ]
    for name in assessment.members:
        own = {each for each in traffic.members if traffic.shorten(each) == name}
        silences = _select_silences(own, symptoms)
        until_s, role = _find_last_role(traffic, own)
        lives = [life for each in own if (life := traffic.signs_of_life[each])]
        heard_s = max((life.period.end_s for life in lives), default=None)
        is_current = until_s >= traffic.period.end_s - traffic.stall_s
        parts = ["role not seen" if role is None else role if is_current else f"{role} until {until_s:z.1f} s"]
        if heard_s is not None and heard_s > until_s + traffic.stall_s:
            role = None  # it may have another by now
        if traffic.links and heard_s is None:
            parts.append("never heard")
        elif heard_s is not None:
            is_silent = any(each.period.end_s >= traffic.period.end_s for each in silences)
            is_recent = heard_s >= traffic.ending.start_s and not is_silent
            parts.append("heard to the end" if is_recent else f"last heard at {heard_s:z.1f} s")
        if traffic.capture_point in own:
            parts.append("captured here")

        absences = [each for each in symptoms if each.member in own and each.sign in LEAVING]
        removed_s = next((round(each.period.start_s, 3) for each in absences if each.sign is Sign.REMOVED), None)
        sentences = [", ".join(parts), *_describe_silences(traffic, silences)]
        sentences += [_describe_absence(traffic, each) for each in absences]
        yield MemberFacts(name, role, heard_s and round(heard_s, 3), removed_s, f"{name}: {'. '.join(sentences)}.")


def _describe_absence(traffic: PeerTraffic, absence: Symptom) -> str:
    if absence.sign is Sign.NO_LONGER_DIALLED:
        return f"Not dialled {format_period(traffic, absence.period)}, as after a removal"
    start_s, end_s = absence.period
    return f"Removed at {start_s:z.1f} s" + (f", and back at {end_s:z.1f} s" if end_s < traffic.period.end_s else "")


def _find_last_role(traffic: PeerTraffic, own: set[str]) -> tuple[float, str | None]:
    """Return when a member last sent as a leader or answered one, and that role."""
    roles = [(each.requests.period.end_s, "leader") for each in traffic.rhythms if each.leader in own]
    answered = (each for each in traffic.rhythms if each.follower in own and each.replies)
    roles += [(min(each.replies.period.end_s, each.requests.period.end_s + MOMENT_S), "follower") for each in answered]
    return max(roles, default=(-math.inf, None))


def _select_silences(own: set[str], symptoms: Sequence[Symptom]) -> list[Symptom]:
    silences = (each for each in symptoms if each.sign in SILENCES)
    by_period = {each.period: each for each in silences if each.member in own}
    return [by_period[period] for period in sorted(by_period)]


def _describe_silences(traffic: PeerTraffic, silences: list[Symptom]) -> Iterator[str]:
    if len(silences) > _MOST_SILENCES:
        yield f"Silent {counted(len(silences), 'time')}"
        silences = silences[-1:]
    for each in silences:
        yield f"Silent {format_period(traffic, each.period)}: {SILENCES[each.sign]}"
