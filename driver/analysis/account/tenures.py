"""Works out until when each leader had a majority. Between two tenures, the cluster has no working leader."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from raftmon.driver.analysis.account.bursts import GroupTraffic, walk_forward
from raftmon.driver.analysis.account.overlaps import QUERY_NS
from raftmon.driver.analysis.account.record import RaftAccount, Tenure
from raftmon.driver.analysis.account.step_downs import find_last_majority_ns
from raftmon.driver.histories.operation import NEVER
from raftmon.setup.util.run_log import RunLog


def list_tenures(traffic: GroupTraffic, raft: RaftAccount) -> Iterator[Tenure]:
    """Yield the tenures that the messages show. The last one lasts unless its leader ended or had a rival."""
    leaders = raft.leaders
    for leader, successor in itertools.zip_longest(leaders, leaders[1:]):
        end = raft.find_end(leader)
        until_ns = min((each.latest_ns for each in (end, successor) if each), default=NEVER)
        stop_ns = find_last_majority_ns(traffic, leader, until_ns, until_ns)
        later = walk_forward(traffic.bursts, stop_ns)
        if until_ns == NEVER and not any(each.kind in ("MsgVote", "MsgPreVote") for each in later):
            stop_ns = NEVER
        voters = traffic.list_voters(leader.last_sign_ns)
        earliest_ns = 0 if leader.is_dated else leader.earliest_ns
        yield Tenure(leader.node, leader.term, leader.latest_ns, stop_ns, voters, end, leader.packet or 0, earliest_ns)


def list_vacancies(traffic: GroupTraffic, tenures: Sequence[Tenure]) -> Iterator[tuple[int, int]]:
    """Yield the times around the tenures in which a node asked for votes. They end with the group's last message."""
    starts_ns = [traffic.bursts[0].seen_ns, *(tenure.stop_ns for tenure in tenures)]
    stops_ns = [*(tenure.start_ns for tenure in tenures), traffic.bursts[-1].last_seen_ns]
    for start_ns, stop_ns in zip(starts_ns, stops_ns, strict=True):
        meanwhile = walk_forward(traffic.bursts, start_ns, stop_ns + 1)
        if any(burst.kind in ("MsgVote", "MsgPreVote") for burst in meanwhile):
            yield start_ns, stop_ns


def list_reported_tenures(
    log: RunLog, members: Collection[str], outages: Sequence[tuple[int, int]]
) -> Iterator[Tenure]:
    """Yield tenures from the nodes' reports, for a run without messages.

    A report comes late. So if one of the cluster's ``outages`` ended since the query before, it lies between the two
    tenures. Otherwise, a tenure's start is known only within bounds.
    """

    def find_outage(reported_ns: int) -> tuple[int, int] | None:
        return next((each for each in outages if each[0] < reported_ns < each[1] + QUERY_NS), None)

    # A leader that missed a query, and then reports the same term, has led all along.
    terms = [list(same) for _, same in itertools.groupby(log.leaderships, key=lambda each: (each.node, each.term))]
    reports = [replace(same[0], stop_ns=same[-1].stop_ns) for same in terms]
    for report, successor in itertools.zip_longest(reports, reports[1:]):
        start_ns, earliest_ns = report.start_ns, report.start_ns - QUERY_NS
        if (before := find_outage(report.start_ns)) and before[1] < start_ns:
            start_ns, earliest_ns = before[1], 0
        stop_ns = NEVER
        if successor is not None:
            stop_ns = min(report.stop_ns or NEVER, successor.start_ns, *(find_outage(successor.start_ns) or ()))
        yield Tenure(report.node, report.term, start_ns, max(start_ns, stop_ns), members, earliest_ns=earliest_ns)
