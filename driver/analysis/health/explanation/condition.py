"""Decides a cluster's condition from the observations. Health needs evidence, and so does a lost quorum."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np

from raftmon.driver.analysis.health.columns.series import Interval, to_delays
from raftmon.driver.analysis.health.explanation.candidates import CAUSES
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.explanation.incidents import find_incidents
from raftmon.driver.analysis.health.explanation.repeats import find_repeats
from raftmon.driver.analysis.health.explanation.steps import explain_observations
from raftmon.driver.analysis.health.observations.elections import find_lasting_campaigns
from raftmon.driver.analysis.health.observations.membership import LEAVING, end_at_removals
from raftmon.driver.analysis.health.observations.observation import EXITS, SILENCES, Observation, Sign
from raftmon.driver.analysis.health.observations.waits import select_uncommitted
from raftmon.driver.analysis.health.record import ClusterHealth
from raftmon.driver.analysis.health.visibility.timing import KEEPALIVE_S, RETRY_S, STALL_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic, Sight
from raftmon.driver.quantities import enumerated
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.setup.util.numeric_order import sort_numerically


class LostQuorum(NamedTuple):
    """A period without a leader. ``left`` of ``size`` members are not known to be silent."""

    period: Interval
    size: int
    left: int | None  # None if only an incident shows the loss


@dataclass(frozen=True)
class Assessment:
    """All that is known of one cluster."""

    traffic: PeerTraffic
    members: list[str]
    observations: list[Observation]  # all that the detectors found
    leader: str | None  # at the end. Without decoded messages, it is only probable
    explanations: list[Explanation]
    notes: list[Observation]
    lost_quorum: LostQuorum | None
    minority: Interval | None  # in which the capturing member reached no majority. The others may have had one
    incidents: list[Incident]
    repeats: dict[Explanation, Incident | None]  # see ``find_repeats``
    doubt: str  # why a recording without a problem does not show health

    @property
    def is_unharmed(self) -> bool:
        """Whether a run's clients were served throughout, and its faults and rules only did what they were to do."""
        are_mild = all(each in self.repeats and not each.silences for each in self.explanations)
        return are_mild and self.traffic.run.incidents is not None and not self.incidents and not self.doubt

    @property
    def condition(self) -> ClusterHealth:
        """The worst during the recording."""
        if self.lost_quorum:
            return ClusterHealth.NO_QUORUM
        if (self.explanations or self.incidents) and not self.is_unharmed:
            return ClusterHealth.DEGRADED
        return ClusterHealth.UNKNOWN if self.doubt else ClusterHealth.HEALTHY


def assess(traffic: PeerTraffic, observations: list[Observation]) -> Assessment:
    """Explain a cluster's observations, and decide its condition."""
    detected, observations = observations, list(end_at_removals(traffic, observations))
    gone = {each.member for each in detected if each.sign in LEAVING and each.period.end_s >= traffic.period.end_s}
    explanations = [
        replace(each, has_left=each.member in gone and each.observation.sign is not Sign.REMOVED_ERROR)
        for each in explain_observations(traffic, observations)
    ]
    former = {each.former_name for each in observations}
    absent = {each.member for each in observations if each.sign is Sign.ABSENT}
    members = sort_numerically(set(map(traffic.shorten, {*traffic.members, *absent} - former)))

    size = len({*members, *traffic.absent})
    leader = _find_last_leader(traffic, observations, gone)
    losses = _list_lost_quorums(traffic, observations, size) if traffic.shows_all_members else ()
    minorities = _list_minorities(traffic, observations, size) if traffic.shows_all_members else ()
    lost_quorum = max(losses, key=lambda each: each.period.length_s, default=None)
    incidents = traffic.run.incidents
    if incidents is None:
        incidents = find_incidents(traffic, explanations, has_lost_quorum=lost_quorum is not None)
    split = (each for each in incidents if each.measure_ms(PhaseKind.NO_QUORUM) >= 1000 * traffic.stall_s)
    if lost_quorum is None and explanations and _shows_quorum(traffic) and (incident := next(split, None)):
        lost_quorum = LostQuorum(Interval(incident.start_s, incident.end_s), size, None)
    return Assessment(
        traffic=traffic,
        members=members,
        observations=detected,
        leader=leader,
        explanations=explanations,
        notes=list(_select_notes(traffic, observations, explanations)),
        lost_quorum=lost_quorum,
        minority=max(minorities, key=lambda each: each.length_s, default=None),
        incidents=list(incidents),
        repeats=find_repeats(traffic, explanations, incidents),
        doubt=_find_doubt(traffic, members, leader),
    )


def _find_last_leader(traffic: PeerTraffic, observations: list[Observation], gone: set[str]) -> str | None:
    """Return the last leader, unless it has fallen silent, has left, or has missed its heartbeats since."""
    leader, end_s = traffic.last_leader, traffic.period.end_s
    silent = {each.member for each in observations if each.sign in SILENCES and each.period.end_s >= end_s}
    if leader is None or leader in gone | silent:
        return None
    is_overdue = end_s - traffic.requests[leader].period.end_s > traffic.stall_s
    return None if is_overdue and traffic.heartbeat_s and Sight.TCPDUMP in traffic.sight else leader


def _select_notes(
    traffic: PeerTraffic, observations: list[Observation], explanations: list[Explanation]
) -> Iterator[Observation]:
    """Yield the observations without a cause. Of the waits, only those remain that are part of no problem."""
    for note in (each for each in observations if each.sign not in CAUSES and each.sign not in LEAVING):
        if note.waits is None:
            yield note
            continue
        is_reported = np.zeros(len(note.waits), bool)
        for number, member in enumerate(traffic.members):
            periods = to_delays(each.period.widen(KEEPALIVE_S) for each in explanations if member in each.members)
            is_involved = (member == note.member) | ((note.waits.peer == number) & ~note.waits.is_own)
            is_reported |= is_involved & periods.covers(note.waits)
        if stray := note.waits[~is_reported].drop_repeats():
            yield replace(note, evidence=stray.cite(), delay_s=float(stray.delay_s.max()), waits=stray)


def _shows_quorum(traffic: PeerTraffic) -> bool:
    """Whether the recording has every link, and either its Raft messages or the log of a run."""
    is_decoded = bool(traffic.replications or traffic.select_campaigns())
    return traffic.shows_all_links and (is_decoded or bool(traffic.run.log.events))


def _select_interruptions(observations: list[Observation], gap: Interval) -> list[Observation]:
    """Return the observations during a gap that keep members from talking, whichever of their causes is true."""
    least_s = min(gap.length_s / 2, KEEPALIVE_S)
    during = (each for each in observations if each.sign in CAUSES and each.period.overlap_s(gap) >= least_s)
    return [
        each for each in during if all(cause.traits.silences for cause in CAUSES[each.sign]) and not 0 < each.loss < 1
    ]


def _list_lost_quorums(traffic: PeerTraffic, observations: list[Observation], size: int) -> Iterator[LostQuorum]:
    """Yield the periods in which exits or decoded messages show that no majority had a leader."""
    halts = (*EXITS, *SILENCES) if _shows_quorum(traffic) else EXITS
    for leaderless in (each for each in observations if each.sign in (Sign.NO_LEADER, Sign.NO_LEADER_HERE)):
        gap = leaderless.period
        during = _select_interruptions(observations, gap)
        halted = {traffic.shorten(each.member) for each in during if each.sign in halts or each.is_logged}
        without_leader = set(halted)
        # An election timeout may be long, so only elections that keep failing show more than a failover.
        is_lasting = (gap.length_s >= RETRY_S or gap == traffic.period) and find_lasting_campaigns(traffic, gap)
        if is_lasting and (traffic.capture_point or _shows_quorum(traffic)):
            without_leader.update(map(traffic.shorten, leaderless.ends))
        if size - len(without_leader) <= size // 2:
            yield LostQuorum(gap, size, max(size - len(halted), 0))

    # The capture may end with the exits. A later commit shows that some of these members had no vote.
    last = [each for each in observations if each.sign in EXITS and each.period.end_s >= traffic.period.end_s]
    if last and (left := size - len({each.member for each in last})) <= size // 2:
        period = max(each.period for each in last)
        if not traffic.commits.during(Interval(period.start_s + traffic.stall_s, period.end_s)):
            yield LostQuorum(period, size, left)


def _list_minorities(traffic: PeerTraffic, observations: list[Observation], size: int) -> Iterator[Interval]:
    """Yield the periods without a leader in which the capturing member ran, and had lost half of the members."""
    here = traffic.capture_point
    for gap in traffic.list_vacancies(traffic.silence_s) if here else ():
        cuts = _select_interruptions(observations, gap)
        lost = {traffic.shorten(end) for each in cuts for end in each.ends if end != here}
        if size - len(lost) <= size // 2 and not any(each.member == here and each.sign in SILENCES for each in cuts):
            yield gap


def _find_doubt(traffic: PeerTraffic, members: list[str], leader: str | None) -> str:
    is_capture = Sight.TCPDUMP in traffic.sight
    if Sight.BOTH_DIRECTIONS not in traffic.sight:
        return "the capture has only one direction"
    if Sight.PAIRED not in traffic.sight:
        return (
            "members dial from other addresses than those on which they listen, so their traffic cannot be paired. "
            "Give each member both addresses, as in --node NAME=ADDRESS,ADDRESS"
        )
    if not any(each.replies.during(traffic.ending) for each in traffic.rhythms) or not leader:
        return "no heartbeat or append is recognized at the end, so there is no evidence of a leader"
    if is_capture and traffic.period.length_s < 2 * STALL_S:
        return f"the capture lasts only {traffic.period.length_s:.1f} s"
    if is_capture and traffic.is_etcd and len(traffic.members) == 2 and len(traffic.named) < 2:
        return (
            f"only {enumerated(members)} are seen. A host that has been off for a while gets no packets: name all "
            "members with --node, and capture ICMP too"
        )
    if not traffic.links:
        return "the packets are missing, so failing connections cannot be seen"
    return _find_lack_of_progress(traffic) if traffic.run.incidents is None else ""  # else the clients show progress


def _find_lack_of_progress(traffic: PeerTraffic) -> str:
    for replication in traffic.replications:
        if pending := select_uncommitted(traffic, replication, replication.appends):
            return (
                f"{traffic.shorten(replication.leader)} left an entry uncommitted for {pending.delay_s.max():.1f} s. "
                "It may have stalled, or lack a majority: capture there"
            )

    # etcd's heartbeats wait for its disk. Those of other systems go on while the leader can write nothing.
    if traffic.is_etcd:
        return ""
    led = Interval(min(each.requests.period.start_s for each in traffic.rhythms), traffic.period.end_s)
    pause = max(traffic.commits.find_gaps(led, 0), key=lambda gap: gap.length_s)
    is_over = pause.end_s < led.end_s  # of the last one, only the beginning is seen
    if pause.length_s >= min(traffic.silence_s if is_over else STALL_S, led.length_s * 0.9):
        return (
            f"no entry was committed for {pause.length_s:.1f} s. The cluster may have been idle, or its leader may "
            "have stalled: write to it throughout the capture"
        )
    return ""
