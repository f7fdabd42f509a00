"""The worker of the search over messages. For each request it starts a cluster in a new sandbox."""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Iterator
from concurrent.futures import CancelledError
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.driver.run.cluster.tmpfs import nodes_in_memory
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import ClusterSpec
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.stepping.executor import ScheduleExecutor
from raftmon.driver.testing.stepping.quiescence import pin_to_one_cpu
from raftmon.driver.testing.stepping.steps import parse_steps
from raftmon.driver.tools.search.incidents import NOT_RECOVERED, SearchIncident, read_broken_rules
from raftmon.driver.tools.search.messages.records import (
    ClusterRequest,
    ClusterResult,
    ReplayRequest,
    ReplayRun,
    StopSignal,
)
from raftmon.driver.tools.search.messages.search import FixedSchedule, MessageSearch
from raftmon.driver.tools.search.messages.systems import make_spec, searched_system
from raftmon.driver.tools.trials.sandbox_worker import SandboxWorker, tell
from raftmon.driver.tools.trials.worker import Say, Worker, WorkerSite
from raftmon.setup.errors import RaftmonError

_POLL_S = 0.1
_SHOWN_CRASHES = 3  # each repetition of a schedule causes another one


class MessageWorker(Worker[ClusterRequest, ClusterResult]):
    """Runs each request as a run with the name ``run_name``.

    The run's folder is removed if all went well. It is kept if a node crashed, a property of Raft was broken, or the
    cluster did not recover. It then has the messages, the nodes' logs and the last schedule (``steps.json``).
    """

    def __init__(self, run_name: str, site: WorkerSite) -> None:
        self._run_name = run_name
        self._site = site
        self._sandbox: SandboxWorker[ClusterRequest, ClusterResult] | None = None
        self._killed = False

    def execute(self, request: ClusterRequest, say: Say) -> ClusterResult:
        """Return the cluster's result, with its incidents. Raises RaftmonError if the cluster does not start."""
        spec = make_spec(request.subject, request.seed)  # installs the server on this machine
        folder = RunFolder.create(self._site.folder, self._run_name)
        folder.save("order.json", _describe_request(request, spec))

        with nodes_in_memory(folder, keep=True):
            result = self._execute_in_sandbox(request, spec, folder, say)
            result.incidents = self._list_incidents(result, folder)
            crashes = [] if self._site.remote else list_crashes(Recording(folder))
            for crash in crashes[:_SHOWN_CRASHES]:
                say(f"crash: {crash}")
            if crashes or result.incidents or result.broke_rule:
                say(f"what its nodes did is kept in {folder.path}")
            else:
                folder.remove()
        return result

    def kill(self) -> None:
        """Kill the sandbox with its cluster."""
        self._killed = True
        if self._sandbox is not None:
            self._sandbox.kill()

    def _execute_in_sandbox(
        self, request: ClusterRequest, spec: ClusterSpec, folder: RunFolder, say: Say
    ) -> ClusterResult:
        """Run a request in a new sandbox, and return its result. If the search ends first, the start is aborted."""
        started = threading.Event()

        def on_message(text: str) -> None:
            started.set()  # the first message reports that the nodes are ready
            say(text)

        sandbox = SandboxWorker(partial(_serve, spec, folder.path), log=folder.path / "search.log")
        self._sandbox = sandbox
        threading.Thread(target=_kill_if_not_needed, args=(sandbox, request.stop, started), daemon=True).start()

        try:
            if self._killed:  # before the sandbox existed
                raise CancelledError
            return sandbox.execute(request, on_message)
        except RaftmonError as error:
            if request.stop.is_set() and not started.is_set():
                return ClusterResult()  # the sandbox was killed because it is no longer needed
            if request.replay is None and read_broken_rules(folder.path):
                return ClusterResult(stopped=str(error))  # the broken property is a finding, and may be the cause
            raise
        finally:
            started.set()  # ends the watching thread
            sandbox.close()

    def _list_incidents(self, result: ClusterResult, folder: RunFolder) -> list[SearchIncident]:
        """Return the properties of Raft that a cluster broke, and its failure to recover if it stopped early."""
        incidents = read_broken_rules(folder.path)
        if result.stopped is not None:
            incidents.append(SearchIncident(kind=NOT_RECOVERED, rule="", sentence=result.stopped, run=str(folder.path)))

        if self._site.remote:
            for incident in incidents:
                incident["run"] = None  # the folder is removed with the worker
        return incidents


def _kill_if_not_needed(sandbox: Worker[Any, Any], stop: StopSignal, started: threading.Event) -> None:
    """Kill a sandbox if the search ends before its cluster has started, which takes seconds."""
    while not started.wait(_POLL_S):
        if stop.is_set():
            sandbox.kill()
            return


def _describe_request(request: ClusterRequest, spec: ClusterSpec) -> dict[str, Any]:
    """Return the content of a run's ``order.json``."""
    common = {
        "system": spec.system,
        "options": spec.system_options,
        "codecs": spec.codecs,
        "seed": request.seed,
        "shrink_s": request.shrink_s,
    }
    if request.replay is not None:
        return {**common, "steps": request.replay.steps, "times": request.replay.times}
    return {
        **common,
        "seconds": request.seconds,
        "copies": request.copies,
        "losses": request.losses,
        "late": request.late,
        "never": request.never,
        "learns": request.learns,
        "corpus": request.corpus and str(request.corpus),
        "enough": request.stop.file and str(request.stop.file),
    }


def _serve(spec: ClusterSpec, path: Path, requests: Iterator[ClusterRequest]) -> Iterator[ClusterResult]:
    """In the sandbox, execute the only request. Yield its result after the cluster and its recorder have ended."""
    request = next(requests)
    folder = RunFolder(path)
    server = str(spec.system_options.get("server", ""))

    with _start_cluster(spec, folder, request.seed) as (executor, codecs):
        request = replace(request, subject=replace(request.subject, codecs=request.subject.codecs or codecs))
        search = MessageSearch(executor, request, tell, new_violations(path), server)
        result = search.run() if request.replay is None else _replay(search, request.replay, executor.nodes)
        if result.stopped is not None:
            folder.save("steps.json", executor.played.steps)
    yield result


@contextlib.contextmanager
def _start_cluster(
    spec: ClusterSpec, folder: RunFolder, seed: int
) -> Iterator[tuple[ScheduleExecutor, tuple[str, ...]]]:
    """Start a cluster, take control of its messages, and yield the executor of its schedules and its codecs."""
    system = searched_system(spec.system, spec.codecs)
    began_s = time.monotonic()

    # A step wakes few threads, and the nodes share the CPUs. More threads of Go would only search for work.
    os.environ.setdefault("GOMAXPROCS", "1")
    if not system.timers:
        pin_to_one_cpu(seed)

    with Run.create(spec, folder) as run:
        cluster = run.cluster
        tell(f"three nodes of {Path(spec.system).stem} after {time.monotonic() - began_s:.0f} s")
        codecs = cluster.codecs  # with a library that was recognized
        system = searched_system(spec.system, codecs)
        with (
            contextlib.closing(system.take(cluster)) as network,
            contextlib.closing(ScheduleExecutor(network, local_reads=has_local_reads(cluster.adapter))) as executor,
        ):
            yield executor, codecs


def _replay(search: MessageSearch, replay: ReplayRequest, nodes: tuple[str, ...]) -> ClusterResult:
    """Run known steps several times. Shrink the first failure if the request has time for it. Raises RaftmonError."""
    schedule = FixedSchedule(parse_steps(replay.steps, nodes), checks_wire=True)
    runs = [search.execute(schedule) for _ in range(replay.times)]
    failures = [run for run in runs if run.wrong is not None]

    result = ClusterResult()
    if failures and search.request.shrink_s:
        result = search.run(failures[:1])
    if result.stopped is not None:
        raise RaftmonError(result.stopped)

    result.replays = [ReplayRun(list(zip(run.steps, run.trace, strict=True)), run.wrong) for run in runs]
    return result
