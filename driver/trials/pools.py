"""Executes the runs of a campaign: with threads of this process, or with Dask workers on any number of machines.

Each run is a process with its own sandbox in both cases. A Dask worker returns its run as a compressed archive of the
folder. If a worker dies, Dask repeats its task on another worker. If a result arrives twice, the ledger keeps one.
"""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import signal
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from itertools import islice
from pathlib import Path
from typing import Any, TypeVar

import orjson
import psutil

from raftmon.driver.analysis.exports.archive import pack, unpack
from raftmon.driver.storage.run_folder import RESULTS, RunFolder
from raftmon.driver.trials.matrix import Cell
from raftmon.setup.errors import EXIT_INTERNAL, InputError, RaftmonError
from raftmon.setup.process.python_child import end_with_parent, how_it_ended, module_command

T = TypeVar("T")
R = TypeVar("R")


def side_by_side(
    tasks: Iterable[T],
    jobs: Callable[[], int],
    do: Callable[[T], R],
    *,
    alone: Callable[[T], bool] = lambda _task: False,
    spoiled: Callable[[T, R], bool] = lambda _task, _result: False,
    worth: Callable[[T], bool] = lambda _task: True,
) -> Iterator[tuple[T, R]]:
    """Yield every task with the result of ``do``, in the order in which they end, up to ``jobs()`` at a time.

    A task is taken when there is room for it. Tasks for which ``alone`` is true run last, one at a time. If others ran
    at the same time as a task, ``spoiled`` is called, and returns whether they may have disturbed its result. Such
    tasks are repeated at the end, if that is still ``worth`` it.

    An exception of ``do`` is raised here. Running tasks then continue, and no others start.
    """
    last: list[T] = []
    again: list[tuple[T, R]] = []

    def together() -> Iterator[T]:
        for task in tasks:
            if alone(task):
                last.append(task)
            else:
                yield task

    waiting = together()
    on: dict[Future[R], T] = {}
    beside: set[Future[R]] = set()
    pool = ThreadPoolExecutor(jobs())
    try:
        while True:
            for task in islice(waiting, max(0, jobs() - len(on))):
                on[pool.submit(do, task)] = task
            if not on:
                break
            if len(on) > 1:
                beside |= on.keys()
            for future in wait(on, return_when=FIRST_COMPLETED).done:
                task, result = on.pop(future), future.result()
                if future in beside and spoiled(task, result):
                    again.append((task, result))
                else:
                    yield task, result
                beside.discard(future)
        for task in last:
            yield task, do(task)
        for task, result in again:
            yield task, do(task) if worth(task) else result
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


COLUMNS: dict[str, type] = {
    "verdict": str,
    "sentence": str,
    "exit_status": int,
    "seconds": float,
    "ok": int,
    "fail": int,
    "info": int,
    "p50_ms": float,
    "p99_ms": float,
    "outage_ms": float,
    "terms": int,
    "disturbed": bool,
    "path": str,
}
"""The columns of a run's row, with their types.

``outage_ms`` is the longest time without a successful operation. ``terms`` is the increase of the term from before the
work to after it. ``disturbed`` is whether the verdict is *unknown* because raftmon itself was too slow. Values are null
if the run ended before they were known. ``verdict`` is *error* if the run did not return one.
"""

_GRACE_S = 15.0


def run_once(options: Sequence[str], store: Path, *, timeout_s: float) -> dict[str, Any]:
    """Execute ``raftmon run`` with these options.

    Return the row of ``COLUMNS``, and all of ``results.json`` as ``results``. A run that does not end within
    ``timeout_s`` seconds gets SIGTERM, and is then killed with all its processes.
    """
    command = [*module_command("raftmon.driver.cli"), "run", "--json", "--store", str(store), *options]
    began = time.monotonic()
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, start_new_session=True, preexec_fn=end_with_parent
    )
    try:
        output, errors = process.communicate(timeout=timeout_s)
    except subprocess.TimeoutExpired:
        output, errors = _ended(process)
        errors += f"\nit did not end within {timeout_s:g} s".encode()
    except BaseException:
        _ended(process)
        raise
    seconds = time.monotonic() - began
    try:
        results = orjson.loads(output.splitlines()[-1])
    except (IndexError, orjson.JSONDecodeError):
        silent = f"it {how_it_ended(process.returncode)}, without any output"
        last = errors.decode(errors="replace").strip()[-1000:] or silent
        return {
            **dict.fromkeys(COLUMNS),
            "verdict": "error",
            "sentence": last,
            "seconds": round(seconds, 2),
            "exit_status": process.returncode,
            "disturbed": False,
            "results": None,
        }
    return {**row_of(results), "exit_status": process.returncode, "seconds": round(seconds, 2), "results": results}


def judged(options: Sequence[str], store: Path, *, timeout_s: float) -> dict[str, Any]:
    """Return ``run_once``. Raises RaftmonError with the run's last output and exit status if it left no folder."""
    row = run_once(options, store, timeout_s=timeout_s)
    if row["path"] is None:
        error = RaftmonError(row["sentence"])
        error.exit_status = row["exit_status"] or EXIT_INTERNAL
        raise error
    return row


def _ended(process: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
    """End the run with SIGTERM, then with SIGKILL, which also ends its sandbox. Return its output and errors."""
    process.send_signal(signal.SIGTERM)
    try:
        return process.communicate(timeout=_GRACE_S)
    except subprocess.TimeoutExpired:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        return process.communicate()


def row_of(results: Mapping[str, Any]) -> dict[str, Any]:
    """Return the row of a run's results. The caller sets ``exit_status`` and ``seconds``."""
    clients = results.get("clients") or {}
    outages = [one.get("ms", 0.0) for one in results.get("outages") or []]
    before, after = ((results.get(name) or {}).get("term") for name in ("leader_before", "leader_after"))  # 0 is none
    monitor = results.get("monitor") or {}
    sentences = results.get("sentences") or [results.get("error") or ""]
    telling = (one for word in ("invalid", "unknown") for one in sentences if one.startswith(word))
    return {
        **dict.fromkeys(COLUMNS),
        "verdict": results.get("valid", "unknown") if not results.get("error") else "error",
        "sentence": next(telling, sentences[0]),
        **{name: clients.get(name) for name in ("ok", "fail", "info")},
        **{name: clients.get(f"all_{name}") for name in ("p50_ms", "p99_ms")},
        "outage_ms": max(outages, default=0.0) if "outages" in results else None,
        "terms": after - before if before and after else None,
        "disturbed": bool(monitor.get("disturbed")) and results.get("valid") == "unknown",
        "path": results.get("path"),
    }


Row = dict[str, Any]
DASK_RETRIES = 3
_LOOK_S = 60.0  # interval between checks for new workers


class LocalWorkers:
    """Up to ``jobs`` runs at a time on this machine.

    If a verdict is *unknown* because raftmon itself was too slow during parallel runs, the run is repeated alone. From
    then on, one run fewer is executed at a time. Parallel runs therefore never cost a verdict. ``say`` gets a message.
    """

    def __init__(self, jobs: int, say: Callable[[str], None], once: Callable[..., Row] = run_once) -> None:
        if jobs < 1:
            raise InputError(f"--jobs is {jobs}: give 1 or more")
        self.jobs = jobs
        self._say = say
        self._once = once

    def run(self, cells: Sequence[Cell], store: Path, timeout_s: float) -> Iterator[tuple[Cell, Row]]:
        """Yield every cell once with its row, in the order in which the runs end."""
        return side_by_side(
            cells,
            lambda: self.jobs,
            lambda cell: self._once(cell.options, store, timeout_s=timeout_s),
            spoiled=self._disturbed,
        )

    def _disturbed(self, cell: Cell, row: Row) -> bool:
        if row.get("disturbed"):
            self.jobs = max(1, self.jobs - 1)
            self._say(f"{cell.key}: disturbed by the runs beside it; {self.jobs} at once from now on")
        return bool(row.get("disturbed"))


@contextlib.contextmanager
def worker_folder(purpose: str) -> Iterator[Path]:
    """On a Dask worker, yield a temporary folder. It is removed with the worker, even if the worker is killed."""
    import distributed

    here = distributed.get_worker().local_directory
    with tempfile.TemporaryDirectory(prefix=f"raftmon-{purpose}-", dir=here) as folder:
        yield Path(folder)


def done_far_away(options: tuple[str, ...], timeout_s: float) -> tuple[Row, bytes]:
    """Execute one run on a worker. Return its row, and its folder without node data as a zip file (may be empty)."""
    with worker_folder("task") as folder:
        row = run_once(options, folder / "store", timeout_s=timeout_s)
        row.pop("results", None)
        if not row.get("path"):
            return row, b""
        packed = folder / "run.zip"
        pack(RunFolder(Path(row["path"])), packed)
        return row, packed.read_bytes()


class DaskWorkers:
    """Executes runs on the workers of a Dask scheduler: ``tcp://HOST:PORT``, or ``local:N`` for N local processes."""

    def __init__(self, where: str, say: Callable[[str], None]) -> None:
        try:
            import dask
            import distributed
        except ImportError as error:
            raise InputError("--dask needs the extra: pip install 'raftmon[dask]'") from error
        self._say = say
        self._stack = contextlib.ExitStack()
        self._distributed = distributed
        if where.startswith("local:"):
            if not where[6:].isdigit() or not 1 <= int(where[6:]) <= 1000:
                raise InputError(f"--dask {where}: write local:4 for 4 worker processes")
            folder = self._stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmon-dask-"))
            self._stack.enter_context(dask.config.set(temporary_directory=folder))
            with _deaf_to_ctrl_c():
                cluster = distributed.LocalCluster(
                    n_workers=int(where[6:]),
                    threads_per_worker=1,
                    processes=True,
                    dashboard_address=None,
                    local_directory=folder,
                    silence_logs=40,
                    host="127.0.0.1",
                )
            self._stack.callback(cluster.close)
            where = cluster.scheduler_address
        try:
            self.client = self._stack.enter_context(distributed.Client(where, timeout="10s", set_as_default=False))
        except (OSError, TimeoutError, ValueError) as error:
            self._stack.close()
            raise InputError(f"--dask {where}: no scheduler answers there ({error})") from error

    def run(self, cells: Sequence[Cell], store: Path, timeout_s: float) -> Iterator[tuple[Cell, Row]]:
        """See ``LocalWorkers``. Each row's ``path`` is the folder into which the run was unpacked in ``store``."""
        again: list[Cell] = []
        for cell, future in self.stream(done_far_away, ((cell, (cell.options, timeout_s)) for cell in cells)):
            row = _brought(future, store, keep_disturbed=False)
            if row.get("disturbed"):
                self._say(f"{cell.key}: disturbed by what ran beside it; to be done again alone")
                again.append(cell)
            else:
                yield cell, row
        for cell in again:
            yield cell, self.once(cell.options, store, timeout_s=timeout_s)

    @property
    def count(self) -> int:
        """Return the current number of workers, at least 1."""
        return max(1, len(self.client.scheduler_info(n_workers=-1)["workers"]))

    def stream(
        self, do: Callable[..., Any], tasks: Iterator[tuple[T, tuple[Any, ...]]], within_s: float = math.inf
    ) -> Iterator[tuple[T, Any]]:
        """Execute ``do(*arguments)`` on the workers for each task, which is (identification, arguments).

        Yields the identification of each task that has ended, with its future. Tasks that still run after ``within_s``
        are cancelled.
        """
        on: dict[Any, T] = {}
        deadline = time.monotonic() + within_s
        try:
            while (left_s := deadline - time.monotonic()) > 0:
                for what, arguments in itertools.islice(tasks, max(0, self.count - len(on))):
                    on[self.client.submit(do, *arguments, pure=False, retries=DASK_RETRIES)] = what
                if not on:
                    return
                ended: list[Any] = []
                with contextlib.suppress(TimeoutError), self.client.as_current():
                    wait_s = min(left_s, _LOOK_S)
                    ended += self._distributed.wait(list(on), timeout=wait_s, return_when="FIRST_COMPLETED").done
                for future in ended:
                    yield on.pop(future), future
        finally:
            self.client.cancel(list(on))

    def once(self, options: Sequence[str], store: Path, *, timeout_s: float) -> Row:
        """Execute ``run_once`` on a worker, and copy the run's folder into ``store``. Any thread may call this."""
        task = self.client.submit(done_far_away, tuple(options), timeout_s, pure=False, retries=DASK_RETRIES)
        row = _brought(task, store)
        return {**row, "results": RunFolder(Path(row["path"])).load(RESULTS) if row.get("path") else None}

    def close(self) -> None:
        """Disconnect from the scheduler, and end the local workers."""
        self._stack.close()


Workers = LocalWorkers | DaskWorkers


@contextlib.contextmanager
def _deaf_to_ctrl_c() -> Iterator[None]:
    """Let processes that are started inside ignore SIGINT. This process handles Ctrl-C; they would print tracebacks."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)


def _brought(future: Any, store: Path, *, keep_disturbed: bool = True) -> Row:
    """Return the row of a task that ended. Its run's folder is put into the store, unless the run will be repeated."""
    error = future.exception()
    if error is not None:
        return {"verdict": "error", "sentence": f"{type(error).__name__}: {error}", "disturbed": False}
    row, archive = future.result()
    if archive and (keep_disturbed or not row["disturbed"]):
        with tempfile.NamedTemporaryFile(suffix=".zip") as file:
            file.write(archive)
            file.flush()
            try:
                folder = unpack(Path(file.name), store)
            except InputError as error:
                raise RaftmonError(f"a worker sent data that are not a run folder: {error}") from error
        if not folder.is_run:
            raise RaftmonError("a worker sent data that are not a run folder")
        row["path"] = str(folder.path)
    return dict(row)


@contextlib.contextmanager
def dask_workers(where: str | None, say: Callable[[str], None]) -> Iterator[DaskWorkers | None]:
    """Yield Dask's workers if an address is given, else None."""
    with contextlib.nullcontext() if where is None else contextlib.closing(DaskWorkers(where, say)) as pool:
        yield pool


@contextlib.contextmanager
def workers(dask: str | None, jobs: int | None, say: Callable[[str], None]) -> Iterator[Workers]:
    """Yield Dask's workers if an address is given, else threads: ``jobs``, by default one per four cores."""
    with dask_workers(dask, say) as pool:
        yield pool or LocalWorkers(max(1, (psutil.cpu_count() or 1) // 4) if jobs is None else jobs, say)
