"""Executes the runs of a campaign: with threads of this process, or with a ``WorkerPool`` on Dask.

Each run is a process with its own sandbox in both cases. A worker on Dask returns its run as a compressed archive of
the folder. If a worker dies, the pool repeats its run on another one.
"""

from __future__ import annotations

import contextlib
import logging
import signal
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import CancelledError
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.exports.archive import pack, unpack
from raftmon.driver.quantities import check_count
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.trials.matrix import Cell
from raftmon.driver.trials.pool import WorkerPool
from raftmon.driver.trials.scheduling import side_by_side
from raftmon.driver.trials.single_run import RunOnce, RunRow, run_once
from raftmon.driver.trials.worker import Say, Worker, WorkerSite
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.limits import count_processors

DASK_RETRIES = 3
"""How often a request is repeated if its Dask worker dies."""
_CPUS_PER_RUN = 4

_MAX_LOCAL_WORKERS = 1000
_NO_HTTP_ROUTES: dict[str, list[str]] = {"distributed.scheduler.http.routes": [], "distributed.worker.http.routes": []}
"""Dask's TLS does not cover its HTTP servers."""


class LocalWorkers:
    """Up to ``jobs`` runs at a time on this machine.

    If a verdict is *unknown* because raftmon itself was too slow during parallel runs, the run is repeated alone. From
    then on, one run fewer is executed at a time. Parallel runs therefore never cost a verdict. ``say`` gets a message.
    """

    def __init__(self, jobs: int, say: Callable[[str], None], once: RunOnce = run_once) -> None:
        check_count("--jobs", jobs)
        self.jobs = jobs
        self._say = say
        self._once = once

    def run(self, cells: Sequence[Cell], store: Path, timeout_s: float) -> Iterator[tuple[Cell, RunRow]]:
        """Yield every cell once with its row, in the order in which the runs end."""
        # ``side_by_side`` schedules the runs here and on Dask. A ``WorkerPool`` has no threads: it keeps workers
        # between requests, and places them on hosts. A local run is a new process, and needs neither.
        return side_by_side(
            cells,
            lambda: self.jobs,
            lambda cell: self._once(cell.options, store, timeout_s=timeout_s),
            spoiled=self._slow_down_if_disturbed,
        )

    def _slow_down_if_disturbed(self, cell: Cell, row: RunRow) -> bool:
        if row.disturbed:
            self.jobs = max(1, self.jobs - 1)
            self._say(f"{cell.key}: disturbed by the runs beside it; {self.jobs} at once from now on")
        return bool(row.disturbed)


@dataclass(frozen=True, slots=True)
class _RunRequest:
    """The options of ``raftmon run``, and its time limit."""

    options: tuple[str, ...]
    timeout_s: float


@dataclass(frozen=True, slots=True)
class _PackedRun:
    """A run's row, and its folder without node data as a zip file. That is empty if the run left no folder."""

    row: RunRow
    archive: bytes = b""


class _RunWorker(Worker[_RunRequest, _PackedRun]):
    """Executes runs on another machine, and keeps nothing of them there."""

    def __init__(self, site: WorkerSite) -> None:
        self._folder = site.folder
        self._process: subprocess.Popen[bytes] | None = None

    def execute(self, request: _RunRequest, say: Say) -> _PackedRun:
        with tempfile.TemporaryDirectory(dir=self._folder) as folder:
            store = Path(folder, "store")
            row = run_once(request.options, store, timeout_s=request.timeout_s, on_start=self._remember_process)
            if not row.path:
                return _PackedRun(row)

            archive = Path(folder, "run.zip")
            pack(RunFolder(Path(row.path)), archive, private_data=True)  # it goes to the user's own store
            return _PackedRun(row, archive.read_bytes())

    def kill(self) -> None:
        if self._process is not None:
            self._process.terminate()

    def _remember_process(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process


class DaskWorkers:
    """Executes runs on the workers of a Dask scheduler: ``tls://HOST:PORT``, or ``local:N`` for N local processes."""

    def __init__(self, where: str, say: Callable[[str], None]) -> None:
        self._say = say
        self._connection = contextlib.ExitStack()
        self.client = self._connection.enter_context(connect_dask(where))
        self._pool = WorkerPool(_RunWorker, self.count, Path(), dask=self.client, retries=DASK_RETRIES)

    @property
    def count(self) -> int:
        """Return the current number of workers, at least 1."""
        return max(1, len(self.client.nthreads()))

    def run(self, cells: Sequence[Cell], store: Path, timeout_s: float) -> Iterator[tuple[Cell, RunRow]]:
        """See ``LocalWorkers``. Each row's ``path`` is the folder into which the run was unpacked in ``store``."""
        return side_by_side(
            cells,
            self.resize,
            lambda cell: self.once(cell.options, store, timeout_s=timeout_s),
            spoiled=self._discard_if_disturbed,
        )

    def once(self, options: Sequence[str], store: Path, *, timeout_s: float) -> RunRow:
        """Execute ``run_once`` on a worker, and copy the run's folder into ``store``. Any thread may call this."""
        try:
            packed = self._pool.execute(_RunRequest(tuple(options), timeout_s))
        except CancelledError:
            raise
        except Exception as error:  # the failure of one machine does not end a campaign
            sentence = f"{type(error).__name__}: {error}"
            return RunRow(verdict="error", sentence=sentence, disturbed=False)

        if not packed.archive:
            return packed.row
        folder = _unpack_run(packed.archive, store)
        return replace(packed.row, path=str(folder.path))

    def close(self) -> None:
        """End the runs that are left, disconnect from the scheduler, and end the local workers."""
        with self._connection:
            self._pool.cancel()
            self._pool.close()
            self._pool.wait_until_idle()  # a busy worker needs the connection to end its run

    def resize(self, *other_pools: WorkerPool[Any, Any]) -> int:
        """Fit the pool of runs and ``other_pools`` to Dask's workers, which join and leave. Return their number."""
        count = self.count
        for pool in (self._pool, *other_pools):
            pool.size = count
        return count

    def _discard_if_disturbed(self, cell: Cell, row: RunRow) -> bool:
        if not row.disturbed:
            return False

        self._say(f"{cell.key}: disturbed by what ran beside it; it will be retried alone")
        if row.path:
            RunFolder(Path(row.path)).remove()
        return True


Workers = LocalWorkers | DaskWorkers


def _unpack_run(archive: bytes, store: Path) -> RunFolder:
    """Put a worker's zip file into the store. Raises RaftmonError if it does not hold a run."""
    with tempfile.NamedTemporaryFile(suffix=".zip") as file:
        file.write(archive)
        file.flush()
        try:
            folder = unpack(Path(file.name), store)
        except InputError as error:
            raise RaftmonError(f"a worker sent data that are not a run folder: {error}") from error

    if not folder.is_run:
        raise RaftmonError("a worker sent data that are not a run folder")
    return folder


@contextlib.contextmanager
def dask_workers(where: str | None, say: Callable[[str], None]) -> Iterator[DaskWorkers | None]:
    """Yield Dask's workers if an address is given, else None."""
    with contextlib.nullcontext() if where is None else contextlib.closing(DaskWorkers(where, say)) as pool:
        yield pool


@contextlib.contextmanager
def workers(dask: str | None, jobs: int | None, say: Callable[[str], None]) -> Iterator[Workers]:
    """Yield Dask's workers if an address is given, else threads: ``jobs``, by default one per four cores."""
    if jobs is None:
        jobs = max(1, count_processors() // _CPUS_PER_RUN)
    with dask_workers(dask, say) as pool:
        yield pool or LocalWorkers(jobs, say)


@contextlib.contextmanager
def connect_dask(where: str) -> Iterator[Any]:
    """Yield a client for a scheduler's address, or for N new processes with ``local:N``. Raises InputError.

    For ``tls://HOST:PORT``, Dask takes the certificates from its own settings.
    """
    try:
        import distributed
    except ImportError as error:
        raise InputError("--dask needs Dask: run pip install '.[dask]' in raftmon's checkout") from error

    with contextlib.ExitStack() as stack:
        address, security = where, None
        if where.startswith("local:"):
            count = where.removeprefix("local:")
            if not count.isdecimal() or not 1 <= int(count) <= _MAX_LOCAL_WORKERS:
                raise InputError(f"--dask {where}: write local:4 for 4 worker processes")
            cluster = stack.enter_context(_start_local_cluster(int(count)))
            address, security = cluster.scheduler_address, cluster.security

        try:
            client = distributed.Client(address, timeout="10s", set_as_default=False, security=security)
        except (OSError, RuntimeError, TypeError, ValueError) as error:  # Dask raises each for wrong settings of TLS
            raise InputError(
                f"--dask {address}: no connection to a scheduler ({error}): check the address and Dask's settings of "
                "TLS (docs/search.md)"
            ) from error
        stack.enter_context(client)
        yield client


@contextlib.contextmanager
def _start_local_cluster(workers: int) -> Iterator[Any]:
    """Yield a ``LocalCluster`` on loopback. Other users of this host lack its temporary key, which TLS requires."""
    import dask
    import distributed

    with (
        tempfile.TemporaryDirectory(prefix="raftmon-dask-") as folder,
        dask.config.set(_NO_HTTP_ROUTES, temporary_directory=folder),
    ):
        with _ignore_ctrl_c():
            cluster = distributed.LocalCluster(
                n_workers=workers,
                threads_per_worker=1,
                processes=True,
                dashboard_address=None,
                scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},  # its HTTP server would take port 8787
                local_directory=folder,
                silence_logs=logging.ERROR,
                host="127.0.0.1",
                security=True,
            )
        with contextlib.closing(cluster):
            yield cluster


@contextlib.contextmanager
def _ignore_ctrl_c() -> Iterator[None]:
    """Let processes that are started inside ignore SIGINT. This process handles Ctrl-C; they would print tracebacks."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    previous_handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, previous_handler)
