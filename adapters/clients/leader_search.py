"""Finds a node that acknowledges writes, for systems whose followers do not refuse clearly."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from typing import Any

from raftmon.adapters.base import Definite
from raftmon.setup.topology import Host

PROBE_KEY = "raftmon-connect"
"""Each client reads this key first. No history contains it, so a write to it may be repeated."""
PROBE_VALUE = 0


def find_writable_node(nodes: Sequence[Host], connect: Callable[[Host], Any]) -> Host:
    """Write through all nodes at once, and return the first that acknowledges. Raises Definite if none does."""

    def probe(node: Host) -> Host:
        with contextlib.closing(connect(node)) as client:
            client.write(PROBE_KEY, PROBE_VALUE)
        return node

    pool = ThreadPoolExecutor(len(nodes))
    probes = [pool.submit(probe, node) for node in nodes]
    pool.shutdown(wait=False)

    for finished in as_completed(probes):
        if finished.exception() is None:
            return finished.result()
    raise Definite(f"no node acknowledges writes, nothing was sent: {probes[0].exception()}")
