"""Turns the detectors' suspicions into a short list: names the member, drops the side effects, and sorts the rest."""

from __future__ import annotations

import functools
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from raftmon.driver.analysis.findings.causes import Cause, Role
from raftmon.driver.analysis.findings.links import UNKNOWN_PEER
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.traffic import KEEPALIVE_S, RETRY_S, STALL_S, Suspicion, Traffic
from raftmon.driver.quantities import enumerated

_DISKS = (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK)
_TIERS = {Role.STATED: 0, Role.OPERATION: 0, Role.ROOT: 1, Role.EFFECT: 2, Role.UNKNOWN: 3}
_CRASH_LOOP = 3
_BUCKET_S = 30.0


class _ByTime:
    """Finds the suspicions near a period without a search through all of them."""

    def __init__(self, suspicions: Iterable[Suspicion] = ()) -> None:
        self._buckets: dict[int, list[Suspicion]] = defaultdict(list)
        for suspicion in suspicions:
            self.add(suspicion)

    def add(self, suspicion: Suspicion) -> None:
        for bucket in _list_buckets(suspicion.period):
            self._buckets[bucket].append(suspicion)

    def find(self, period: Period) -> list[Suspicion]:
        near = dict.fromkeys(each for bucket in _list_buckets(period) for each in self._buckets.get(bucket, ()))
        return [each for each in near if each.period.overlap_s(period) >= 0]


def _list_buckets(period: Period) -> range:
    return range(int(period.start_s // _BUCKET_S), int(period.end_s // _BUCKET_S) + 1)


def rank_suspicions(traffic: Traffic, suspicions: list[Suspicion]) -> list[Suspicion]:
    """Return one suspicion per trouble, each with its member, the most important first."""
    everything = _ByTime(suspicions)
    blamed = [replace(each, member=each.member or _choose_member(traffic, each, everything)) for each in suspicions]
    blamed = [replace(each, others=tuple(name for name in each.others if name != each.member)) for each in blamed]
    blamed = [_extend_to_silence(traffic, each) for each in blamed]

    kept = []
    causes = _ByTime()
    for suspicion in sorted(_merge(blamed), key=lambda each: (each.cause.traits.rank, -each.period.length_s)):
        stays = suspicion.cause.traits.role in (Role.OPERATION, Role.EFFECT) or suspicion.cause is Cause.INJECTED
        if stays or not _is_explained(suspicion, causes):
            kept.append(suspicion)
            causes.add(suspicion)
    for slowness in (_DISKS, (Cause.SLOW_PROCESS,)):
        kept = _join_slow_members(traffic, kept, slowness)
    kept = _join_restarts(traffic, kept)
    return sorted(kept, key=lambda each: (_find_tier(each, causes), -_measure_harm_s(each)))


def _measure_harm_s(suspicion: Suspicion) -> float:
    """Return the length of a trouble. Slowness counts half, as the member still takes part."""
    return suspicion.period.length_s / (2 if suspicion.cause.traits.is_slowness else 1)


def _join_restarts(traffic: Traffic, suspicions: list[Suspicion]) -> list[Suspicion]:
    """Replace three or more deaths of a member by one trouble. In a run, each has its own fault."""
    deaths = defaultdict(list)
    for each in suspicions:
        if each.cause is Cause.DEAD:
            deaths[each.member].append(each)

    for member, parts in deaths.items():
        if len(parts) >= _CRASH_LOOP and not traffic.is_from_monitor:
            main = min(parts, key=lambda each: (len(each.alternatives), each.period))
            period = functools.reduce(Period.join, (each.period for each in parts))
            reason = f"{member} starts and ends again and again ({len(parts)} times). {main.reason}"
            joined = replace(main, period=period, reason=reason, symptom="kept restarting")
            suspicions = [joined, *(each for each in suspicions if (each.cause, each.member) != (Cause.DEAD, member))]
    return suspicions


def _join_slow_members(traffic: Traffic, suspicions: list[Suspicion], causes: tuple[Cause, ...]) -> list[Suspicion]:
    """Replace the slow disks, or the slow processes, of all members by one trouble with the first of the causes."""
    slow = [each for each in suspicions if not {each.cause, *each.alternatives}.isdisjoint(causes)]
    slow = [each for each in slow if each.cause.traits.is_slowness and not each.others]
    if len({each.member for each in slow}) < 2:
        return suspicions
    main = max(slow, key=lambda each: (each.cause in causes and not each.alternatives, each.period.length_s))
    slow = [each for each in slow if each.period.overlap_s(main.period) > 0]
    members = sorted({each.member for each in slow})
    if set(members) != {name for each in traffic.rhythms for name in (each.leader, each.follower)}:
        return suspicions

    parts = "disks" if causes is _DISKS else "processes"
    whose = "all members" if members == traffic.members else enumerated(members)
    doubt = ", or else their CPUs" if main.alternatives else ""
    joined = replace(
        main,
        cause=causes[0],
        period=functools.reduce(Period.join, (each.period for each in slow)),
        reason=f"the {parts} of {whose} are slow{doubt}. For example, {main.evidence or main.reason.rstrip('.')}.",
        advice=f"{main.advice} Look for storage or a host that the members share.",
        symptom="wrote entries late" if causes is _DISKS else "kept stalling",
        others=tuple(each for each in members if each != main.member),
    )
    replaced = set(slow)
    return [joined, *(each for each in suspicions if each not in replaced)]


def _choose_member(traffic: Traffic, suspicion: Suspicion, everything: _ByTime) -> str:
    """Return the end of a link that was down, or has this trouble with more peers, or else is cut off by it."""
    assert suspicion.link is not None
    source, target = suspicion.link
    period = suspicion.period
    similar = {frozenset(each.link) for each in everything.find(period) if each.link and each.cause is suspicion.cause}
    dead = {each.member for each in everything.find(period) if each.cause is Cause.DEAD and not each.alternatives}
    later_half = Period(period.end_s - max(period.length_s / 2, STALL_S), period.end_s)

    def weigh(member: str, other: str) -> tuple[int, ...]:
        return (
            member != UNKNOWN_PEER,
            member in dead and suspicion.cause is Cause.UNREACHABLE,
            sum(member in pair for pair in similar),
            not traffic.has_steady_peer(member, other, later_half),
            member not in traffic.find_leaders(later_half),
            member == traffic.capture_point,
        )

    return source if weigh(source, target) > weigh(target, source) else target


def _extend_to_silence(traffic: Traffic, suspicion: Suspicion) -> Suspicion:
    """Extend a refusal to the follower's next response. A stream that broke can stay silent after the port is open."""
    period = suspicion.period
    for each in traffic.replications if suspicion.cause is Cause.REFUSED else ():
        if each.follower == suspicion.member and each.requests.during(period) and not each.responses.during(period):
            later = each.responses.during(Period(period.end_s, traffic.period.end_s))
            end_s = later.period.start_s if later else each.requests.period.end_s
            return replace(suspicion, period=Period(period.start_s, max(end_s, period.end_s)))
    return suspicion


def _merge(suspicions: list[Suspicion]) -> list[Suspicion]:
    """Join the suspicions of the same member and cause that overlap, or that follow each other closely."""
    merged = []
    by_trouble: dict[tuple[str, Cause], list[Suspicion]] = defaultdict(list)
    for suspicion in sorted(suspicions, key=lambda each: each.period):
        by_trouble[suspicion.member, suspicion.cause].append(suspicion)

    for first, *rest in by_trouble.values():
        parts = [first]
        period = first.period
        for suspicion in rest:
            if suspicion.period.start_s > period.end_s + STALL_S:
                merged.append(_combine(parts, period))
                parts = []
                period = suspicion.period
            parts.append(suspicion)
            period = period.join(suspicion.period)
        merged.append(_combine(parts, period))
    return merged


def _combine(parts: list[Suspicion], period: Period) -> Suspicion:
    """Keep the words of the longest part. One that rules out the look-alikes counts double."""
    main = max(parts, key=lambda each: each.period.length_s * (1 if each.alternatives else 2))
    ends = {end for each in parts for end in each.link or ()} - {UNKNOWN_PEER}
    further = sorted(ends - {main.member, *(main.link or ())})
    also = f" The same holds between {main.member} and {enumerated(further)}." if further else ""
    return replace(main, period=period, reason=main.reason + also, peers=tuple(sorted(ends - {main.member})))


def _is_explained(suspicion: Suspicion, causes: _ByTime) -> bool:
    """Whether other troubles of the member, or of its link, cover most of the period. TCP takes a while to recover."""
    period = suspicion.period
    covered_s = 0.0
    for other in causes.find(period.widen(RETRY_S)):
        if _can_explain(other, suspicion):
            if other.cause is Cause.REMOVED_MEMBER:
                return True  # it exits when it learns of that
            margin_s = min(STALL_S if suspicion.cause is Cause.SLOW_LINK else KEEPALIVE_S, other.period.length_s / 2)
            if (
                other.cause is Cause.DEAD
                and suspicion.cause.traits.is_slowness
                and other.period.overlap_s(period) > -STALL_S
            ):
                margin_s = RETRY_S  # Raft stops before the port closes, and resumes well after it has opened
            covered_s += max(other.period.widen(margin_s).overlap_s(period), 0)
    return covered_s > period.length_s / 2


def _can_explain(cause: Suspicion, effect: Suspicion) -> bool:
    """Whether a trouble of a lower rank concerns the members or the link of another."""
    if not cause.cause.traits.explains:
        return False
    if cause.cause is Cause.INJECTED:  # no rule on messages freezes a process, or keeps a leader from sending
        is_apart = (effect.cause is Cause.PAUSED and not effect.alternatives) or effect.cause is Cause.NO_ENTRIES
        return not is_apart and not {cause.member, *cause.peers}.isdisjoint(effect.members)
    if cause.cause is Cause.MTU and effect.cause is Cause.PAUSED and effect.member in cause.peers:
        return True  # nothing follows the lost packets of a stream
    concerned = {*effect.members, effect.witness, *(effect.link or () if cause.cause is not effect.cause else ())}
    return not concerned.isdisjoint((*cause.members, *filter(None, [cause.former_name])))


def _is_root(suspicion: Suspicion) -> bool:
    return suspicion.cause.traits.role in (Role.STATED, Role.ROOT) and suspicion.cause.traits.explains


def _find_tier(suspicion: Suspicion, causes: _ByTime) -> int:
    """Return 0 for what a server stated or an operation that failed, 1 for causes, 2 for their effects, else 3."""
    period = suspicion.period
    underlying = [
        other
        for other in causes.find(period)
        if _is_root(other)
        and (other.member == suspicion.member or other.period.start_s <= period.start_s)
        and other.period.overlap_s(period) >= min(period.length_s / 2, KEEPALIVE_S)
    ]
    if suspicion.cause is Cause.SNAPSHOT:  # a member that had trouble earlier needs the snapshot because of that
        return 2 if any(other.period.start_s < period.start_s - KEEPALIVE_S for other in underlying) else 0
    if suspicion.cause is Cause.ELECTIONS:
        return 2 if underlying or _began_during_trouble(suspicion, causes) else 1
    return _TIERS[suspicion.cause.traits.role]


def _began_during_trouble(suspicion: Suspicion, causes: _ByTime) -> bool:
    """Whether the member already had another trouble when this one began."""
    start = Period(suspicion.period.start_s, suspicion.period.start_s)
    return any(other.member == suspicion.member and _is_root(other) for other in causes.find(start))
