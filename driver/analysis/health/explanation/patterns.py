"""Joins troubles that form a pattern: a member that keeps restarting, and members that are all slow."""

from __future__ import annotations

import functools
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.trouble import Trouble
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic

_CRASH_LOOP = 3  # an operator may restart a member twice


def join_patterns(traffic: PeerTraffic, troubles: list[Trouble]) -> list[Trouble]:
    """Return the troubles, with one for each pattern."""
    troubles = _join_slow_members(traffic, troubles, (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK))
    troubles = _join_slow_members(traffic, troubles, (Cause.SLOW_PROCESS,))
    if not traffic.is_from_monitor:  # in a run, each death has its own fault
        for member in traffic.members:
            troubles = _join_restarts(troubles, member)
    return troubles


def _join_restarts(troubles: list[Trouble], member: str) -> list[Trouble]:
    deaths = [each for each in troubles if each.cause is Cause.DEAD and each.member == member]
    if len(deaths) < _CRASH_LOOP:
        return troubles
    main = min(deaths, key=lambda each: (len(each.causes), each.period))
    return _substitute(troubles, deaths, replace(main, episodes=len(deaths)))


def _join_slow_members(traffic: PeerTraffic, troubles: list[Trouble], causes: tuple[Cause, ...]) -> list[Trouble]:
    """Join the slow disks, or the slow processes, of all members into one trouble with the first of the causes."""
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
