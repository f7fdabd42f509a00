"""Waits until nodes with local reads have applied every acknowledged write."""

from __future__ import annotations

import itertools
from functools import partial

from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.probe import Probe
from raftmon.setup.util.waiting import attempt, until

_OPERATION_S = 2.0
_POLL_S = 0.2


def await_settled(cluster: Cluster, patience_s: float, *, may_be_stale: bool = False) -> list[str]:
    """Write a probe, and return the voters that do not return it within ``patience_s``.

    A node that returns the probe has applied all earlier entries. Nothing is done unless reads are local, or
    ``may_be_stale`` for another reason.
    """
    if not (may_be_stale or has_local_reads(cluster.adapter)):
        return []

    probe = Probe(cluster, _OPERATION_S)
    voters = [node.name for node in cluster.list_voters()]
    lagging = list(voters)
    writers = itertools.cycle(voters)

    def have_settled() -> bool:
        # The write is repeated until a node has it, because a faulty system may lose it.
        if len(lagging) == len(voters):
            attempt(partial(probe.write, next(writers)))
        for node in list(lagging):
            has_settled, _error = attempt(partial(probe.is_returned_by, node))
            if has_settled:
                lagging.remove(node)
        return set(lagging).isdisjoint(cluster.alive())

    until(have_settled, patience_s, _POLL_S)
    return lagging
