"""raftmon's own write, by which it learns whether nodes are up to date. No history contains its key."""

from __future__ import annotations

import contextlib
import secrets

from raftmon.adapters.base import Client, open_client
from raftmon.adapters.capabilities import Inspect, LocalRead
from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.run.cluster.cluster import Cluster

PROBE_KEY = "raftmon-settle"
_BEFORE_PROBE_KEY = "raftmon-settld"
_PAGE_KEYS = 4
_MIN_VALUE = 10**8


class Probe:
    """A new value of one key. Its write may be repeated. Each method raises what the adapter raises."""

    def __init__(self, cluster: Cluster, timeout_s: float) -> None:
        self._cluster = cluster
        self._timeout_s = cluster.topology.allow_for_latency(timeout_s)
        self._value = _MIN_VALUE + secrets.randbelow(_MIN_VALUE)  # a backup may hold the value of an earlier run

    def write(self, node: str) -> bool:
        """Write the value through a node. Return False if the system's clients have no registers."""
        with self._connect(node) as client:
            if not (hasattr(client, "write") and hasattr(client, "read")):
                return False
            client.write(PROBE_KEY, self._value)
        return True

    def is_returned_by(self, node: str) -> bool:
        """Whether a read through a node returns the value. The client may have got it from another node."""
        with self._connect(node) as client:
            return self._is_in(client.read(PROBE_KEY))

    def is_stored_by(self, node: str) -> bool:
        """Whether a node's own store has the value. False if the adapter cannot read a node's own store."""
        adapter, topology = self._cluster.adapter, self._cluster.topology
        host = topology.host(node)
        if isinstance(adapter, LocalRead):
            return self._is_in(adapter.read_local(host, topology, PROBE_KEY, self._timeout_s))
        if isinstance(adapter, Inspect):
            return self._is_in(adapter.contents(host, _PAGE_KEYS, self._timeout_s, _BEFORE_PROBE_KEY).get(PROBE_KEY))
        if not has_local_reads(adapter):
            return False
        with self._connect(node) as client:
            return self._is_in(client.read(PROBE_KEY)) and getattr(client, "served_by", node) == node

    def _is_in(self, content: object) -> bool:
        """A store may return the value as a number, as text, or beside its revision."""
        return str(self._value) in str(content)

    def _connect(self, node: str) -> contextlib.closing[Client]:
        topology = self._cluster.topology
        return contextlib.closing(open_client(self._cluster.adapter, topology.host(node), self._timeout_s, topology))
