"""Keeps the user's rules from blocking the start of a cluster.

A rule without a time window acts while the cluster forms. If the start is overdue and such rules act, they are lifted
until it is over. They are suspended while raftmon itself acts on the formed cluster, so that it triggers none.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Protocol

from raftmon.driver.run.cluster.user_rules import RuleWatch
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.fidelity import describe_starvation
from raftmon.setup.errors import NotFormed, RaftmonError
from raftmon.setup.process.node import NodeProcess, NodeStartError
from raftmon.setup.util.background import run_in_background
from raftmon.setup.util.waiting import TIMEOUT_MARK, find_mark

_POLL_S = 0.5


class GuardedCluster(Protocol):
    """What the guard needs of ``Cluster``, which documents these members."""

    monitor: MonitorClient | None
    spec: ClusterSpec
    folder: RunFolder
    announce_wait: Callable[[str], None]

    @property
    def node_processes(self) -> Mapping[str, NodeProcess]:
        """See ``Cluster``."""

    def describe_hindrance(self, watch: RuleWatch) -> str:
        """See ``Cluster``."""

    def lift_user_rules(self, purpose: str) -> list[str]:
        """See ``Cluster``."""

    def restore_user_rules(self) -> None:
        """See ``Cluster``."""


class StartGuard:
    """Watches the steps of a cluster's start. With ``is_extended``, the caller watches more steps, and restores."""

    def __init__(self, cluster: GuardedCluster) -> None:
        self.is_extended = False
        self._cluster = cluster
        self._lifted_because = ""
        self._has_suspended = False

    @contextlib.contextmanager
    def watching(self, missing: str, overdue_s: float) -> Iterator[None]:
        """Lift the user's rules if they act on a block that takes ``overdue_s``. ``missing`` says what is not done.

        Raises NotFormed, which names the rules, if nodes do not become ready after rules have acted. A crash keeps
        its own error beside their names, unless they have changed data.
        """
        cluster = self._cluster
        if cluster.monitor is None or not cluster.spec.has_user_rules or self._lifted_because:
            yield
            return

        watch = RuleWatch(cluster.monitor)
        try:
            with run_in_background(partial(self._lift_if_overdue, watch, missing, overdue_s), "start-guard"):
                yield
        except (NodeStartError, NotFormed) as error:
            reason = self._lifted_because or self._describe(watch, missing)
            wait_ns = find_mark(error, TIMEOUT_MARK)
            if not reason or (
                wait_ns and describe_starvation(read_counters(cluster.monitor), *wait_ns)
            ):  # the error names it
                raise
            if crashed := self._list_crashed_nodes():
                if not watch.has_changed_data():
                    raise type(error)(f"{error}\n{reason}") from error
                reason += f". {', '.join(crashed)} crashed after a rule had changed data"
            raise NotFormed(f"{reason}. The nodes' output is in {cluster.folder.path / 'nodes'}") from error

    def suspend_rules(self) -> None:
        """Hide all traffic from the user's rules and triggers until ``restore``. They keep their counts and state."""
        monitor = self._cluster.monitor
        if monitor is not None and self._cluster.spec.has_user_rules:
            self._has_suspended = True
            monitor.switch_set_up(on=True)

    def restore(self) -> None:
        """Restore the rules, if they were suspended or lifted."""
        if self._has_suspended and self._cluster.monitor is not None:
            self._has_suspended = False
            self._cluster.monitor.switch_set_up(on=False)
        if self._lifted_because:
            self._lifted_because = ""
            self._cluster.restore_user_rules()

    def _lift_if_overdue(self, watch: RuleWatch, missing: str, overdue_s: float, over: threading.Event) -> None:
        began_s = time.monotonic()
        over.wait(overdue_s)
        with contextlib.suppress(OSError, RaftmonError):  # the main thread reports a monitor that has died
            while not over.is_set():
                if reason := self._describe(watch, f"{missing} after {time.monotonic() - began_s:.0f} s"):
                    self._lifted_because = reason
                    self._cluster.announce_wait(reason)
                    self._cluster.lift_user_rules("until the cluster has started")
                    return
                over.wait(_POLL_S)

    def _describe(self, watch: RuleWatch, trouble: str) -> str:
        """Return the corrected rules, the trouble and the rules that acted, or an empty text if none did."""
        hindrance = self._cluster.describe_hindrance(watch)
        if not hindrance:
            return ""
        lines = " and ".join(f"'{line}'" for line in watch.postpone_acting(self._cluster.spec.scripts))
        advice = f"write {lines} to act only after the start: " if lines else ""
        return f"{advice}{trouble}, and {hindrance}"

    def _list_crashed_nodes(self) -> list[str]:
        """Return the nodes that have ended by themselves."""
        processes = self._cluster.node_processes.items()
        return [node for node, process in processes if process.exit_codes and not process.alive and not process.is_held]
