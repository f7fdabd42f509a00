"""Writes what was seen of each member. It reads only observations, so that no explanation can hide a fact."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.health.explanation.condition import Assessment
from raftmon.driver.analysis.health.observations.membership import LEAVING
from raftmon.driver.analysis.health.observations.observation import SILENCES, Observation, Sign
from raftmon.driver.analysis.health.record import MemberFacts
from raftmon.driver.analysis.health.visibility.timing import MOMENT_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.health.words.fields import format_period
from raftmon.driver.quantities import counted

_MAX_SILENCES = 3


def write_facts(assessment: Assessment) -> Iterator[MemberFacts]:
    """Yield the facts of each member, from the observations as the detectors found them."""
    traffic, observations = assessment.traffic, assessment.observations
    for absence in [each for each in observations if each.sign in LEAVING and each.member == traffic.capture_point]:
        # The peers had nothing to say to the capturing member meanwhile.
        observations = [
            each
            for each in observations
            if each.member == absence.member or each.sign in LEAVING or each.period.overlap_s(absence.period) < 0
        ]
    for name in assessment.members:
        own = {each for each in traffic.members if traffic.shorten(each) == name}
        silences = _select_silences(own, observations)
        until_s, role = _find_last_role(traffic, own)
        lives = [life for each in own if (life := traffic.signs_of_life[each])]
        heard_s = max((life.period.end_s for life in lives), default=None)
        parts = [_describe_role(assessment, own, role, until_s)]
        if not traffic.replications or (heard_s is not None and heard_s > until_s + traffic.stall_s):
            role = None  # it is only suggested, or the member may have another by now
        if traffic.links and heard_s is None:
            parts.append("never heard")
        elif heard_s is not None:
            is_silent = any(each.period.end_s >= traffic.period.end_s for each in silences)
            is_recent = heard_s >= traffic.ending.start_s and not is_silent
            parts.append("heard to the end" if is_recent else f"last heard at {heard_s:z.1f} s")
        if traffic.capture_point in own:
            parts.append("captured here")

        absences = [each for each in observations if each.member in own and each.sign in LEAVING]
        removed_s = next((round(each.period.start_s, 3) for each in absences if each.sign is Sign.REMOVED), None)
        added = [at_s for (change, each), at_s in traffic.member_changes.items() if each in own and "add" in change]
        sentences = [
            ", ".join(parts),
            *(f"Added at {at_s:z.1f} s, and has not joined" for at_s in added[:1] if heard_s is None),
        ]
        sentences += _describe_silences(traffic, silences)
        sentences += [_describe_absence(traffic, each) for each in absences]
        yield MemberFacts(name, role, heard_s and round(heard_s, 3), removed_s, f"{name}: {'. '.join(sentences)}.")


def _describe_role(assessment: Assessment, own: set[str], role: str | None, until_s: float) -> str:
    traffic = assessment.traffic
    is_replaced = role == "leader" and assessment.leader not in own
    role = role if role is None or traffic.replications else f"probably {role}"
    if role and until_s >= traffic.period.end_s - traffic.stall_s and not is_replaced:
        return role
    is_hidden = traffic.capture_point not in (None, traffic.last_leader, *own)
    if role is None:
        return "role not visible from here" if is_hidden else "role not seen"
    is_running = any(traffic.signs_of_life[each].during(traffic.ending) for each in own)
    return f"{role} until {until_s:z.1f} s" + (
        " (later not visible from here)" if is_hidden and is_running and assessment.leader else ""
    )


def _describe_absence(traffic: PeerTraffic, absence: Observation) -> str:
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


def _select_silences(own: set[str], observations: Sequence[Observation]) -> list[Observation]:
    silences = (each for each in observations if each.sign in SILENCES)
    by_period = {each.period: each for each in silences if each.member in own}
    return [by_period[period] for period in sorted(by_period)]


def _describe_silences(traffic: PeerTraffic, silences: list[Observation]) -> Iterator[str]:
    if len(silences) > _MAX_SILENCES:
        yield f"Silent {counted(len(silences), 'time')}"
        silences = silences[-1:]
    for each in silences:
        yield f"Silent {format_period(traffic, each.period)}: {SILENCES[each.sign]}"
