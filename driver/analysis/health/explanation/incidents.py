"""Makes the incidents of a recording without clients. One lasts until a leader replicates to its members again."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace

from raftmon.driver.analysis.account.reading import read_packets, recall_raft
from raftmon.driver.analysis.account.record import Account, Tenure
from raftmon.driver.analysis.health.causes import Cause, label_causes
from raftmon.driver.analysis.health.columns.series import Interval, merge_series
from raftmon.driver.analysis.health.explanation.explanation import Explanation
from raftmon.driver.analysis.health.visibility.timing import RETRY_S
from raftmon.driver.analysis.health.visibility.traffic import PeerTraffic
from raftmon.driver.analysis.incidents.phases import Investigation
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.histories.outage import Outage
from raftmon.driver.storage.fault_record import CutPeriod, FaultRecord
from raftmon.driver.storage.incidents import Incident, order_incidents
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.numeric_order import sort_numerically


def find_incidents(traffic: PeerTraffic, explanations: list[Explanation], *, has_lost_quorum: bool) -> list[Incident]:
    """Return the times in which the cluster had no leader, or a member with a problem followed none."""
    is_single_link = not (traffic.shows_all_links or traffic.capture_point or traffic.is_etcd)  # of a follower, perhaps
    if not explanations or is_single_link:
        return []
    raft = recall_raft(traffic.recording).select_group(traffic.groups[0])
    if traffic.foreign or not raft.tenures:
        raft = replace(raft, tenures=list(_infer_tenures(traffic)), elections=())
    if traffic.capture_point:  # a leader announces no commit to a member that lacks the entry
        raft = replace(raft, first_commits_ns={})
    roots = (each for each in explanations if each.cause.traits.is_root and not each.injections)
    faults = [*traffic.run.injections, *(_to_fault(traffic, each) for each in roots)]
    account = Account(
        zero_ns=traffic.zero_ns,
        raft=raft,
        log=traffic.run.log,
        faults=faults,
        members=traffic.members,
        capture=traffic.recording.capture,
    )
    investigation = Investigation(account, read_packets(account, traffic.database), traffic.database)
    outages = _list_outages(traffic, explanations, raft.tenures, sees_all=has_lost_quorum or not traffic.capture_point)
    group = traffic.groups[0] if len(traffic.groups) > 1 else ""
    incidents = (replace(investigation.explain(each), group=group) for each in outages)
    return order_incidents(replace(each, node=each.node and traffic.shorten(each.node)) for each in incidents)


def _list_outages(
    traffic: PeerTraffic, explanations: list[Explanation], tenures: Sequence[Tenure], *, sees_all: bool
) -> Iterator[Outage]:
    def make_outage(member: str | None, gap: Interval) -> Outage:
        is_open = gap.end_s >= traffic.period.end_s
        return Outage(member, round(gap.start_s, 3), round(gap.end_s, 3), is_open, of_clients=False)

    least_s = traffic.stall_s if traffic.is_etcd else traffic.silence_s  # other systems' heartbeats may be rare
    gaps = [
        gap for gap in traffic.list_vacancies(least_s) if any(each.period.overlap_s(gap) > 0 for each in explanations)
    ]
    if traffic.replications:
        gaps += [traffic.to_period(old.stop_ns, new.start_ns) for old, new in itertools.pairwise(tenures)]
    here = None if sees_all else traffic.capture_point
    gaps += _list_silences(traffic, explanations, here, least_s) if here else []
    vacancies: list[Interval] = []
    for gap in sorted(each.clip(traffic.period) for each in gaps):
        if gap.length_s >= traffic.stall_s and not traffic.is_in_gap(gap):
            vacancies.append(vacancies.pop().join(gap) if vacancies and gap.start_s <= vacancies[-1].end_s else gap)
    yield from (make_outage(here, gap) for gap in vacancies)

    for member in traffic.members:
        for gap in _list_silences(traffic, explanations, member, least_s):
            if gap.length_s - sum(max(gap.overlap_s(each), 0) for each in vacancies) >= traffic.stall_s:
                yield make_outage(member, gap)


def _list_silences(
    traffic: PeerTraffic, explanations: list[Explanation], member: str, least_s: float
) -> Iterator[Interval]:
    """Yield the visible times around a member's problems in which it neither answered a leader nor was one."""
    own = [each for each in explanations if member in each.members and each.cause.traits.is_root]
    replies = merge_series(each.replies for each in traffic.rhythms if member in (each.leader, each.follower))
    for gap in replies.find_gaps(traffic.period, least_s) if traffic.rhythms else ():
        meanwhile = [each for each in own if each.period.overlap_s(gap) > 0]
        if meanwhile and meanwhile[0].has_left and gap.end_s >= traffic.period.end_s:
            continue  # it is not meant to answer again
        if meanwhile and not traffic.is_in_gap(gap) and _is_in_sight(traffic, member, gap, meanwhile):
            yield gap


def _is_in_sight(traffic: PeerTraffic, member: str, gap: Interval, explanations: list[Explanation]) -> bool:
    """Whether a member cannot have followed a leader on a link that the capture lacks."""
    here = traffic.capture_point
    if here is None or here == member or not traffic.requests[here].find_gaps(gap, traffic.silence_s):
        return True
    halts = (each for each in explanations if each.causes in ((Cause.DEAD,), (Cause.PAUSED,)))
    is_leader_seen = all(traffic.shows_link(member, each) for each in traffic.find_leaders(gap))
    return is_leader_seen and any(gap.length_s - each.period.overlap_s(gap) < traffic.silence_s for each in halts)


def _infer_tenures(traffic: PeerTraffic) -> Iterator[Tenure]:
    """Yield the tenures that the rhythm of the packets shows."""
    runs = [(run.period, each.leader) for each in traffic.rhythms for run in each.replies.split(traffic.stall_s)]
    groups = [list(same) for _, same in itertools.groupby(sorted(runs), key=lambda run: run[1])]
    for group in groups:
        first, leader = group[0]
        start_ns, stop_ns = traffic.to_ns(Interval(first.start_s, max(period.end_s for period, _ in group)))
        yield Tenure(leader, 0, start_ns, NEVER if group is groups[-1] else stop_ns, traffic.members)


def _to_fault(traffic: PeerTraffic, explanation: Explanation) -> FaultRecord:
    """Return a problem as something that acted. Its signs recur only now and then, so it may span a longer time."""
    start_s, end_s = explanation.period
    for silence in _list_silences(traffic, [explanation], explanation.member, traffic.stall_s):
        if 0 < start_s - silence.start_s <= RETRY_S:
            start_s = silence.start_s
    start_ns, stop_ns = traffic.to_ns(Interval(start_s, end_s))
    has_recovered = traffic.find_next_reply_s(explanation.member, end_s) <= traffic.period.end_s
    if traffic.period.end_s - end_s <= RETRY_S and not has_recovered:
        stop_ns = NEVER
    names = ", ".join(sort_numerically(explanation.list_places(traffic)))
    name = f"{names} ({label_causes(explanation.causes)})"
    ends = [{member} for member in explanation.members]
    if explanation.peers and explanation.cause is not Cause.DEAD and not traffic.capture_point:
        ends = [{member, peer} for member in explanation.members for peer in explanation.peers]
    cuts = tuple(CutPeriod(start_ns, stop_ns, frozenset(each)) for each in ends if explanation.silences)
    mechanisms = frozenset([Mechanism.KILL] if explanation.cause is Cause.DEAD else [])
    return FaultRecord(
        name, start_ns, stop_ns, name, nodes=tuple(explanation.members), mechanisms=mechanisms, cuts=cuts
    )
