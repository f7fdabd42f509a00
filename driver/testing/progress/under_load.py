"""Enables the liveness check of a test under load only while a majority is running and connected."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator

from raftmon.adapters.capabilities import Inspect, capability
from raftmon.driver.run.cluster.options import spoken_codec
from raftmon.driver.run.faults.base import Effect
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.rule_owners import is_user_rule
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.consequences import count_voters, cuts_links, undisturbed_majority
from raftmon.driver.testing.fixtures.message_log import MessageLog
from raftmon.driver.testing.progress.premises import is_cluster_intact
from raftmon.driver.testing.progress.replication import find_reign
from raftmon.driver.testing.progress.watch import ProgressWatch
from raftmon.monitor.control.client import read_counters
from raftmon.setup.topology import Link
from raftmon.setup.util.events import FaultStarted, NodePaused, RulesChanged, RulesPaused

_STOP_NODES = ("kill-", "stop-", "pause-", "power-cut")
"""How the names of the faults begin that only stop nodes."""
_DISTURBANCES = (FaultStarted, NodePaused, RulesChanged, RulesPaused)
_USUAL_WAIT_S = 10.0
"""Shorter waits are not worth reading the many messages of a cluster under load."""
_POLL_S = 0.2
_STATUS_S = 1.0


class LoadProgress:
    """Watches a test while no fault or rule is in force, except that a minority is stopped or cut off."""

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
        """Raise Stuck if the majority was stuck during a fault, even if it recovered, or if a follower still is.

        Call this after the clients have stopped, as reading the messages competes with their threads.
        """
        while self._ended:
            self._ended.pop(0).check()
        self._await_followers()

    def _await_followers(self) -> None:
        """Wait under the oracle while a follower is behind. It may forward requests, so that no client notices.

        Without a proof, the wait ends in silence: the comparison of the stores then reports the follower.
        """
        watch = self.watch()
        if watch is None:
            return
        began_s = time.monotonic()
        while self._have_applied_unequally(watch.period.nodes):
            waited_s = time.monotonic() - began_s
            if waited_s > watch.patience_s or (waited_s > _USUAL_WAIT_S and not self._is_follower_lagging(watch)):
                return
            watch.poll()
            time.sleep(_POLL_S)

    def _have_applied_unequally(self, nodes: Collection[str]) -> bool:
        inner = self._cluster.inner
        inspect = capability(inner.adapter, Inspect)
        if inspect is None:
            return False
        return len({inspect.applied_index(inner.topology.host(node), _STATUS_S) for node in nodes} - {None}) > 1

    def _is_follower_lagging(self, watch: ProgressWatch) -> bool:
        reign = self._log and find_reign(self._log.list_all(), watch.period)
        return bool(reign and reign.list_lagging(reign.last_index))

    def _find_majority(self, stopping: Collection[str], cut: Collection[Link]) -> Collection[str]:
        """Return the nodes that must make progress. None must under a user's rule, or after damage."""
        inner = self._cluster.inner
        if not is_cluster_intact(self._cluster):
            return ()
        if inner.monitor is not None:
            counters = read_counters(inner.monitor)
            if any(is_user_rule(counters, rule["name"]) for rule in inner.monitor.rules()):
                return ()
        nodes = self._cluster.nodes
        down = [node for node in nodes if node in stopping or node not in inner.alive() or inner.stopped(node)]
        return undisturbed_majority(nodes, down, cut, count_voters(inner.adapter, nodes))

    def _is_disturbed_since(self, since_ns: int) -> bool:
        """Whether the test has added a fault or rule, even one that is over, or has changed the members."""
        events = Recording(self._cluster.inner.folder).log.events
        has_event = any(isinstance(event, _DISTURBANCES) and event.time_ns > since_ns for event in events)
        return has_event or not is_cluster_intact(self._cluster)

    def _begin(self, majority: Collection[str]) -> ProgressWatch | None:
        inner = self._cluster.inner
        if len(majority) < 2 or not self._has_messages:
            return None
        self._log = self._log or MessageLog(inner.folder.path, [host.name for host in inner.topology.hosts()])
        watch = ProgressWatch(inner, self._log, majority, is_disturbed_since=self._is_disturbed_since)
        watch.postpone(_USUAL_WAIT_S)
        return watch
