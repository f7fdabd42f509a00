"""Runs a search's programs in a pool of workers. Each reuses its cluster until a failure damages it."""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.adapters.registry import with_server
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind
from raftmon.driver.tools.search.api.executor import ProgramResult, ProgramRun
from raftmon.driver.tools.search.api.faults import Nodes
from raftmon.driver.tools.search.api.program import Program
from raftmon.driver.tools.search.api.spec_loader import declared_api
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.sandbox_worker import SandboxWorker
from raftmon.driver.tools.trials.worker import WorkerSite
from raftmon.setup.errors import EXIT_USAGE, RaftmonError
from raftmon.setup.network.namespaces import Network
from raftmon.setup.plugins.registry import whole_path
from raftmon.setup.process.python_child import wake_in_time
from raftmon.setup.topology import Topology

_PROGRAM_S = 480.0  # time limit of a program, after which its cluster is killed
_START_S = 180.0  # time limit for the start of nodes: a slow one on a busy machine is not a finding
_STEPS_S = 120.0  # later steps are skipped, so that a program with many slow faults is still checked in time
_CLOSE_S = 5.0  # for killed workers to be cleaned up, before their folder or their Dask client is gone
_BEYOND_REPAIR = (FindingKind.ENDED, FindingKind.SILENT, FindingKind.ALARM, FindingKind.FAILED)


@dataclass(frozen=True, slots=True)
class ProgramRequest:
    """The arguments of ``ApiWorker.play``."""

    program: Program
    patience_s: float | None
    keep: Path | None


class ProgramRunner:
    """Sends programs to a pool of ``clusters`` workers, on this machine or on those of the Dask client ``dask``."""

    def __init__(self, subject: Subject, folder: Path, clusters: int, dask: Any = None) -> None:
        subject = replace(subject, system=whole_path(subject.system))
        if dask is None:
            subject = _install_server(subject)

        self.clusters = clusters
        self._keeps_logs = dask is None
        self._has_played = False
        self.pool: WorkerPool[ProgramRequest, ProgramResult] = WorkerPool(
            partial(_start_worker, subject),
            clusters,
            folder,
            dask=dask,
            affinity=lambda request: _cluster_settings(request.program),
        )

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> ProgramResult:
        """Run a program on an idle cluster. If raftmon itself fails, the result has a failure of the kind FAILED.

        Raises RaftmonError if the user's input lets no program run, not even with the servers' default settings.
        """
        try:
            result = self.pool.execute(ProgramRequest(program, patience_s, keep if self._keeps_logs else None))
        except RaftmonError as error:
            if error.exit_status == EXIT_USAGE and not (self._has_played or program.settings):
                raise
            return ProgramResult([Failure(FindingKind.FAILED, str(error))], objects=len(program.objects))
        self._has_played = True
        return result

    def cancel(self) -> None:
        """Kill all clusters. ``play`` raises CancelledError from then on."""
        self.pool.cancel()

    def close(self) -> None:
        """End all clusters, including those whose results are no longer awaited."""
        self.pool.cancel()
        self.pool.close(_CLOSE_S)


def _cluster_settings(program: Program) -> tuple[dict[str, Any], int]:
    """Return what programs must have in common to share a cluster."""
    return dict(program.settings), program.nodes


def _install_server(subject: Subject) -> Subject:
    """Return the subject with the path of its server on this machine among its options."""
    return replace(subject, options=with_server(subject.system, subject.server, dict(subject.options)))


def _start_worker(subject: Subject, site: WorkerSite) -> SandboxWorker[ProgramRequest, ProgramResult]:
    """Start the process of one cluster. On Dask, it has no log file, because the user could not read that."""
    name = f"cluster-{site.number}"
    log: Path | None = site.folder / f"{name}.log"
    if site.remote:
        subject = _install_server(subject)
        log = None

    # Each generation has its own folder, because a killed predecessor may still be writing.
    nodes = site.folder / "nodes"
    shutil.rmtree(nodes / f"{name}-{site.generation - 1}", ignore_errors=True)
    serve = partial(_serve_programs, subject, nodes / f"{name}-{site.generation}")
    return SandboxWorker(serve, log, _PROGRAM_S)


def _serve_programs(subject: Subject, folder: Path, requests: Iterator[ProgramRequest]) -> Iterator[ProgramResult]:
    """In a worker's sandbox, yield the result of each program."""
    # All nodes of all clusters share the CPUs. More threads of Go would only search for work.
    os.environ.setdefault("GOMAXPROCS", "1")
    os.environ.setdefault("GOGC", "400")  # servers live for seconds, and their small heaps are collected too often
    wake_in_time(0.005)  # Go's runtime wakes up every 20 µs otherwise, which takes a fifth of the CPU time

    api = declared_api(subject.system)
    with contextlib.closing(ApiWorker(subject.system, subject.options, api, folder)) as worker:
        for request in requests:
            yield worker.play(request.program, request.patience_s, request.keep)


class ApiWorker:
    """Runs programs, each with its own objects. ``options`` are the adapter's, without a program's ``settings``."""

    def __init__(self, system_name: str, options: Mapping[str, Any], api: Api, folder: Path) -> None:
        self.clusters = 0  # started so far
        self._system_name = system_name
        self._options = options
        self._api = api
        self._folder = folder
        self._program_numbers = itertools.count(1)

        self._nodes: Nodes | None = None
        self._settings: tuple[dict[str, Any], int] | None = None
        self._cluster_cleanup = contextlib.ExitStack()
        self._network: Network | None = None
        self._network_cleanup = contextlib.ExitStack()

    def play(self, program: Program, patience_s: float | None = None, keep: Path | None = None) -> ProgramResult:
        """Run a program. If it fails, copy the nodes' logs to the folder ``keep``."""
        if self._nodes is None or self._settings != _cluster_settings(program):
            self._stop_cluster()
            self._nodes = self._start_cluster(program)
            self._settings = _cluster_settings(program)

        run = ProgramRun(program, self._nodes, f"p{next(self._program_numbers)}", patience_s)
        result = run.play(_STEPS_S)
        if keep is not None and result.failures:
            _copy_logs(self._nodes, keep)

        if self._is_reusable_after(program, result):
            run.clean()
        else:
            run.disconnect()
            self._stop_cluster()
        return result

    def close(self) -> None:
        """End the cluster, and remove its network."""
        self._stop_cluster()
        self._network_cleanup.close()
        self._network = None

    def _is_reusable_after(self, program: Program, result: ProgramResult) -> bool:
        """Whether the next program can use the cluster. Damaged data matters only if objects are not separate."""
        may_be_upgraded = program.other is not None
        if may_be_upgraded or not self._api.reused:
            return False
        if any(failure.kind in _BEYOND_REPAIR for failure in result.failures):
            return False
        return self._api.separate or all(failure.kind.harmless for failure in result.failures)

    def _start_cluster(self, program: Program) -> Nodes:
        """Start a cluster without a monitor in a new folder, with the program's settings and number of nodes."""
        self.clusters += 1
        folder = RunFolder(self._folder / f"cluster-{self.clusters}")
        folder.path.mkdir(parents=True)
        self._cluster_cleanup.callback(shutil.rmtree, folder.path, ignore_errors=True)

        spec = ClusterSpec.star(
            program.nodes,
            monitored=False,
            system=self._system_name,
            system_options={**self._options, **self._api.options(program.settings)},
            start_timeout_s=_START_S,
        )
        run = Run.create(spec, folder, network=self._network_for(spec.topology))
        return Nodes(self._cluster_cleanup.enter_context(run).cluster, self._api)

    def _network_for(self, topology: Topology) -> Network:
        """Return the network of the last cluster if it fits, because a new one takes longer than a program."""
        if self._network is None or self._network.topology != topology:
            self._network_cleanup.close()
            self._network = self._network_cleanup.enter_context(Network(topology))
        return self._network

    def _stop_cluster(self) -> None:
        """End the cluster. Its network is healed, and stays for the next one."""
        if self._nodes is not None:
            self._nodes.isolate(away=set())
        self._nodes = None
        self._cluster_cleanup.close()


def _copy_logs(nodes: Nodes, target: Path) -> None:
    for node in nodes.names:
        (target / node).mkdir(parents=True, exist_ok=True)
        for log in nodes.cluster.folder.node(node).glob("*.log"):
            shutil.copy(log, target / node / log.name)
