"""Writes the headline: the condition, who has a problem, whether that is over, and who leads."""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from raftmon.driver.analysis.health.causes import Cause, label_causes
from raftmon.driver.analysis.health.explanation.condition import Assessment, LostQuorum
from raftmon.driver.analysis.health.explanation.course import Course, find_course
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.record import NO_PROBLEM, WITHOUT_PACKETS
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.analysis.health.words.fields import format_delay, format_period
from raftmon.driver.quantities import enumerate_nodes, enumerated
from raftmon.setup.util.grouping import group_pairs

_MAX_INJECTIONS = 3
_OVER = "It is over."
_TLS_HIDES = "TLS hides lag, wrong clocks and most alarms"


def write_headline(assessment: Assessment, *, is_brief: bool = False) -> str:
    """Return the headline for one cluster. Of the problems that repeat a fault, it names only the fault.

    If it ``is_brief``, it leaves out what one expects of a run: that the problem is over, and that a node leads.
    """
    traffic, repeats = assessment.traffic, assessment.repeats
    explanations = [each for each in _drop_effects(assessment.explanations) if each not in repeats]
    injected = _name_injections(assessment)
    cause = f", after {injected}" if injected else ""
    if lost := assessment.lost_quorum:
        named = _list_explanations(traffic, explanations)
        state = f"no quorum: {_describe_lost_quorum(assessment, lost)}{named and ': '}{named}{cause}"
    elif named := _list_explanations(traffic, explanations):
        state = f"degraded: {named}{cause}"
    elif assessment.explanations and assessment.is_unharmed:
        return f"{NO_PROBLEM}: the clients were served throughout, although {injected}."
    elif assessment.explanations:
        state = f"degraded: {injected}"
    elif assessment.incidents:
        state = f"degraded: clients had outages{cause or ', and there is no finding about a member'}"
        return f"{state}. {_describe_leaderless_group(traffic)}".rstrip()
    elif assessment.doubt:
        return f"condition not known: {assessment.doubt}."
    else:
        return _describe_health(traffic)

    sentences = [f"{state}.", _describe_course(assessment), _describe_leaderless_group(traffic)]
    if assessment.minority and not assessment.lost_quorum:
        here, when = traffic.shorten(str(traffic.capture_point)), format_period(traffic, assessment.minority)
        sentences.append(f"{here} reached no majority {when}.")
    if is_brief and _OVER in sentences:
        sentences.remove(_OVER)
    if assessment.leader and not is_brief:
        sentences.append(f"At the end, {_describe_leader(traffic)}.")
    if not assessment.leader and not assessment.lost_quorum:
        sentences.append(_describe_missing_leader(traffic))
    if not traffic.links:
        sentences.append(f"This may name the wrong member, because {WITHOUT_PACKETS}.")
    if traffic.is_encrypted and not assessment.lost_quorum and not is_brief:
        sentences.append(f"{_TLS_HIDES}.")
    return " ".join(filter(None, sentences))


def _drop_effects(explanations: list[Explanation]) -> list[Explanation]:
    """Leave out the elections and the lack of a leader that have a cause at that time. Their members are healthy."""
    roots = [each for each in explanations if each.cause.traits.is_root and each.cause.traits.explains]
    return [
        explanation
        for explanation in explanations
        if explanation.cause not in (Cause.ELECTIONS, Cause.NO_LEADER)
        or all(root.period.overlap_s(explanation.period) < explanation.period.length_s / 3 for root in roots)
    ]


def _name_members(traffic: PeerTraffic, members: Iterable[str]) -> str:
    return enumerate_nodes(set(map(traffic.shorten, members)))


def _join_first(parts: list[str]) -> str:
    return enumerated(parts if len(parts) <= _MAX_INJECTIONS else [*parts[:_MAX_INJECTIONS], "more"])


def _name_injections(assessment: Assessment) -> str:
    injections = [each for explanation in assessment.explanations for each in explanation.injections]
    causes = {name for each in assessment.incidents for name in each.causes}
    injections += [each for each in assessment.traffic.run.injections if each.name in causes]
    if lost := assessment.lost_quorum:  # the line is only about that period
        _, end_ns = assessment.traffic.to_ns(lost.period)
        injections = [each for each in injections if each.start_ns < end_ns]
    names = list(dict.fromkeys(fault.label for fault in injections))
    return f"raftmon injected {_join_first(names)}" if names else ""


def _list_explanations(traffic: PeerTraffic, explanations: list[Explanation]) -> str:
    by_label = group_pairs((_choose_label(traffic, explanation), explanation) for explanation in explanations)

    parts = []
    for label, alike in by_label.items():
        subjects = {subject for each in alike for subject in each.list_places(traffic)}
        periods = sorted(each.period for each in alike)
        are_apart = all(earlier.end_s < later.start_s for earlier, later in itertools.pairwise(periods))
        is_in_turn = len(subjects) > 1 and len(periods) > 1 and are_apart
        parts.append(f"{_name_members(traffic, subjects)} ({label}{', one after the other' if is_in_turn else ''})")
    return enumerated(parts)


def _choose_label(traffic: PeerTraffic, explanation: Explanation) -> str:
    if explanation.episodes > 1:
        return "keeps restarting"
    causes = explanation.causes[:1] if explanation.injections else explanation.causes  # what raftmon did needs no guess
    is_back = (
        explanation.cause is Cause.DEAD
        and not explanation.has_left
        and find_course(traffic, explanation) is Course.OVER
    )
    return label_causes(causes).replace("dead", "restarted" if is_back else "dead")


def _describe_course(assessment: Assessment) -> str:
    traffic, explanations = assessment.traffic, _drop_effects(assessment.explanations)
    courses = {explanation: find_course(traffic, explanation) for explanation in explanations}
    ongoing = [explanation for explanation in explanations if courses[explanation] is Course.ONGOING]
    if len(ongoing) == len(explanations):
        return "It lasts to the end."
    if ongoing:
        places = {place for each in ongoing for place in each.list_places(traffic)}
        return f"It lasts to the end for {enumerate_nodes(places)}."
    own = [(each.member, each.cause) for each in explanations if not each.injections]
    if Course.UNCERTAIN in courses.values() or len(set(own)) < len(own):
        return "It may not be over."
    return "" if any(each.at_least for each in assessment.incidents) else _OVER


def _describe_leader(traffic: PeerTraffic) -> str:
    group = "" if len(traffic.groups) == 1 else f" the {traffic.group_name}"
    verb = "leads" if traffic.replications else "seems to lead"  # a rhythm only suggests it
    return f"{traffic.shorten(str(traffic.last_leader))} {verb}{group}"


def _describe_leaderless_group(traffic: PeerTraffic) -> str:
    if not traffic.leaderless_s:
        return ""
    return f"The {traffic.group_name} was longest without a leader ({traffic.leaderless_s:.1f} s)."


def _describe_missing_leader(traffic: PeerTraffic) -> str:
    """Say that no leader is seen, but only if the recording would show one."""
    has_heartbeats = traffic.is_etcd or traffic.heartbeat_s
    if not has_heartbeats or len(traffic.groups) > 1 or Sight.PAIRED | Sight.BOTH_DIRECTIONS not in traffic.sight:
        return ""
    if here := traffic.capture_point:
        return f"At the end, {traffic.shorten(here)} follows no leader; the others may have one."
    return "No leader is seen at the end."


def _describe_lost_quorum(assessment: Assessment, lost: LostQuorum) -> str:
    traffic, size = assessment.traffic, lost.size
    outages = [each for each in assessment.incidents if each.node is None]
    when = "" if lost.period == traffic.period else f" {format_period(traffic, lost.period)}"
    if outage := next((each for each in outages if each.measure_shared_ms(*lost.period)), None):
        when = f" in the outage at {outage.start_s:z.1f} s" if len(outages) > 1 else ""
    if lost.left is None:
        what = "no majority of the members was connected"
    elif lost.left > size // 2:
        what = "no follower answered a leader"
    elif lost.left:
        what = f"only {lost.left} of {size} members could take part"
    else:
        what = f"none of {size} members could take part"
    return what + when


def _describe_health(traffic: PeerTraffic) -> str:
    leader = traffic.last_leader
    answered = [each for each in traffic.rhythms if each.replies.during(traffic.ending)]
    followers = {member for each in answered for member in (each.leader, each.follower) if member != leader}
    verb = "answers" if len(followers) == 1 else "answer"
    evidence = f"{_describe_leader(traffic)}, and {_name_members(traffic, followers)} {verb}"

    limits = [_TLS_HIDES] if traffic.is_encrypted else []
    if traffic.capture_point not in (None, leader):
        limits.append(f"a capture on {traffic.capture_point} hides how the other followers answer")
    elif len(traffic.members) % 2 == 0 and not traffic.is_from_monitor and not traffic.named:
        limits.append(f"only {len(traffic.members)} members are seen: name all with --node")
    if traffic.gaps:
        limits.append(f"the capture misses {format_delay(sum(gap.length_s for gap in traffic.gaps))}")
    caveats = [f"{limit[0].upper()}{limit[1:]}." for limit in limits]
    if traffic.is_etcd and not traffic.run.is_own_cluster:
        caveats.append("A member may still serve no client: run `etcdctl endpoint health --cluster`.")
    return " ".join([f"{NO_PROBLEM} between the members: {evidence}.", *caveats])
