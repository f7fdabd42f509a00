"""Several clusters that run programs, each in its own process and sandbox."""

from __future__ import annotations

import contextlib
import shutil
import threading
from collections.abc import Mapping
from concurrent.futures import CancelledError, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.driver.search.api.executor import PlayedProgram
from raftmon.driver.search.api.findings import FindingKind, Wrong
from raftmon.driver.search.api.program import Program
from raftmon.driver.trials.worker_process import Apart
from raftmon.setup.errors import RaftmonError

BENCH = "raftmon.driver.search.api.worker"
LONGEST_S = 480.0
"""Time limit of a program. After it, the cluster is killed."""


@dataclass(slots=True, eq=False)
class _Cluster:
    """``of`` has the servers' settings and the number of nodes. ``process`` is None until the cluster is needed."""

    number: int
    starts: int = 0
    process: Apart | None = None
    of: Any = None

    def close(self) -> None:
        if self.process is not None:
            self.process.close()
            self.process = None


class Players(contextlib.AbstractContextManager["Players"]):
    """Runs programs on ``clusters`` clusters. Any thread may call ``play``, which waits for an idle cluster."""

    def __init__(self, system: str, options: Mapping[str, Any], folder: Path, clusters: int) -> None:
        self.clusters = clusters
        self._order: dict[str, Any] = {"system": system, "options": dict(options)}
        self._folder = folder
        self._all = [_Cluster(number) for number in range(1, clusters + 1)]
        self._idle = list(self._all)
        self._free = threading.Condition()
        # ``end_with_parent`` ends a process when the thread that started it ends. This thread stays.
        self._starter = ThreadPoolExecutor(1)
        self._closed = False

    def __exit__(self, *_: object) -> None:
        """End every idle cluster. The others end after their current program."""
        with self._free:
            self._closed = True
            for one in self._idle:
                one.close()
        self._starter.shutdown(wait=False)

    def end(self) -> None:
        """End every cluster immediately. ``play`` raises CancelledError from then on."""
        self._closed = True
        for one in self._all:
            if (process := one.process) is not None:
                process.kill()

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> PlayedProgram:
        """Run a program. If raftmon itself fails, the result has a finding of the kind FAILED."""
        cluster = self._take((dict(program.settings), program.nodes))
        try:
            if self._closed:
                raise CancelledError
            if cluster.process is None:
                self._starter.submit(self._start, cluster).result()
            assert cluster.process is not None
            order = {"program": program.to_json(), "patience_s": patience_s, "keep": str(keep) if keep else None}
            return PlayedProgram.from_json(cluster.process.ask(order, LONGEST_S))
        except BaseException as error:
            cluster.close()
            if self._closed:
                raise CancelledError from error
            if not isinstance(error, RaftmonError):
                raise
            return PlayedProgram([Wrong(FindingKind.FAILED, str(error))], objects=len(program.objects))
        finally:
            with self._free:
                if self._closed:
                    cluster.close()
                self._idle.append(cluster)
                self._free.notify()

    def _start(self, cluster: _Cluster) -> None:
        log, nodes = self._folder / f"cluster-{cluster.number}.log", self._folder / "nodes"
        shutil.rmtree(nodes / f"cluster-{cluster.number}-{cluster.starts}", ignore_errors=True)  # of a killed process
        cluster.starts += 1
        process = cluster.process = Apart(BENCH, log, hears_ctrl_c=False)
        if self._closed:  # meanwhile
            process.kill()
        folder = nodes / f"cluster-{cluster.number}-{cluster.starts}"  # the killed one may still write to its own
        process.ask({**self._order, "folder": str(folder)}, LONGEST_S)

    def _take(self, wanted: Any) -> _Cluster:
        with self._free:
            self._free.wait_for(lambda: self._idle)
            best = next((one for one in self._idle if one.of == wanted), self._idle[0])
            self._idle.remove(best)
            best.of = wanted
            return best
