"""Finds nodes that led at the same time, by their messages and by their own reports."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from raftmon.driver.analysis.account.bursts import GroupTraffic
from raftmon.driver.analysis.account.record import Role, RoleChange
from raftmon.driver.analysis.anomalies.evidence import LeaderOverlap
from raftmon.driver.histories.operation import NEVER
from raftmon.monitor.raft.message import LEADER_KINDS
from raftmon.setup.util.run_log import RunLog

_SILENCE_NS = 1_000_000_000
"""A leader that sends nothing for this long does not act as one."""
_MIN_NS = 500_000_000
"""The shortest overlap to report. A new leader begins before the old one has learned about it."""
QUERY_NS = 900_000_000
"""From one query of the nodes' status to the next: a pause of 0.5 s, and up to 0.4 s for their responses."""
_MAX_OVERLAPS = 20


class _Reign(NamedTuple):
    node: str
    term: int
    start_ns: int
    stop_ns: int


def find_leader_overlaps(
    groups: Sequence[GroupTraffic], roles: Sequence[RoleChange], log: RunLog
) -> list[LeaderOverlap]:
    """Return up to 20 pairs of nodes that led at the same time for 0.5 s or more."""
    overlaps: list[LeaderOverlap] = []
    for traffic in groups:
        leaders = (each for each in roles if each.group == traffic.name and each.role is Role.LEADER and each.term)
        reigns = [reign for leader in leaders for reign in _list_reigns(traffic, leader)]
        overlaps += _find_overlaps(reigns, traffic.name, witness="wire")
    known_pairs = {frozenset(overlap.nodes) for overlap in overlaps}
    overlaps += [overlap for overlap in _overlaps_in_reports(log) if frozenset(overlap.nodes) not in known_pairs]
    return sorted(overlaps, key=lambda overlap: overlap.start_ns)[:_MAX_OVERLAPS]


def _list_reigns(traffic: GroupTraffic, leader: RoleChange) -> list[_Reign]:
    """Return the parts of a leadership in which its messages left without a long silence."""
    reigns: list[_Reign] = []
    for burst in traffic.by_term[leader.term]:
        is_own = burst.source == leader.node and burst.kind in LEADER_KINDS
        if not is_own or burst.has_waited or not leader.latest_ns <= burst.seen_ns <= leader.last_sign_ns:
            continue
        if reigns and burst.seen_ns - reigns[-1].stop_ns < _SILENCE_NS:
            reigns[-1] = reigns[-1]._replace(stop_ns=max(reigns[-1].stop_ns, burst.last_seen_ns))
        else:
            reigns.append(_Reign(leader.node, leader.term, burst.seen_ns, burst.last_seen_ns))
    return reigns


def _overlaps_in_reports(log: RunLog) -> Iterator[LeaderOverlap]:
    """Yield the overlaps according to the nodes' own reports, which are queried until the workload ends."""
    reigns = []
    for leadership in log.leaderships:
        stop_ns = min(leadership.stop_ns or NEVER, log.workload_end_ns or NEVER)
        claimed_ns = stop_ns - QUERY_NS  # only the query before the end shows that it still led
        if stop_ns < NEVER and leadership.start_ns < claimed_ns:
            reigns.append(_Reign(leadership.node, leadership.term, leadership.start_ns, claimed_ns))
    yield from _find_overlaps(reigns, group="", witness="status")


def _find_overlaps(reigns: Iterable[_Reign], group: str, witness: str) -> Iterator[LeaderOverlap]:
    """Yield the pairs of nodes whose times as the leader overlap long enough. ``witness`` is the times' source."""
    by_start = sorted(reigns, key=lambda reign: reign.start_ns)
    for position, reign in enumerate(by_start, 1):
        for other in by_start[position:]:
            if other.start_ns >= reign.stop_ns:
                break
            stop_ns = min(reign.stop_ns, other.stop_ns)
            if reign.node != other.node and stop_ns - other.start_ns >= _MIN_NS:
                terms = reign.term, other.term
                yield LeaderOverlap((reign.node, other.node), terms, group, other.start_ns, stop_ns, witness)
