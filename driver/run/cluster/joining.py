"""Finds the nodes of a new cluster that have not joined it.

A node that serves clients proves nothing: it may be a cluster of its own, or its client may go to another node.
"""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from raftmon.adapters.base import Adapter, open_client
from raftmon.adapters.capabilities import LocalRead, OneNode
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.checkers.peers import connected_groups
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.raft.database.contents import SENT_BY_LEADER
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Host, Topology
from raftmon.setup.util.waiting import attempt, until

_MARKER_KEY = "raftmon-joined"
_OPERATION_S = 2.0
_RECORDING_S = 0.5
"""How long a message may take to be recorded, or a write to be applied."""
_TRAFFIC_ROUNDS = 3
_LEADER_LINKS = f"""
    SELECT DISTINCT source || '->' || target FROM messages
    WHERE {SENT_BY_LEADER} AND source IS NOT NULL AND target IS NOT NULL
"""


class JoinWatch:
    """Looks for evidence that nodes belong to the cluster of the first node. ``record`` is ``messages.sqlite``.

    A node has joined if a leader's messages connect it to the first node, or if its own store has a write through the
    first node. If neither can be seen, it must exchange packets with the cluster after each of several writes.
    """

    def __init__(self, adapter: Adapter, topology: Topology, monitor: MonitorClient | None, record: Path) -> None:
        self._adapter = adapter
        self._topology = topology
        self._monitor = monitor
        self._record = record
        self._timeout_s = topology.allow_for_latency(_OPERATION_S)

    def find_outsiders(self, nodes: Sequence[Host]) -> list[Host]:
        """Return those of the nodes for which there is no such evidence yet."""
        if until(lambda: not self._find_unconnected(nodes, self._list_leader_links()), _RECORDING_S):
            return []

        leader_links = self._list_leader_links()
        outsiders = self._find_unconnected(nodes, leader_links)
        self._write_marker()
        has_marker = {node: self._read_marker(node) for node in outsiders}

        if leader_links:
            return [node for node in outsiders if not has_marker[node]]
        silent = self._find_silent([node for node in outsiders if has_marker[node] is None])
        return [node for node in outsiders if has_marker[node] is False or node in silent]

    def _list_leader_links(self) -> list[str]:
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(self._record) as database:
            return [link for (link,) in database.execute(_LEADER_LINKS)]
        return []  # nothing is recorded yet

    def _find_unconnected(self, nodes: Sequence[Host], links: Sequence[str]) -> list[Host]:
        names = self._topology.node_names()
        members = next(group for group in connected_groups(names, links) if names[0] in group)
        return [node for node in nodes if node.name not in members]

    def _write_marker(self) -> None:
        def write(*, may_search: bool) -> None:
            first = self._topology.nodes[0]
            client = open_client(self._adapter, first, self._timeout_s, self._topology)
            with contextlib.closing(client):
                # A search for the leader may end at any node that is a cluster of its own.
                if isinstance(client, OneNode) and not may_search:
                    client.stay_at_node()
                client.write(_MARKER_KEY, 1)

        _, error = attempt(partial(write, may_search=False))
        if error:
            attempt(partial(write, may_search=True))

    def _read_marker(self, node: Host) -> bool | None:
        """Whether a node's own store has the marker. None if it cannot be read."""
        if not isinstance(self._adapter, LocalRead):
            return None
        value, error = attempt(partial(self._adapter.read_local, node, self._topology, _MARKER_KEY, self._timeout_s))
        return None if error else value is not None

    def _find_silent(self, nodes: Sequence[Host]) -> list[Host]:
        """Return the nodes that exchange no packet with the cluster within an election timeout after some write."""
        if self._monitor is None or not nodes:
            return []

        for _ in range(_TRAFFIC_ROUNDS):
            if silent := self._watch_write(self._monitor, nodes):
                return silent
        return []

    def _watch_write(self, monitor: MonitorClient, nodes: Sequence[Host]) -> list[Host]:
        packets_before = read_counters(monitor).links
        self._write_marker()
        time.sleep(_RECORDING_S)  # the packets of one request to join must not span all rounds

        def list_silent() -> list[Host]:
            packets = read_counters(monitor).links
            active = [link for link, count in packets.items() if count > packets_before.get(link, 0)]
            return self._find_unconnected(nodes, active)

        until(lambda: not list_silent(), traits_of(self._adapter).election_timeout_s[1])
        return list_silent()
