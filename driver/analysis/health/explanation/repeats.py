"""Decides which problems only repeat what raftmon injected. Every command and page leaves those to the incidents."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.driver.analysis.health.explanation.course import Course, find_course
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.setup.util.events import NodeDied

_DEFECTS = (Cause.NO_ENTRIES, Cause.ALARM)
"""These need the reader's attention even if raftmon provoked them, as does every operation that failed."""


def find_repeats(
    traffic: PeerTraffic, explanations: Sequence[Explanation], incidents: Sequence[Incident]
) -> dict[Explanation, Incident | None]:
    """Return the problems that their faults and the incidents account for, each with its incident if it has one."""
    repeats = {}
    for explanation in explanations:
        is_defect = explanation.cause in _DEFECTS or explanation.cause.traits.role is CauseRole.OPERATION
        if not explanation.injections or is_defect or find_crash(traffic, explanation):
            continue
        own = _select_incidents(explanation, incidents)
        extent = find_extent(traffic, explanation)
        known = [each.clip(extent) for each in _list_known_periods(traffic, explanation, own)]
        covered_s = to_delays(each for each in known if each.length_s > 0).measure_cover_s(extent)
        if known and extent.length_s - covered_s < traffic.stall_s:
            repeats[explanation] = next(iter(own), None)
    return repeats


def find_extent(traffic: PeerTraffic, explanation: Explanation) -> Interval:
    """Return a problem's period. That of an ongoing one ends with the recording, and not with its last sign."""
    if find_course(traffic, explanation) is Course.ONGOING:
        return Interval(explanation.period.start_s, traffic.period.end_s)
    return explanation.period


def find_crash(traffic: PeerTraffic, explanation: Explanation) -> NodeDied | None:
    """Return the crash that began a member's downtime. A fault may have provoked it, but did not intend it."""
    if explanation.cause is not Cause.DEAD:
        return None
    for halt in traffic.run.log.downtimes:
        if halt.node != explanation.member or not isinstance(halt.cause, NodeDied) or not halt.cause.exit_code:
            continue
        if traffic.to_period(halt.start_ns, halt.stop_ns).overlap_s(explanation.period) > 0:
            return halt.cause
    return None


def _is_intended(explanation: Explanation) -> bool:
    """Whether a problem is the very thing that one of its faults does, as being down is for a kill."""
    if explanation.is_logged:  # raftmon halted the node, also if that is only a step of its fault, as in an upgrade
        return True
    mechanisms = {each for cause in explanation.causes for each in cause.traits.mechanisms}
    return explanation.cause is not Cause.MTU and any(mechanisms & fault.mechanisms for fault in explanation.injections)


def _select_incidents(explanation: Explanation, incidents: Sequence[Incident]) -> list[Incident]:
    """Return the incidents that a problem's faults caused meanwhile, its members' first, and then the cluster's."""
    names = {fault.name for fault in explanation.injections}
    meanwhile = [each for each in incidents if each.measure_shared_ms(*explanation.period) and names & set(each.causes)]
    own = [each for each in meanwhile if each.node in (None, *explanation.members)]
    return sorted(own, key=lambda each: (each.node is None, -each.measure_shared_ms(*explanation.period)))


def _list_known_periods(
    traffic: PeerTraffic, explanation: Explanation, incidents: Sequence[Incident]
) -> Iterator[Interval]:
    """Yield the times of which the reader knows already that the member was in this problem."""
    in_force = [
        traffic.to_period(each.periods[0].start_ns, each.periods[-1].stop_ns) for each in explanation.injections
    ]
    if _is_intended(explanation):
        yield Interval(-math.inf, min(in_force).start_s)  # a problem is dated from the last sign of health
        yield from in_force
    for incident in incidents:
        yield from (
            Interval(each.start_s, each.end_s) for each in incident.phases if each.kind != PhaseKind.UNEXPLAINED
        )
        if incident.at_least:  # it has no end, so only a member that never recovers from a healed fault is news
            is_over = find_course(traffic, explanation) is not Course.ONGOING
            yield Interval(incident.end_s, math.inf if is_over else max(each.end_s for each in in_force))
