"""Decides whether a run's work ends before its time: after a signal, on request, or for lack of disk space."""

from __future__ import annotations

from collections.abc import Callable

from rich.filesize import decimal

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.disk_space import RunGrowth
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.storage.run_folder import FINISH
from raftmon.setup.util.events import FinishRequested, Interrupted


class EarlyEnd:
    """Watches work that begins now, and is planned for ``duration_s``. The reason for its end goes into ``facts``."""

    def __init__(self, cluster: Cluster, facts: RunFacts, duration_s: float, say: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._facts = facts
        self._say = say
        self._growth = RunGrowth(cluster.folder, duration_s)

    def is_due(self, *, has_signal: bool) -> bool:
        """Whether the work has to end now. Meanwhile, warn of what the rest of it may not find room for."""
        folder = self._cluster.folder
        if has_signal:
            self._facts.interrupted = True
            self._cluster.log.record(Interrupted())
        elif (folder.path / FINISH).exists():
            self._cluster.log.record(FinishRequested())
            self._say("finishing early, on request")
        elif self._growth.is_disk_nearly_full():
            self._facts.out_of_space = True
            self._say(f"finishing early, because only {decimal(folder.free_bytes)} are free on the disk")
        else:
            for warning in self._growth.forecast():
                self._say(warning)
            return False
        return True
