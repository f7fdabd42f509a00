"""Turns symptoms into troubles: chooses the cause, then the member, and joins what has both in common."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.explanation.attribution import (
    SymptomCauses,
    choose_causes,
    find_injections,
    find_origin,
)
from raftmon.driver.analysis.health.explanation.by_time import ByTime
from raftmon.driver.analysis.health.explanation.patterns import join_patterns
from raftmon.driver.analysis.health.explanation.ranking import rank_troubles
from raftmon.driver.analysis.health.explanation.side_effects import drop_side_effects
from raftmon.driver.analysis.health.explanation.slow_monitor import blame_slow_monitor
from raftmon.driver.analysis.health.explanation.trouble import Trouble, TroubleOrigin
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER
from raftmon.driver.analysis.health.symptoms.debts import Debt
from raftmon.driver.analysis.health.symptoms.signs import Sign
from raftmon.driver.analysis.health.symptoms.symptom import Symptom
from raftmon.driver.analysis.health.symptoms.waits import Holdup, Waits
from raftmon.driver.analysis.health.visibility.timing import PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.messages.arrivals import find_first_crossing_ns
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.numeric_order import sort_numerically


def explain_symptoms(traffic: PeerTraffic, symptoms: list[Symptom]) -> list[Trouble]:
    """Return one trouble for each cause, without its side effects, and the most important first."""
    readings = [choose_causes(traffic, each) for each in symptoms if each.sign.causes]

    everything = ByTime(readings)
    alike: dict[tuple[str, Cause], list[SymptomCauses]] = defaultdict(list)
    for reading in sorted(readings, key=lambda each: each.period):
        member = reading.symptom.member or _choose_end(traffic, reading, everything)
        alike[member, reading.causes[0]].append(reading)

    waits = {each.member: each.waits for each in symptoms if each.sign is Sign.STRAY_WAITS}
    troubles = []
    for (member, _), own in alike.items():
        for period, parts in _split_into_episodes(traffic, own):
            troubles.append(_make_trouble(traffic, member, period, parts))
    troubles = join_patterns(traffic, drop_side_effects(traffic, troubles))
    troubles = blame_slow_monitor(traffic, troubles)
    troubles = [_add_silence(traffic, each, waits.get(each.member)) for each in troubles]
    return rank_troubles([_end_with_contact(traffic, each) for each in troubles])


def _add_silence(traffic: PeerTraffic, trouble: Trouble, waits: Waits | None) -> Trouble:
    """Add the leader that waited throughout a trouble. A cut lasts until that wait ends, since TCP backs off."""
    if waits is None:
        return trouble
    start_s, end_s = trouble.period
    waits = waits[(waits.debt == Debt.REPLY) & (waits.time_s < end_s) & (waits.ends.time_s >= end_s - PROMPT_S)][-1:]
    if not waits:
        return trouble

    is_cut = trouble.cause is Cause.REFUSED or (trouble.symptom.loss == 1 and waits.holdup[0] == Holdup.NETWORK)
    if is_cut and not trouble.is_logged and waits.span.end_s <= end_s + max(trouble.period.length_s, RETRY_S):
        trouble = replace(trouble, period=Interval(start_s, max(end_s, waits.span.end_s)))
    if waits.span.start_s <= start_s + PROMPT_S and waits.span.end_s <= trouble.period.end_s + STALL_S:
        return replace(trouble, ignored_leader=traffic.members[waits.peer[0]])
    return trouble


def _end_with_contact(traffic: PeerTraffic, trouble: Trouble) -> Trouble:
    """End a cut in the monitor with the first Raft message that crossed it. A probe that gets through is no contact."""
    links = [link for peer in trouble.peers for link in ((trouble.member, peer), (peer, trouble.member))]
    drops = merge_series(traffic.network.undelivered[link] for link in links if link in traffic.network.undelivered)
    drops = drops.during(trouble.period)
    if trouble.cause is not Cause.UNREACHABLE or trouble.ignored_leader or not drops:
        return trouble
    longest_backoff_s = max(trouble.period.length_s, RETRY_S)
    since_ns, until_ns = traffic.to_ns(Interval(drops.period.end_s, trouble.period.end_s + longest_backoff_s))
    arrived_ns = find_first_crossing_ns(traffic.database, links, since_ns, until_ns)
    if arrived_ns is None:
        return trouble
    return replace(trouble, period=Interval(trouble.period.start_s, traffic.to_seconds(arrived_ns)))


def _choose_end(traffic: PeerTraffic, reading: SymptomCauses, everything: ByTime[SymptomCauses]) -> str:
    """Return the end of a link that was down, or has this trouble with more peers, or else is cut off by it."""
    assert reading.symptom.link is not None
    source, target = reading.symptom.link
    cause, period = reading.causes[0], reading.period
    meanwhile = everything.find(period)
    similar = {frozenset(each.symptom.link) for each in meanwhile if each.symptom.link and each.causes[0] is cause}
    deaths = [each for each in meanwhile if each.causes == (Cause.DEAD,)]
    dead = {each.symptom.member for each in deaths}
    later_half = Interval(period.end_s - max(period.length_s / 2, STALL_S), period.end_s)

    def weigh(member: str, other: str) -> tuple[int, ...]:
        return (
            member != UNKNOWN_PEER,
            member in dead and cause is Cause.UNREACHABLE,
            sum(member in pair for pair in similar),
            not traffic.has_steady_peer(member, other, later_half),
            member not in traffic.find_leaders(later_half),
            member == traffic.capture_point,
        )

    return source if weigh(source, target) > weigh(target, source) else target


def _split_into_episodes(
    traffic: PeerTraffic, readings: list[SymptomCauses]
) -> Iterator[tuple[Interval, list[SymptomCauses]]]:
    """Yield the readings that follow each other closely, with their period. A run's log has the exact periods."""
    episodes: list[tuple[Interval, list[SymptomCauses]]] = []
    for reading in readings:
        if episodes and reading.period.start_s <= episodes[-1][0].end_s + STALL_S:
            period, parts = episodes.pop()
            episodes.append((period.join(reading.period), [*parts, reading]))
        else:
            episodes.append((reading.period, [reading]))

    crashed = {death.node for death in traffic.run.log.select(NodeDied)}
    for period, parts in episodes:
        logged = [each for each in parts if each.symptom.is_logged]
        if not logged:
            yield period, parts
        elif len(logged) > 1:  # the peers did not notice that it ran in between
            yield from ((each.period, [each]) for each in logged)
        elif logged[0].symptom.member in crashed:  # the peers notice a crash before the run does
            yield Interval(period.start_s, logged[0].period.end_s), parts
        else:
            yield logged[0].period, parts


def _measure_clarity(reading: SymptomCauses) -> tuple[bool, float]:
    """Prefer a long symptom that cites packets. One that rules out the look-alikes counts double."""
    weight = 2 if len(reading.causes) == 1 else 1
    return reading.symptom.evidence is not None, weight * reading.period.length_s


def _make_trouble(traffic: PeerTraffic, member: str, period: Interval, parts: list[SymptomCauses]) -> Trouble:
    main = max(parts, key=_measure_clarity)
    symptom = main.symptom
    logged = next((each for each in parts if each.symptom.is_logged), None)
    certain = logged or main
    members = (member, *(each for each in symptom.others if each != member))
    ends = {end for each in parts for end in each.symptom.link or ()}

    injections = find_injections(traffic, certain, symptom.ends, period)
    for part in parts:
        if injections and part.symptom.link and not logged:  # another fault may have hit another link
            injections += find_injections(traffic, part, {member}, part.period)

    origin = TroubleOrigin.INJECTION if injections else find_origin(traffic, certain)
    causes = certain.causes
    if origin is TroubleOrigin.MACHINE and Cause.SLOW_PROCESS not in causes:
        causes = (*causes, Cause.SLOW_PROCESS)
    return Trouble(
        causes=causes,
        members=members,
        period=period,
        symptom=symptom,
        peers=tuple(sort_numerically(ends - {member, UNKNOWN_PEER})),
        injections=tuple(dict.fromkeys(injections)),
        origin=origin,
        is_logged=logged is not None,
    )
