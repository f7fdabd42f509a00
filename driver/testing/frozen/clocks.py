"""The two ways in which the time of a frozen cluster stands still."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator
from typing import Protocol

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import Freezer, is_go
from raftmon.setup.process.freezer.stopped_clocks import StoppedClocks
from raftmon.setup.util.waiting import until

_START_S = 30.0
_POLL_S = 0.001


class NodeClocks(Protocol):
    """The clocks of all running nodes, which stand from the beginning. Creating them raises InputError."""

    def adopt(self, node: str) -> None:
        """Stop the clock of a node that has just been started."""

    def running(self) -> contextlib.AbstractContextManager[None]:
        """Return a block in which the nodes can work."""

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        """Move the clocks of some nodes ahead."""

    def release(self) -> None:
        """Let time run again."""


def _list_pids(cluster: Cluster, nodes: Collection[str]) -> list[int]:
    return [pid for node in nodes for pid in cluster.processes(node)]


class ExactClocks:
    """The nodes run, and their clocks stand. However long a step takes, no time passes in it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clocks = StoppedClocks()
        self._pids: dict[str, list[int]] = {}
        for node in cluster.alive():
            self.adopt(node)

    def adopt(self, node: str) -> None:
        def find_servers() -> bool:  # a launcher may not have executed the server yet
            pids = self._cluster.processes(node)
            self._pids[node] = list(filter(is_go, pids))
            return bool(self._pids[node]) or not pids

        if not until(find_servers, _START_S, _POLL_S):
            raise InputError(f"the server of {node} is not a Go program, so its clock cannot stand while it runs")
        self._clocks.stop([pid for node in self._cluster.alive() for pid in self._pids.get(node, ())])

    def running(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        self._clocks.advance([pid for node in nodes for pid in self._pids[node]], duration_ns)

    def release(self) -> None:
        self._clocks.release()


class PausedClocks:
    """The nodes are stopped between the steps, as in ``raftmon step``. A step takes some milliseconds of their time."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._listeners = {node: cluster.node_processes[node].count_listeners() for node in cluster.alive()}
        self._freezer = Freezer(lambda: _list_pids(cluster, cluster.alive()))
        self._freezer.freeze()

    def adopt(self, node: str) -> None:
        """Wait until the node listens. The end of the current step stops it."""
        process = self._cluster.node_processes[node]
        until(lambda: not process.alive or process.count_listeners() >= self._listeners.get(node, 1), _START_S)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        self._freezer.thaw()
        try:
            yield
        finally:
            self._freezer.freeze()

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        self._freezer.advance(_list_pids(self._cluster, nodes), duration_ns)

    def release(self) -> None:
        self._freezer.thaw()
