"""The two ways in which the time of a frozen cluster stands still."""

from __future__ import annotations

import contextlib
import functools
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
    """The clocks of all running nodes, which are stopped at once. Creating them raises InputError."""

    def adopt(self, node: str) -> None:
        """Stop the clock of a node that has just been started."""

    def running(self, nodes: Collection[str]) -> contextlib.AbstractContextManager[None]:
        """Return a block in which these nodes can work."""

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        """Move the clocks of some nodes ahead."""

    def list_unpaused(self) -> list[int]:
        """Return the Go programs that run while their clocks stand."""

    def release(self) -> None:
        """Let time run again."""


class ExactClocks:
    """The nodes run, and their clocks stand still. However long a step takes, no time passes in it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clocks = StoppedClocks()
        self._pids: dict[str, list[int]] = {}
        try:
            for node in cluster.alive():
                self.adopt(node)
        except BaseException:
            self.release()
            raise

    def adopt(self, node: str) -> None:
        def find_servers() -> bool:  # a launcher may not have executed the server yet
            pids = self._cluster.processes(node)
            self._pids[node] = list(filter(is_go, pids))
            return bool(self._pids[node]) or not pids

        if not until(find_servers, _START_S, _POLL_S):
            raise InputError(f"the server of {node} is not a Go program, so its clock cannot be stopped while it runs")
        self._clocks.stop(self.list_unpaused())

    def running(self, nodes: Collection[str]) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        self._clocks.advance([pid for node in nodes for pid in self._pids[node]], duration_ns)

    def list_unpaused(self) -> list[int]:
        return [pid for node in self._cluster.alive() for pid in self._pids.get(node, ())]

    def release(self) -> None:
        self._clocks.release()


class PausedClocks:
    """A node is stopped, as in ``raftmon step``, except in its own steps. Each takes some milliseconds of its time."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._listeners = {node: cluster.node_processes[node].count_listeners() for node in cluster.alive()}
        self._freezers: dict[str, Freezer] = {}
        try:
            for node in cluster.alive():
                self.adopt(node)
        except BaseException:
            self.release()
            raise

    def adopt(self, node: str) -> None:
        process = self._cluster.node_processes[node]
        until(lambda: not process.alive or process.count_listeners() >= self._listeners.get(node, 1), _START_S)
        self._freezers[node] = Freezer(functools.partial(self._cluster.processes, node))
        self._freezers[node].freeze()

    @contextlib.contextmanager
    def running(self, nodes: Collection[str]) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for freezer in (self._freezers[node] for node in nodes if node in self._freezers):
                freezer.thaw()
                stack.callback(freezer.freeze)
            yield

    def advance(self, nodes: Collection[str], duration_ns: int) -> None:
        for node in nodes:
            self._freezers[node].advance(duration_ns)

    def list_unpaused(self) -> list[int]:
        return []

    def release(self) -> None:
        for freezer in self._freezers.values():
            freezer.thaw()
