"""Measures the time without a running quorum. A history does not show it if the clients were idle meanwhile."""

from __future__ import annotations

from collections.abc import Collection
from itertools import pairwise

from raftmon.setup.util.events import NodeStarted
from raftmon.setup.util.run_log import RunLog


def measure_quorum_loss_ms(
    log: RunLog, nodes: Collection[str], began_ns: int, ended_ns: int, *, needs_majority: bool = True
) -> float:
    """Return for how long too many of the ``nodes`` were down or paused between two times.

    One running node is enough without ``needs_majority``, and after a change of members, whose majority is unknown.
    """
    all_nodes = {*nodes, *(start.node for start in log.select(NodeStarted))}
    halts = [halt for halt in (*log.downtimes, *log.pauses) if halt.node in all_nodes]
    changed_ns = min((fault.start_ns for fault in log.faults if fault.started.changes_members), default=ended_ns)
    edges_ns = {began_ns, ended_ns, changed_ns}
    for halt in halts:
        edges_ns |= {halt.start_ns, halt.stop_ns or ended_ns}

    lost_ns = 0
    for start_ns, stop_ns in pairwise(sorted(edge for edge in edges_ns if began_ns <= edge <= ended_ns)):
        halted = {halt.node for halt in halts if halt.contains(start_ns)}
        if needs_majority and start_ns < changed_ns:
            has_quorum = len(set(nodes) - halted) > len(nodes) // 2
        else:
            has_quorum = halted != all_nodes
        if halted and not has_quorum:
            lost_ns += stop_ns - start_ns
    return lost_ns / 1e6
