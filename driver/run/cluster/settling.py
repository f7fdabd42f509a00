"""Waits until nodes with local reads have applied every acknowledged write."""

from __future__ import annotations

import contextlib
import itertools
from functools import partial

from raftmon.adapters.base import Client, open_client
from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.setup.util.waiting import attempt, until

_MARKER_KEY = "raftmon-settle"
_OPERATION_S = 2.0
_POLL_S = 0.2
_MARKERS = itertools.count(1)


def await_settled(cluster: Cluster, patience_s: float, *, may_be_stale: bool = False) -> list[str]:
    """Write a marker, and return the voters that do not return it within ``patience_s``.

    A node that returns the marker has applied all earlier entries. Nothing is done unless reads are local, or
    ``may_be_stale`` for another reason.
    """
    if not (may_be_stale or has_local_reads(cluster.adapter)):
        return []

    topology = cluster.topology
    timeout_s = topology.allow_for_latency(_OPERATION_S)
    marker = next(_MARKERS)
    voters = [node.name for node in cluster.list_voters()]
    lagging = list(voters)
    writers = itertools.cycle(voters)

    def connect(node: str) -> contextlib.closing[Client]:
        host = topology.host(node)
        return contextlib.closing(open_client(cluster.adapter, host, timeout_s, topology))

    def write_marker() -> None:
        with connect(next(writers)) as client:
            client.write(_MARKER_KEY, marker)

    def has_marker(node: str) -> bool:
        with connect(node) as client:
            return bool(client.read(_MARKER_KEY) == marker)

    def have_settled() -> bool:
        # The write is repeated until a node has it, because a faulty system may lose it.
        if len(lagging) == len(voters):
            attempt(write_marker)
        for node in list(lagging):
            has_settled, _error = attempt(partial(has_marker, node))
            if has_settled:
                lagging.remove(node)
        return set(lagging).isdisjoint(cluster.alive())

    until(have_settled, patience_s, _POLL_S)
    return lagging
