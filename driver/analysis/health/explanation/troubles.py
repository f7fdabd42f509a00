"""Turns symptoms into troubles: chooses the cause, then the member, and joins what has both in common."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.explanation.attribution import choose_causes, find_injections, find_origin
from raftmon.driver.analysis.health.explanation.patterns import join_patterns
from raftmon.driver.analysis.health.explanation.ranking import rank_troubles
from raftmon.driver.analysis.health.explanation.side_effects import drop_side_effects
from raftmon.driver.analysis.health.explanation.trouble import ByTime, Trouble, TroubleOrigin
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER
from raftmon.driver.analysis.health.symptoms.symptom import Sign, Symptom
from raftmon.driver.analysis.health.symptoms.waits import Awaited, Holdup, Waits
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.messages.arrivals import find_first_crossing_ns
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.numeric_order import sort_numerically

_STEADY_TICKS_PER_S = 4  # more than keepalives and probes cause
_TOGETHER = {
    Sign.NO_ROUTE: Sign.MOST_PEERS_UNHEARD,
    Sign.PEER_UNHEARD: Sign.MOST_PEERS_UNHEARD,
    Sign.UNHEARD: Sign.MOST_PEERS_UNHEARD,
    Sign.REFUSES_WITHOUT_EXIT: Sign.MOST_PEERS_REFUSE,
    Sign.REFUSES_WHILE_RUNNING: Sign.MOST_PEERS_REFUSE,
}


def explain_symptoms(traffic: PeerTraffic, symptoms: list[Symptom]) -> list[Trouble]:
    """Return one trouble for each cause, without its side effects, and the most important first."""
    placed = _join_at_capture_point(traffic, symptoms)
    explicable = [choose_causes(traffic, each) for each in placed if each.sign.causes]

    everything = ByTime(explicable)
    alike: dict[tuple[str, Cause], list[Symptom]] = defaultdict(list)
    for symptom in sorted(explicable, key=lambda each: each.period):
        member = symptom.member or _choose_end(traffic, symptom, everything)
        alike[member, symptom.causes[0]].append(symptom)

    waits = {each.member: each.waits for each in symptoms if each.sign is Sign.STRAY_WAITS}
    troubles = []
    for (member, _), own in alike.items():
        for period, parts in _split_into_episodes(traffic, own):
            troubles.append(_make_trouble(traffic, member, period, parts))
    troubles = join_patterns(traffic, drop_side_effects(traffic, troubles))
    troubles = [_add_silence(traffic, each, waits.get(each.member)) for each in troubles]
    return rank_troubles([_end_with_contact(traffic, each) for each in troubles])


def _join_at_capture_point(traffic: PeerTraffic, symptoms: list[Symptom]) -> Iterator[Symptom]:
    """Give symptoms to the links of the capturing member if most peers had them together, and lost them together."""
    here = traffic.capture_point
    of_peers = [each for each in symptoms if here and each.sign in _TOGETHER and each.member != here]
    for symptom in symptoms:
        if here and symptom in of_peers and (symptom.sign, symptom.period) != (Sign.NO_ROUTE, traffic.period):
            sign = _TOGETHER[symptom.sign]
            alike = (each for each in of_peers if _TOGETHER[each.sign] is sign)
            together = {each.member for each in alike if _coincide(traffic, each.period, symptom.period)}
            if len(together) > max((len(traffic.members) - 1) / 2, 1):
                link, peers = (here, symptom.member), tuple(sort_numerically(together))
                symptom = replace(symptom, sign=sign, member="", link=link, is_directed=False, peers=peers)
        yield symptom


def _coincide(traffic: PeerTraffic, one: Interval, other: Interval) -> bool:
    """Whether two troubles began together and ended together, as far as keepalives and redials can show."""
    both_last = (one.end_s >= traffic.period.end_s) == (other.end_s >= traffic.period.end_s)
    return both_last and abs(one.start_s - other.start_s) < KEEPALIVE_S and abs(one.end_s - other.end_s) < RETRY_S


def _add_silence(traffic: PeerTraffic, trouble: Trouble, waits: Waits | None) -> Trouble:
    """Add the leader that waited throughout a trouble. A cut lasts until that wait ends, since TCP backs off."""
    if waits is None:
        return trouble
    start_s, end_s = trouble.period
    waits = waits[(waits.awaited == Awaited.REPLY) & (waits.time_s < end_s) & (waits.ends.time_s >= end_s - PROMPT_S)][
        -1:
    ]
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


def _choose_end(traffic: PeerTraffic, symptom: Symptom, everything: ByTime[Symptom]) -> str:
    """Return the end of a link that was down, or has this trouble with more peers, or else is cut off by it."""
    assert symptom.link is not None
    source, target = symptom.link
    cause, period = symptom.causes[0], symptom.period
    meanwhile = everything.find(period)
    alike = (each for each in meanwhile if each.causes[0] is cause and _may_be_one(each.period, period))
    similar = {frozenset(each.link) for each in alike if each.link}
    deaths = [each for each in meanwhile if each.causes == (Cause.DEAD,)]
    dead = {each.member for each in deaths}
    later_half = Interval(period.end_s - max(period.length_s / 2, STALL_S), period.end_s)

    def weigh(member: str, other: str) -> tuple[int, ...]:
        return (
            member != UNKNOWN_PEER,
            member in dead and cause is Cause.UNREACHABLE,
            sum(member in pair for pair in similar),
            not _has_steady_peer(traffic, member, other, later_half),
            member not in traffic.find_leaders(later_half),
            member == traffic.capture_point,
        )

    return source if weigh(source, target) > weigh(target, source) else target


def _has_steady_peer(traffic: PeerTraffic, member: str, other: str, period: Interval) -> bool:
    """Whether a member exchanges heartbeats with a peer besides ``other``. With TLS, their rate shows that."""
    for each in traffic.replications:
        pair = (each.leader, each.follower)
        if member in pair and other not in pair and each.responses.during(period):
            return True
    return not traffic.replications and any(
        writes.during(period).count_ticks() >= _STEADY_TICKS_PER_S * period.length_s
        for (source, target), writes in traffic.writes.items()
        if target == member and source != other
    )


def _may_be_one(one: Interval, other: Interval) -> bool:
    """Whether the troubles of two links can be one. Signs on a quiet link are rare, so their periods may differ."""
    differ_s = max(abs(one.start_s - other.start_s), abs(one.end_s - other.end_s))
    return one.overlap_s(other) > -STALL_S and differ_s < RETRY_S


def _split_into_episodes(traffic: PeerTraffic, symptoms: list[Symptom]) -> Iterator[tuple[Interval, list[Symptom]]]:
    """Yield the symptoms that follow each other closely, with their period. A run's log has the exact periods."""
    episodes: list[tuple[Interval, list[Symptom]]] = []
    for symptom in symptoms:
        for number, (period, parts) in reversed(list(enumerate(episodes))[-len(traffic.members) :]):
            is_same_place = any(each.ends >= symptom.ends or each.ends <= symptom.ends for each in parts)
            is_related = is_same_place or traffic.is_from_monitor or _may_be_one(period, symptom.period)
            if is_related and symptom.period.start_s <= period.end_s + STALL_S:
                episodes[number] = period.join(symptom.period), [*parts, symptom]
                break
        else:
            episodes.append((symptom.period, [symptom]))

    crashed = {death.node for death in traffic.run.log.select(NodeDied)}
    for period, parts in episodes:
        logged = [each for each in parts if each.is_logged]
        if not logged:
            yield period, parts
        elif len(logged) > 1:  # the peers did not notice that it ran in between
            yield from ((each.period, [each]) for each in logged)
        elif logged[0].member in crashed:  # the peers notice a crash before the run does
            yield Interval(period.start_s, logged[0].period.end_s), parts
        else:
            yield logged[0].period, parts


def _measure_clarity(symptom: Symptom) -> tuple[bool, float]:
    """Prefer a long symptom that cites packets. One that rules out the look-alikes counts double."""
    weight = 2 if len(symptom.causes) == 1 else 1
    return symptom.evidence is not None, weight * symptom.period.length_s


def _make_trouble(traffic: PeerTraffic, member: str, period: Interval, parts: list[Symptom]) -> Trouble:
    symptom = max(parts, key=_measure_clarity)
    logged = next((each for each in parts if each.is_logged), None)
    certain = logged or symptom
    members = (member, *(each for each in symptom.others if each != member))
    ends = {end for each in parts for end in each.link or ()}

    injections = find_injections(traffic, certain, symptom.ends, period)
    for part in parts:
        if injections and part.link and not logged:  # another fault may have hit another link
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
