"""Drops the problems that another one produces. For example, a narrow link loses packets, and its member is late."""

from __future__ import annotations

import math
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause, CauseRole
from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.driver.analysis.health.explanation.explanation import ByTime, Explanation
from raftmon.driver.analysis.health.explanation.sizes import find_least_delay_s, is_due_to_held_messages
from raftmon.driver.analysis.health.observations.observation import SILENCES, Sign
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, RETRY_S, STALL_S, START_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_OF_LATE_TCP = (Cause.SLOW_LINK, Cause.PACKET_LOSS)  # what remains if nothing else explains it, and it recurs
_SILENCING_LOSS = 0.15  # a link that loses a smaller share does not fall silent for seconds


def drop_side_effects(traffic: PeerTraffic, explanations: list[Explanation]) -> list[Explanation]:
    """Return the problems that no other explains."""
    kept = []
    causes = ByTime(each for each in explanations if each.is_logged)
    for explanation in sorted(explanations, key=lambda each: (each.cause.rank, -each.period.length_s)):
        stays = (
            explanation.cause.traits.role in (CauseRole.OPERATION, CauseRole.EFFECT)
            or explanation.cause is Cause.INJECTED
        )
        if stays or not _is_explained(traffic, explanation, causes):
            is_on_link = explanation.observation.sign is Sign.LATE_DELIVERIES and not traffic.is_from_monitor
            is_on_link = is_on_link and len(explanation.observation.waits or ()) > 1
            kept.append(replace(explanation, causes=_OF_LATE_TCP) if is_on_link else explanation)
            causes.add(explanation)
    return kept


def _is_explained(traffic: PeerTraffic, effect: Explanation, causes: ByTime[Explanation]) -> bool:
    """Whether other problems cover most of a problem's waits, or nearly all of its period, on each of its links."""
    near = causes.find(effect.period.widen(RETRY_S))
    near = [each for each in near if _has_kind(each, effect) and _has_size(traffic, each, effect)]
    times = effect.observation.waits or to_delays([effect.period])
    whole_s = times.delay_s.sum()
    least_s = whole_s / 2 if effect.observation.waits else max(whole_s / 2, whole_s - RETRY_S)

    def is_covered(ends: set[str]) -> bool:
        reaches = to_delays(_find_reach(each, effect) for each in near if _lies_on(traffic, each, effect, ends))
        return bool(reaches.measure_covers_s(times).sum() > least_s)

    if (
        effect.observation.sign in SILENCES and not traffic.is_from_monitor
    ):  # only what names the member can stand for it
        return is_covered({effect.member})
    places = [{effect.member, peer} for peer in effect.peers] or [{*effect.members, effect.observation.witness} - {""}]
    return all(map(is_covered, places))


def _lies_on(traffic: PeerTraffic, cause: Explanation, effect: Explanation, ends: set[str]) -> bool:
    """Whether a problem concerns a link, or one member's links."""
    if effect.cause is Cause.NO_LEADER:
        return True  # any member may be the one that a quorum lacks
    if cause.observation.former_name in ends:
        return True
    if not cause.peers or (cause.observation.member and not cause.is_of_own_links(traffic)):
        return not ends.isdisjoint(cause.members)  # it is the member's own, so it is on all its links
    links = [{cause.member, peer} for peer in cause.peers]
    return any(ends <= link for link in links)


def _has_kind(cause: Explanation, effect: Explanation) -> bool:
    """Whether one kind of problem can produce the other. What raftmon injected has no other cause."""
    if cause.observation.sign is Sign.LEADER_REMOVED:
        return effect.cause is Cause.NO_LEADER
    if effect.is_logged or not cause.cause.traits.explains:
        return False
    own = {each for each in effect.injections if each.mechanisms and effect.cause.traits.mechanisms}
    if own and own.isdisjoint(cause.injections):
        return False
    if cause.cause is Cause.INJECTED and effect.observation.sign in (Sign.SILENCE, Sign.ONLY_HEARTBEATS):
        return False  # no rule on messages freezes a process, or keeps a leader from sending
    return cause.cause.rank <= effect.cause.rank


def _has_size(traffic: PeerTraffic, cause: Explanation, effect: Explanation) -> bool:
    """Whether a problem is large enough to produce the other."""
    if cause.cause is Cause.INJECTED:
        return is_due_to_held_messages(traffic, effect.observation)
    if cause.cause is Cause.SLOW_LINK:
        return cause.observation.delay_s >= find_least_delay_s(effect.observation)
    if 0 < cause.observation.loss < _SILENCING_LOSS:
        return not effect.silences or effect.observation.period.length_s < KEEPALIVE_S
    return True


def _find_reach(cause: Explanation, effect: Explanation) -> Interval:
    """Return the period in which a problem has side effects. TCP and Raft take a while to recover."""
    period = cause.period
    if cause.cause is Cause.REMOVED_MEMBER and effect.cause in (Cause.DEAD, Cause.NO_LEADER, Cause.MISSING):
        return Interval(period.start_s - RETRY_S, math.inf)  # it exits when it learns of that
    if cause.cause is Cause.DEAD and period.overlap_s(effect.period) > -STALL_S:
        if effect.cause.traits.is_slowness:  # Raft stops before the port closes, and resumes well after it has opened
            return period.widen(RETRY_S)
        if cause.is_logged and set(effect.injections) <= set(cause.injections):  # its new process has yet to listen
            return Interval(period.start_s - STALL_S, period.end_s + START_S)
    is_aftermath = effect.cause in (Cause.BEHIND, Cause.NO_LEADER) and period.overlap_s(effect.period) > 0
    if is_aftermath and cause.cause.traits.silences:
        return Interval(period.start_s - KEEPALIVE_S, period.end_s + max(period.length_s, RETRY_S))  # TCP backs off
    longest_s = STALL_S if effect.cause is Cause.SLOW_LINK else KEEPALIVE_S
    return period.widen(min(longest_s, period.length_s / 2))
