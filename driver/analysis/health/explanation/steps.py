"""Turns observations into problems: chooses the cause, then the member, and joins what has both in common."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace

from raftmon.driver.analysis.health.causes import Cause
from raftmon.driver.analysis.health.columns.series import Interval
from raftmon.driver.analysis.health.explanation.attribution import choose_causes, find_injections, find_origin
from raftmon.driver.analysis.health.explanation.candidates import CAUSES, list_look_alikes
from raftmon.driver.analysis.health.explanation.explanation import ByTime, Explanation, Origin
from raftmon.driver.analysis.health.explanation.patterns import join_patterns
from raftmon.driver.analysis.health.explanation.ranking import rank_explanations
from raftmon.driver.analysis.health.explanation.side_effects import drop_side_effects
from raftmon.driver.analysis.health.members.roster import UNKNOWN_PEER
from raftmon.driver.analysis.health.observations.observation import Observation, Sign
from raftmon.driver.analysis.health.observations.waits import Awaited, Holdup, Waits
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, PROMPT_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.setup.util.events import NodeDied
from raftmon.setup.util.numeric_order import sort_numerically

_UNHEARD = (Sign.NO_ROUTE, Sign.PEER_UNHEARD, Sign.UNHEARD)
_Causes = Mapping[Observation, tuple[Cause, ...]]


def explain_observations(traffic: PeerTraffic, observations: list[Observation]) -> list[Explanation]:
    """Return one problem for each cause, without its side effects, and the most important first."""
    here = traffic.capture_point
    placed = _join_at_capture_point(traffic, here, observations) if here else _share_with_isolated_peer(observations)
    causes = dict(choose_causes(traffic, each) for each in placed if each.sign in CAUSES)

    everything = ByTime(causes)
    alike: dict[tuple[str, Cause], list[Observation]] = defaultdict(list)
    for observation in sorted(causes, key=lambda each: each.period):
        member = observation.member or _choose_end(traffic, observation, everything, causes)
        alike[member, causes[observation][0]].append(observation)

    waits = {each.member: each.waits for each in observations if each.sign is Sign.STRAY_WAITS}
    explanations = []
    for (member, _), own in alike.items():
        for period, parts in _split_into_episodes(traffic, own):
            explanations.append(_make_explanation(traffic, member, period, {each: causes[each] for each in parts}))
    explanations = join_patterns(traffic, drop_side_effects(traffic, explanations))
    explanations = [_add_silence(traffic, each, waits.get(each.member)) for each in explanations]
    return rank_explanations([_add_look_alikes(traffic, each) for each in explanations])


def _add_look_alikes(traffic: PeerTraffic, explanation: Explanation) -> Explanation:
    if explanation.is_logged:
        return explanation
    further = list_look_alikes(traffic, explanation.observation, explanation.cause)
    return replace(explanation, causes=tuple(dict.fromkeys((*explanation.causes, *further))))


def _share_with_isolated_peer(observations: list[Observation]) -> Iterator[Observation]:
    """Give a silence to its link if the only peer that asked is cut off from others. The member had nothing to send."""
    outages = ByTime(each for each in observations if each.sign in (*_UNHEARD, Sign.BLACKOUT))
    for observation in observations:
        others = [each for each in outages.find(observation.period) if each.ends != observation.ends]
        is_missed = any(observation.member in each.ends for each in others)
        is_peer_cut_off = any(each.sign is Sign.BLACKOUT and each.ends & observation.ends for each in others)
        is_of_link = observation.sign is Sign.PEER_UNHEARD and is_peer_cut_off and not is_missed
        yield replace(observation, sign=Sign.BLACKOUT, member="") if is_of_link else observation


def _join_at_capture_point(traffic: PeerTraffic, here: str, observations: list[Observation]) -> Iterator[Observation]:
    """Give silences to the links of the capturing member if it hears no peer at all. One peer shows that they work."""
    peers = tuple(sort_numerically(set(traffic.members) - {here}))
    unheard = [each for each in observations if each.sign in _UNHEARD and len(peers) > 1]
    for observation in observations:
        if observation in unheard and (observation.sign, observation.period) != (Sign.NO_ROUTE, traffic.period):
            together = {each.member for each in unheard if _coincide(traffic, each.period, observation.period)}
            if together == set(peers):
                sign, link = Sign.ALL_PEERS_UNHEARD, (here, observation.member)
                observation = replace(observation, sign=sign, member="", link=link, is_directed=False, peers=peers)
        yield observation


def _coincide(traffic: PeerTraffic, first: Interval, second: Interval) -> bool:
    """Whether two problems began together and ended together, as far as keepalives and redials can show."""
    both_last = (first.end_s >= traffic.period.end_s) == (second.end_s >= traffic.period.end_s)
    return both_last and abs(first.start_s - second.start_s) < KEEPALIVE_S and abs(first.end_s - second.end_s) < RETRY_S


def _add_silence(traffic: PeerTraffic, explanation: Explanation, waits: Waits | None) -> Explanation:
    """Add the leader that waited throughout a problem. A cut lasts until that wait ends, since TCP backs off."""
    if waits is None:
        return explanation
    start_s, end_s = explanation.period
    waits = waits[(waits.awaited == Awaited.REPLY) & (waits.time_s < end_s) & (waits.ends.time_s >= end_s - PROMPT_S)][
        -1:
    ]
    if not waits:
        return explanation

    is_cut = explanation.cause is Cause.REFUSED or (
        explanation.observation.loss == 1 and waits.holdup[0] == Holdup.NETWORK
    )
    if is_cut and not explanation.is_logged and waits.span.end_s <= end_s + max(explanation.period.length_s, RETRY_S):
        explanation = replace(explanation, period=Interval(start_s, max(end_s, waits.span.end_s)))
    if waits.span.start_s <= start_s + PROMPT_S and waits.span.end_s <= explanation.period.end_s + STALL_S:
        return replace(explanation, ignored_leader=traffic.members[waits.peer[0]])
    return explanation


def _choose_end(
    traffic: PeerTraffic, observation: Observation, everything: ByTime[Observation], causes: _Causes
) -> str:
    """Return the end of a link that was down, or has this problem with more peers, or else is cut off by it."""
    assert observation.link is not None
    source, target = observation.link
    cause, period = causes[observation][0], observation.period
    meanwhile = everything.find(period)
    alike = (each for each in meanwhile if causes[each][0] is cause and _may_be_one(each.period, period))
    similar = {frozenset(each.link) for each in alike if each.link}
    dead = {each.member for each in meanwhile if causes[each] == (Cause.DEAD,)}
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
    """Whether a member exchanges heartbeats with a peer besides ``other``."""
    own = (each for each in traffic.rhythms if member in (each.leader, each.follower))
    return any(other not in (each.leader, each.follower) and each.replies.during(period) for each in own)


def _may_be_one(first: Interval, second: Interval) -> bool:
    """Whether the problems of two links can be one. Signs on a quiet link are rare, so their periods may differ."""
    differ_s = max(abs(first.start_s - second.start_s), abs(first.end_s - second.end_s))
    return first.overlap_s(second) > -STALL_S and differ_s < RETRY_S


def _split_into_episodes(
    traffic: PeerTraffic, observations: list[Observation]
) -> Iterator[tuple[Interval, list[Observation]]]:
    """Yield the observations that follow each other closely, with their period. A run's log has the exact periods."""
    episodes: list[tuple[Interval, list[Observation]]] = []
    for observation in observations:
        for number, (period, parts) in reversed(list(enumerate(episodes))[-len(traffic.members) :]):
            is_same_place = any(each.ends >= observation.ends or each.ends <= observation.ends for each in parts)
            is_related = is_same_place or traffic.is_from_monitor or _may_be_one(period, observation.period)
            if is_related and observation.period.start_s <= period.end_s + STALL_S:
                episodes[number] = period.join(observation.period), [*parts, observation]
                break
        else:
            episodes.append((observation.period, [observation]))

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


def _make_explanation(traffic: PeerTraffic, member: str, period: Interval, parts: _Causes) -> Explanation:
    """Cite a long observation that has packets. One that leaves a single cause counts double."""
    observation = max(parts, key=lambda each: (bool(each.evidence), each.period.length_s / min(len(parts[each]), 2)))
    logged = next((each for each in parts if each.is_logged), None)
    certain = logged or observation
    causes = parts[certain]
    members = (member, *(each for each in observation.others if each != member))
    ends = {end for each in parts for end in each.link or ()}

    injections = find_injections(traffic, certain, causes, observation.ends, period)
    for part in parts:
        if injections and part.link and not logged:  # another fault may have hit another link
            injections += find_injections(traffic, part, parts[part], {member}, part.period)

    origin = Origin.INJECTION if injections else find_origin(traffic, certain, causes[0])
    if origin is Origin.MACHINE and Cause.SLOW_PROCESS not in causes:
        causes = (*causes, Cause.SLOW_PROCESS)
    return Explanation(
        causes=causes,
        members=members,
        period=period,
        observation=observation,
        peers=tuple(sort_numerically(ends - {member, UNKNOWN_PEER})),
        injections=tuple(dict.fromkeys(injections)),
        origin=origin,
        is_logged=logged is not None,
    )
