"""Decides when the oracle of progress counts in a test with faults under load."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator

from raftmon.driver.analysis.results.rule_outcomes import is_user_rule
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.faults.base import Effect
from raftmon.driver.testing.cluster_fixture import TestCluster
from raftmon.driver.testing.consequences import cuts_links, undisturbed_majority
from raftmon.driver.testing.steering.messages import MessageLog
from raftmon.driver.testing.steering.progress.watch import ProgressWatch
from raftmon.setup.topology import Link

_STOP_NODES = ("kill-", "pause-", "power-cut")
"""How the names of the faults begin that only stop nodes."""
_USUAL_WAIT_S = 10.0
"""Shorter waits are not worth reading the many messages of a cluster under load."""


class LoadProgress:
    """Watches a thorough test while no fault or rule is in force, except that a minority is stopped or cut off."""

    def __init__(self, cluster: TestCluster) -> None:
        inner = cluster.inner
        codec = spoken_codec(inner.adapter, inner.codecs)
        is_raft = codec is not None and (codec.variant is None or (codec.variant.is_raft and not codec.variant.in_sync))
        self._cluster = cluster
        self._has_messages = is_raft and inner.monitor is not None
        self._log: MessageLog | None = None
        self._fault_watch: ProgressWatch | None = None
        self._ended: list[ProgressWatch] = []
        self.is_owed = False  # whether the fault in force leaves a majority that must make progress

    def close(self) -> None:
        """Close the record of messages."""
        if self._log is not None:
            self._log.close()

    def watch(self) -> ProgressWatch | None:
        """Return the watch of the fault in force, or a new one if there is no fault. None if nothing counts."""
        if self._cluster.fault_count:
            return self._fault_watch
        return self._begin(self._find_majority((), ()))

    @contextlib.contextmanager
    def during(self, fault: str, effect: Effect) -> Iterator[None]:
        """Watch the majority that a fault leaves, for ``check_ended``."""
        majority: Collection[str] = ()
        if self._cluster.fault_count == 1 and cuts_links(fault):
            majority = self._find_majority((), effect.links)
        elif self._cluster.fault_count == 1 and fault.startswith(_STOP_NODES):
            majority = self._find_majority(effect.nodes, ())

        watch = self._fault_watch = self._begin(majority)
        self.is_owed = bool(majority)
        try:
            yield
        finally:
            self._fault_watch = None
            self.is_owed = False
        if watch is not None:
            watch.end()
            self._ended.append(watch)

    def check_ended(self) -> None:
        """Raise Stuck if the majority was stuck at some time during a fault, even if it recovered.

        Call this after the clients have stopped, as reading the messages competes with their threads.
        """
        while self._ended:
            self._ended.pop(0).check()

    def _find_majority(self, stopping: Collection[str], cut: Collection[Link]) -> Collection[str]:
        """Return the nodes that must make progress. There are none while a rule of the user is in force."""
        inner = self._cluster.inner
        if not self._cluster.thorough:
            return ()
        if inner.monitor is not None and any(is_user_rule(rule["name"]) for rule in inner.monitor.rules()):
            return ()
        nodes = self._cluster.nodes
        down = [node for node in nodes if node in stopping or node not in inner.alive() or inner.stopped(node)]
        return undisturbed_majority(nodes, down, cut)

    def _begin(self, majority: Collection[str]) -> ProgressWatch | None:
        inner = self._cluster.inner
        if len(majority) < 2 or not self._has_messages:
            return None
        self._log = self._log or MessageLog(inner.folder.path, [host.name for host in inner.topology.hosts()])
        watch = ProgressWatch(inner, self._log, majority)
        watch.postpone(_USUAL_WAIT_S)
        return watch
