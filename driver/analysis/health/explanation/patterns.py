"""Joins problems that form a pattern: a member that keeps restarting, members that are all slow, or a slow monitor."""

from __future__ import annotations

import functools
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.candidates import list_causes
from raftmon.driver.analysis.health.explanation.explanation import Explanation, Origin
from raftmon.driver.analysis.health.explanation.sizes import find_least_delay_s
from raftmon.driver.analysis.health.observations.observation import Sign
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_CRASH_LOOP = 3  # an operator may restart a member twice


def join_patterns(traffic: PeerTraffic, explanations: list[Explanation]) -> list[Explanation]:
    """Return the problems, with one for each pattern."""
    explanations = _join_slow_members(traffic, explanations, (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK))
    explanations = _join_slow_members(traffic, explanations, (Cause.SLOW_PROCESS,))
    if not traffic.is_from_monitor:  # in a run, each death has its own fault
        for member in traffic.members:
            explanations = _join_restarts(explanations, member)
    return _blame_slow_monitor(traffic, explanations)


def _join_restarts(explanations: list[Explanation], member: str) -> list[Explanation]:
    deaths = [each for each in explanations if each.cause is Cause.DEAD and each.member == member]
    if len(deaths) < _CRASH_LOOP or all(len(each.causes) > 1 for each in deaths):  # a firewall may come and go too
        return explanations
    main = min(deaths, key=lambda each: (len(each.causes), each.period))
    return _substitute(explanations, deaths, replace(main, episodes=len(deaths)))


def _join_slow_members(
    traffic: PeerTraffic, explanations: list[Explanation], causes: tuple[Cause, ...]
) -> list[Explanation]:
    """Join the slow disks, or the slow processes, of all members into one problem with the first of the causes.

    If all disks are equally slow, only the followers may have an observation. The finding then names only them.
    """
    slow = [each for each in explanations if each.cause.traits.is_slowness and len(each.members) == 1]
    slow = [each for each in slow if not {each.cause, *list_causes(each.observation)}.isdisjoint(causes)]
    if not slow:
        return explanations
    main = max(slow, key=lambda each: (len(each.causes) == 1, each.period.length_s))
    slow = [each for each in slow if each.period.overlap_s(main.period) > 0 and each.origin is main.origin]
    members = {each.member for each in slow}
    if members != {name for each in traffic.rhythms for name in (each.leader, each.follower)}:
        return explanations

    # What is ruled out for one member is still possible for another.
    further = [cause for each in slow for cause in each.causes]
    possible = (causes[0], *(Cause.SLOW_DISK if each is Cause.SLOW_LEADER_DISK else each for each in further))
    everyone = (main.member, *sorted(members - {main.member}))
    return _substitute(explanations, slow, replace(main, causes=tuple(dict.fromkeys(possible)), members=everyone))


def _substitute(explanations: list[Explanation], parts: list[Explanation], joined: Explanation) -> list[Explanation]:
    period = functools.reduce(Interval.join, (each.period for each in parts))
    replaced = set(parts)
    return [replace(joined, period=period), *(each for each in explanations if each not in replaced)]


def _blame_slow_monitor(traffic: PeerTraffic, explanations: list[Explanation]) -> list[Explanation]:
    """Report an overloaded monitor once, instead of blaming each healthy member that it makes look slow."""
    overload = traffic.run.counters.bottleneck
    if overload is None:
        return explanations
    period = traffic.to_period(overload.first_ns, overload.last_ns).widen(STALL_S)
    explained = [each for each in explanations if _is_due_to_monitor(traffic, each, period, overload.wait_ms.max / 1e3)]
    if not explained:
        return explanations

    of_monitor = Explanation(
        causes=(Cause.SLOW_MONITOR,),
        members=tuple(
            dict.fromkeys(member for explanation in explained for member in (*explanation.members, *explanation.peers))
        ),
        period=functools.reduce(Interval.join, (explanation.period for explanation in explained)).clip(period),
        observation=max(explained, key=lambda explanation: explanation.period.overlap_s(period)).observation,
        origin=Origin.MONITOR,
    )
    return [of_monitor, *(explanation for explanation in explanations if explanation not in explained)]


def _is_due_to_monitor(
    traffic: PeerTraffic, explanation: Explanation, overloaded: Interval, longest_wait_s: float
) -> bool:
    if explanation.injections or explanation.is_logged:
        return False
    if explanation.observation.sign is Sign.LARGE_GAPS and traffic.run.is_own_cluster:
        # When a link's last rule is removed, the kernel forwards new packets past the backlog.
        return overloaded.start_s <= explanation.period.start_s <= overloaded.end_s
    if overloaded.overlap_s(explanation.period) < explanation.period.length_s / 2:
        return False
    if explanation.origin is Origin.MONITOR and traffic.run.is_own_cluster:
        return True  # its links have no delay or loss of their own
    is_lateness = explanation.origin is Origin.MONITOR or explanation.cause.traits.is_slowness
    return is_lateness and longest_wait_s >= find_least_delay_s(explanation.observation)
