"""Joins troubles that form a pattern: a member that keeps restarting, members that are all slow, or a slow monitor."""

from __future__ import annotations

import functools
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.sizes import find_least_delay_s
from raftmon.driver.analysis.health.explanation.trouble import Trouble, TroubleOrigin
from raftmon.driver.analysis.health.symptoms.symptom import Sign
from raftmon.driver.analysis.health.visibility.timing import STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_CRASH_LOOP = 3  # an operator may restart a member twice


def join_patterns(traffic: PeerTraffic, troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles, with one for each pattern."""
    troubles = _join_slow_members(traffic, troubles, (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK))
    troubles = _join_slow_members(traffic, troubles, (Cause.SLOW_PROCESS,))
    if not traffic.is_from_monitor:  # in a run, each death has its own fault
        for member in traffic.members:
            troubles = _join_restarts(troubles, member)
    return _blame_slow_monitor(traffic, troubles)


def _join_restarts(troubles: list[Trouble], member: str) -> list[Trouble]:
    deaths = [each for each in troubles if each.cause is Cause.DEAD and each.member == member]
    if len(deaths) < _CRASH_LOOP:
        return troubles
    main = min(deaths, key=lambda each: (len(each.causes), each.period))
    return _substitute(troubles, deaths, replace(main, episodes=len(deaths)))


def _join_slow_members(traffic: PeerTraffic, troubles: list[Trouble], causes: tuple[Cause, ...]) -> list[Trouble]:
    """Join the slow disks, or the slow processes, of all members into one trouble with the first of the causes.

    If all disks are equally slow, only the followers may have a symptom. The finding then names only them.
    """
    slow = [each for each in troubles if each.cause.traits.is_slowness and len(each.members) == 1]
    slow = [each for each in slow if not {each.cause, *each.symptom.causes}.isdisjoint(causes)]
    if not slow:
        return troubles
    main = max(slow, key=lambda each: (len(each.causes) == 1, each.period.length_s))
    slow = [each for each in slow if each.period.overlap_s(main.period) > 0 and each.origin is main.origin]
    members = {each.member for each in slow}
    if members != {name for each in traffic.rhythms for name in (each.leader, each.follower)}:
        return troubles

    possible = tuple(dict.fromkeys((causes[0], *main.causes[1:])))
    joined = replace(main, causes=possible, members=(main.member, *sorted(members - {main.member})))
    return _substitute(troubles, slow, joined)


def _substitute(troubles: list[Trouble], parts: list[Trouble], joined: Trouble) -> list[Trouble]:
    period = functools.reduce(Interval.join, (each.period for each in parts))
    replaced = set(parts)
    return [replace(joined, period=period), *(each for each in troubles if each not in replaced)]


def _blame_slow_monitor(traffic: PeerTraffic, troubles: list[Trouble]) -> list[Trouble]:
    """Report an overloaded monitor once, instead of blaming each healthy member that it makes look slow."""
    overload = traffic.run.counters.bottleneck
    if overload is None:
        return troubles
    period = traffic.to_period(overload.first_ns, overload.last_ns).widen(STALL_S)
    explained = [each for each in troubles if _is_due_to_monitor(traffic, each, period, overload.wait_ms.max / 1e3)]
    if not explained:
        return troubles

    of_monitor = Trouble(
        causes=(Cause.SLOW_MONITOR,),
        members=tuple(dict.fromkeys(member for trouble in explained for member in (*trouble.members, *trouble.peers))),
        period=functools.reduce(Interval.join, (trouble.period for trouble in explained)).clip(period),
        symptom=max(explained, key=lambda trouble: trouble.period.overlap_s(period)).symptom,
        origin=TroubleOrigin.MONITOR,
    )
    return [of_monitor, *(trouble for trouble in troubles if trouble not in explained)]


def _is_due_to_monitor(traffic: PeerTraffic, trouble: Trouble, overloaded: Interval, longest_wait_s: float) -> bool:
    if trouble.injections or trouble.is_logged:
        return False
    if trouble.symptom.sign is Sign.LARGE_GAPS and traffic.run.is_own_cluster:
        # When a link's last rule is removed, the kernel forwards new packets past the backlog.
        return overloaded.start_s <= trouble.period.start_s <= overloaded.end_s
    if overloaded.overlap_s(trouble.period) < trouble.period.length_s / 2:
        return False
    if trouble.origin is TroubleOrigin.MONITOR and traffic.run.is_own_cluster:
        return True  # its links have no delay or loss of their own
    is_lateness = trouble.origin is TroubleOrigin.MONITOR or trouble.cause.traits.is_slowness
    return is_lateness and longest_wait_s >= find_least_delay_s(trouble.symptom)
