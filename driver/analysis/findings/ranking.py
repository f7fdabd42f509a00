"""Turns the detectors' suspicions into a short list: names the member, drops the side effects, and sorts the rest."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from raftmon.driver.analysis.findings.links import UNKNOWN_PEER
from raftmon.driver.analysis.findings.record import Cause
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.traffic import KEEPALIVE_S, RETRY_S, STALL_S, Suspicion, Traffic
from raftmon.driver.quantities import enumerated

_STATED = (Cause.REMOVED_MEMBER, Cause.CLUSTER_ID, Cause.VERSION)
_PRECEDENCE = (
    *_STATED,
    Cause.DEAD,
    Cause.REFUSED,
    Cause.NARROW_LINK,
    Cause.MTU,
    Cause.PACKET_LOSS,
    Cause.ONE_WAY_LOSS,
    Cause.UNREACHABLE,
    Cause.RESET,
    Cause.REJECTED,
    Cause.SLOW_LINK,
    Cause.SLOW_LEADER_DISK,
    Cause.SLOW_DISK,
    Cause.PAUSED,
    Cause.SLOW_PROCESS,
    Cause.SNAPSHOT,
    Cause.LEARNER,
    Cause.TRANSFER,
    Cause.ELECTIONS,
    Cause.BEHIND,
)
"""A cause can produce the signs of those after it. For example, a narrow link drops and delays packets."""
_ROOT_CAUSES = _PRECEDENCE[: _PRECEDENCE.index(Cause.SNAPSHOT)]
_OPERATIONS = (Cause.SNAPSHOT, Cause.LEARNER, Cause.TRANSFER)
"""These stay in the list beside their underlying cause, as do elections."""
_SLOWNESS = (Cause.SLOW_DISK, Cause.SLOW_LEADER_DISK, Cause.SLOW_PROCESS, Cause.BEHIND)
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
    blamed = [_extend_to_silence(traffic, each) for each in blamed]

    kept = []
    causes = _ByTime()
    for suspicion in sorted(_merge(blamed), key=lambda each: (_PRECEDENCE.index(each.cause), -each.period.length_s)):
        if suspicion.cause in (*_OPERATIONS, Cause.ELECTIONS) or not _is_explained(suspicion, causes):
            kept.append(suspicion)
            causes.add(suspicion)
    return sorted(kept, key=lambda each: (_find_tier(each, causes), -each.period.length_s))


def _choose_member(traffic: Traffic, suspicion: Suspicion, everything: _ByTime) -> str:
    """Return the end of a link that has this trouble with more peers, or else the end that it cuts off."""
    assert suspicion.link is not None
    source, target = suspicion.link
    period = suspicion.period
    similar = {frozenset(each.link) for each in everything.find(period) if each.link and each.cause is suspicion.cause}
    later_half = Period(period.end_s - max(period.length_s / 2, STALL_S), period.end_s)

    def weigh(member: str, other: str) -> tuple[int, ...]:
        return (
            member != UNKNOWN_PEER,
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
    main = max(parts, key=lambda each: each.period.length_s)
    peers = sorted({peer for each in parts for peer in each.link or ()} - {*(main.link or ()), UNKNOWN_PEER})
    also = f" The same holds between {main.member} and {enumerated(peers)}." if peers else ""
    return replace(main, period=period, reason=main.reason + also)


def _is_explained(suspicion: Suspicion, causes: _ByTime) -> bool:
    """Whether other troubles of the member, or of its link, cover most of the period. TCP takes a while to recover."""
    period = suspicion.period
    covered_s = 0.0
    for other in causes.find(period.widen(RETRY_S)):
        is_same_link = other.cause is not suspicion.cause and other.member in (suspicion.link or ())
        if other.member in (suspicion.member, suspicion.witness) or is_same_link:
            if other.cause is Cause.REMOVED_MEMBER:
                return True  # it exits when it learns of that
            margin_s = min(STALL_S if suspicion.cause is Cause.SLOW_LINK else KEEPALIVE_S, other.period.length_s / 2)
            if other.cause is Cause.DEAD and suspicion.cause in _SLOWNESS and other.period.overlap_s(period) > -STALL_S:
                margin_s = RETRY_S  # Raft stops before the port closes, and resumes well after it has opened
            covered_s += max(other.period.widen(margin_s).overlap_s(period), 0)
    return covered_s > period.length_s / 2


def _find_tier(suspicion: Suspicion, causes: _ByTime) -> int:
    """Return 0 for what a server stated or an operation that failed, 1 for causes, and 2 for their effects."""
    period = suspicion.period
    underlying = [
        other
        for other in causes.find(period)
        if other.cause in _ROOT_CAUSES
        and (other.member == suspicion.member or other.period.start_s <= period.start_s)
        and other.period.overlap_s(period) >= min(period.length_s / 2, KEEPALIVE_S)
    ]
    if suspicion.cause in _STATED:
        return 0
    if suspicion.cause is Cause.SNAPSHOT:  # a member that had trouble earlier needs the snapshot because of that
        return 2 if any(other.period.start_s < period.start_s - KEEPALIVE_S for other in underlying) else 0
    if suspicion.cause in _OPERATIONS:
        return 0
    if suspicion.cause is Cause.ELECTIONS:
        return 2 if underlying or _began_during_trouble(suspicion, causes) else 1
    return 2 if suspicion.cause is Cause.BEHIND else 1


def _began_during_trouble(suspicion: Suspicion, causes: _ByTime) -> bool:
    """Whether the member already had another trouble when this one began."""
    start = Period(suspicion.period.start_s, suspicion.period.start_s)
    return any(other.member == suspicion.member and other.cause in _ROOT_CAUSES for other in causes.find(start))
