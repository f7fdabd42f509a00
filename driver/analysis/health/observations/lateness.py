"""Groups the waits into observations. All limits on how late a member may be are here."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.members.roster import Link
from raftmon.driver.analysis.health.observations.holdups import list_waits
from raftmon.driver.analysis.health.observations.lag import classify_lag
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.observations.waits import Awaited, Holdup, Waits
from raftmon.driver.analysis.health.visibility.timing import (
    BURST_S,
    DRAIN_S,
    NOTICEABLE_WAIT_S,
    PROMPT_S,
    RELAPSE_S,
    RETRY_S,
    STALL_S,
)
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic


class _Stalls(NamedTuple):
    """A problem: so many waits of this length, each soon after the last, which fill this share of the time."""

    least_s: float
    times: int
    within_s: float = RELAPSE_S
    share: float = 0.0
    awaited: tuple[Awaited, ...] = tuple(Awaited)


class _Slowness(NamedTuple):
    """A problem: this share of one kind of waits has this length. Load delays only some."""

    awaited: tuple[Awaited, ...]
    least_s: float
    share: float
    times: int
    must_stand_out: bool = False  # a busy host delays all its members that much


_WRITES = (Awaited.ACK, Awaited.SYNC)
_RESPONSES = (Awaited.REPLY, Awaited.ANSWER)
_STALLS = (
    # A CPU limit stalls a leader for less than its period of 100 ms, so that no heartbeat is missing.
    _Stalls(0.04, times=20, within_s=STALL_S, share=0.35, awaited=(Awaited.SYNC, Awaited.ANSWER)),
    _Stalls(0.1, times=10, within_s=RETRY_S, share=0.15),
    _Stalls(0.15, times=6, within_s=RETRY_S, share=0.15),
    _Stalls(0.45, times=3),
    _Stalls(0.7, times=2),
    _Stalls(STALL_S, times=1),
)
_SLOW_PROBES = _Slowness((Awaited.PROBE,), NOTICEABLE_WAIT_S, share=0.45, times=4)
_SLOW_UNDER_TLS = (_Slowness(_WRITES, NOTICEABLE_WAIT_S, share=0.7, times=8), _SLOW_PROBES)
_SLOW_IF_DECODED = (
    _Slowness(_WRITES, 0.015, share=0.9, times=4),  # etcd's FAQ asks for less than 10 ms
    _Slowness(_WRITES, 0.05, share=0.9, times=8),
    _Slowness(_RESPONSES, 0.025, share=0.3, times=6, must_stand_out=True),
    _SLOW_PROBES,
)
_CONTRAST = 3  # healthy members differ by a smaller factor
_MIN_VOTES = 2
_MAX_MISSING = 3  # slow waits that were to be expected among fast ones in a row


def find_late_members(traffic: PeerTraffic) -> Iterator[Observation]:
    """Yield the groups of waits that are problems, and all noticeable waits as notes."""
    everyone = list_waits(traffic)
    for member, waits in everyone.items():
        stalls = waits[waits.awaited != Awaited.ACK]  # a member that lags acknowledges late, but it keeps replying
        yield from _find_own_waits(traffic, member, everyone)
        for number, peer in enumerate(traffic.members):
            yield from _find_other_waits(traffic, (peer, member), stalls[stalls.peer == number])
        if noticeable := stalls[stalls.delay_s >= PROMPT_S]:
            yield Observation(Sign.STRAY_WAITS, noticeable.span, member=member, waits=noticeable)


def _find_own_waits(traffic: PeerTraffic, member: str, everyone: Mapping[str, Waits]) -> Iterator[Observation]:
    """Yield the groups of waits for a member's disk or process."""
    waits = everyone[member]
    own = waits[waits.is_own]
    late = _select_stalls(own[own.awaited != Awaited.ACK])
    for limit in _SLOW_IF_DECODED if traffic.replications else _SLOW_UNDER_TLS:
        for slow in _select_slowness(waits, limit):
            if not limit.must_stand_out or _stands_out(member, slow, limit, everyone):
                late = Waits.merge([late, slow])

    for group in late.drop_repeats().split(RELAPSE_S):
        observation = Observation(Sign.BRIEF_SILENCE, group.span, group.cite(), member=member, waits=group)
        life = traffic.signs_of_life[member].during(group.span.widen(-DRAIN_S))
        if np.all(group.awaited == Awaited.COMMIT):
            yield replace(observation, sign=Sign.COMMITS_STOP, delay_s=float(group.delay_s.max()))
        elif len(group) == 1 and not life:
            resumed = traffic.requests[member].during(Interval(group.span.end_s, group.span.end_s).widen(DRAIN_S))
            if resumed or not (group.has_led and traffic.capture_point):  # else it may only have resigned
                yield observation
        elif len(group) == 1 and group.holdup[0] == Holdup.DISK:
            sign = Sign.LEADER_STOPS if group.has_led else Sign.FOLLOWER_STOPS
            yield replace(observation, sign=sign, proof=life.first_packet)
        else:
            yield replace(observation, sign=_vote(group, waits.during(group.span)), delay_s=group.median_s)


def _find_other_waits(traffic: PeerTraffic, link: Link, waits: Waits) -> Iterator[Observation]:
    """Yield the waits that were not up to the member. Step 4 drops those whose cause another detector has found."""
    waits = waits[np.isin(waits.awaited, (Awaited.REPLY, Awaited.HEARTBEAT) if traffic.is_etcd else Awaited.REPLY)]
    for group in _select_stalls(waits[waits.holdup == Holdup.NETWORK]).split(RELAPSE_S):
        observation = Observation(
            Sign.LATE_DELIVERIES, group.span, group.cite(), link=link, is_directed=False, waits=group
        )
        yield replace(observation, delay_s=group.median_s)

    for wait in waits[(waits.holdup == Holdup.OTHER) & (waits.delay_s >= traffic.silence_s)].split(0):
        yield from classify_lag(traffic, Sign.NO_MESSAGES, link, wait.span, wait)


def _select_stalls(waits: Waits) -> Waits:
    """Return the waits that are a problem by one of ``_STALLS``."""
    runs = [waits[:0]]
    for limit in _STALLS:
        is_long = (waits.delay_s >= limit.least_s) & np.isin(waits.awaited, limit.awaited)
        for run in waits[is_long].drop_repeats().split(limit.within_s):
            if len(run) >= limit.times and run.delay_s.sum() >= limit.share * run.period.length_s:
                runs.append(run)
    return Waits.merge(runs).drop_repeats()


def _select_kind(waits: Waits, awaited: tuple[Awaited, ...]) -> Waits:
    """Return the waits of some kinds. Replies and answers count only if no write was pending."""
    return waits[np.isin(waits.awaited, awaited) & ~(np.isin(waits.awaited, _RESPONSES) & waits.is_writing)]


def _select_slowness(waits: Waits, limit: _Slowness) -> Iterator[Waits]:
    """Yield the slow waits of each period that reaches a limit. Several fast ones in a row end a period."""
    waits = _select_kind(waits, limit.awaited)
    is_slow = waits.is_own & (waits.delay_s >= limit.least_s)
    rows = np.arange(len(waits))
    fast_in_a_row = rows - np.maximum.accumulate(np.where(is_slow, rows, -1))
    for slow in waits[is_slow].split(RELAPSE_S, waits[fast_in_a_row * limit.share > _MAX_MISSING]):
        is_lasting = slow.span.length_s >= 2 * STALL_S and slow.drop_repeats().count_ticks() >= limit.times
        if is_lasting and len(slow) >= limit.share * len(waits.during(slow.period)):
            yield slow


def _stands_out(member: str, slow: Waits, limit: _Slowness, everyone: Mapping[str, Waits]) -> bool:
    """Whether another follower was much faster."""
    others = [
        _select_kind(waits.during(slow.span), limit.awaited) for name, waits in everyone.items() if name != member
    ]
    others_s = min((each.quantile(1 - limit.share) for each in others if each), default=0.0)
    return _CONTRAST * others_s < slow.quantile(0.1)


def _vote(group: Waits, meanwhile: Waits) -> Sign:
    """Name the disk or the process alone only if nearly all evidence is for one of them."""
    stalls = meanwhile[meanwhile.is_own & (meanwhile.awaited != Awaited.ACK)]
    late = stalls[stalls.delay_s >= group.median_s / 2].drop_repeats()
    for_disk = int(np.count_nonzero(late.holdup == Holdup.DISK))
    for_process = int(np.count_nonzero(late.holdup == Holdup.PROCESS))
    if group.is_writing.all() and _select_kind(meanwhile, _WRITES).quantile(0.1) >= group.median_s / _CONTRAST:
        # If every write is slow, any fast message is evidence.
        idle = _select_kind(meanwhile, (*_RESPONSES, Awaited.PROBE))
        for_disk += int(np.count_nonzero(idle.delay_s < group.median_s / _CONTRAST))

    # A process with a CPU limit also writes in the middle of a wait, when its next period begins. Its probes are late.
    has_late_probes = stalls[stalls.awaited == Awaited.PROBE].quantile(0.75) >= 2 * BURST_S
    if for_disk >= max(_MIN_VOTES, _CONTRAST * for_process) and not has_late_probes:
        return Sign.STALLS_AT_WRITES
    if for_process >= max(_MIN_VOTES, _CONTRAST * for_disk):
        return Sign.STALLS_WITHOUT_DISK
    return Sign.STALLS
