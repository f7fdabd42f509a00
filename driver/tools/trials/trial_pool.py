"""Executes the trials of every command that repeats runs: on this machine, or on Dask.

A sweep, a comparison, a reproduction and a bisection differ in which runs they want, and in what they conclude. It is
tempting to let each of them start its own processes, because that takes only a few lines. But the hard parts are the
same for all. Runs on one machine disturb each other. Another machine may die, and keeps the folder that the user wants
to open. Ctrl-C must end every cluster, wherever it runs.

So a command only describes its trials. The pool returns a row for each, and puts the run's folder into the user's
store. A ``Ledger`` keeps the rows, and thereby knows which trials an interrupted command still lacks:

    with TrialPool(store, say, jobs=2) as pool:
        for trial, row in pool.map(ledger.select_missing(trials)):
            ledger.add(trial.cell, row)
"""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import CancelledError
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeVar

from msgspec.structs import replace

from raftmon.driver.analysis.exports.archive import pack, unpack
from raftmon.driver.quantities import check_count
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.trials.dask_client import DASK_RETRIES, connect_dask, count_hosts
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.rows import RunRow
from raftmon.driver.tools.trials.scheduling import side_by_side
from raftmon.driver.tools.trials.trial import Launcher, Trial
from raftmon.driver.tools.trials.worker import Say, Worker, WorkerSite, say_nothing
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.process.limits import count_processors

AnyTrial = TypeVar("AnyTrial", bound=Trial)
_CPUS_PER_RUN = 4


class TrialPool:
    """Executes up to ``jobs`` trials at a time, by default one per four cores. ``say`` gets messages about retries.

    With the address ``dask``, each of Dask's workers executes one trial at a time instead. Raises InputError.
    """

    def __init__(self, store: Path, say: Say = say_nothing, *, jobs: int | None = 1, dask: str | None = None) -> None:
        check_count("--jobs", jobs)
        self.store = store
        self._say = say
        self._connection = contextlib.ExitStack()
        self.dask: Any = self._connection.enter_context(connect_dask(dask))
        """The client of Dask, or None."""
        size = jobs or max(1, count_processors() // _CPUS_PER_RUN)
        self._workers = WorkerPool(_TrialWorker, size, store, dask=self.dask, retries=DASK_RETRIES)
        self.resize()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def jobs(self) -> int:
        """The number of trials that may run at a time."""
        return self._workers.size

    def resize(self, *other_pools: WorkerPool[Any, Any]) -> int:
        """Fit this pool and ``other_pools`` to Dask's workers, which join and leave. Return ``jobs``."""
        if self.dask is not None:
            hosts = count_hosts(self.dask)
            for pool in (self._workers, *other_pools):
                pool.size = hosts
        return self.jobs

    def execute(self, trial: Trial) -> RunRow:
        """Wait for a worker, and return the trial's row. Any thread may call this. A failed trial has a row, too."""
        try:
            row, archive = self._workers.execute(trial)
        except RaftmonError as error:
            return trial.describe_failure(error)
        except Exception as error:
            if self.dask is None or isinstance(error, CancelledError):
                raise
            # The failure of one machine does not end the command.
            return trial.describe_failure(RaftmonError(f"{type(error).__name__}: {error}"))
        return replace(row, path=str(_unpack_run(archive, self.store).path)) if archive else row

    def map(self, trials: Iterable[AnyTrial]) -> Iterator[tuple[AnyTrial, RunRow]]:
        """Yield every trial once with its row, in the order in which they end.

        A trial that others may have spoiled is repeated alone at the end, and the second row counts. Parallel runs
        therefore never cost a verdict. The retry is left out if the same trial with another seed has failed alone.
        """
        hopeless: set[tuple[str, ...]] = set()
        for trial, row in side_by_side(
            trials,
            self.resize,
            self.execute,
            alone=lambda trial: trial.alone,
            spoiled=self._plan_retry,
            worth=lambda trial: trial.cell.combination not in hopeless,
        ):
            if trial.may_be_spoiled(row) and not row.disturbed:  # a disturbance may pass
                hopeless.add(trial.cell.combination)
            yield trial, row

    def close(self) -> None:
        """End the trials that still run, and wait for that. Then disconnect from Dask."""
        with self._connection:
            self._workers.cancel()
            self._workers.close()
            self._workers.wait_until_idle()  # a busy worker needs the connection to end its run

    def _plan_retry(self, trial: Trial, row: RunRow) -> bool:
        """Return whether a trial that ran beside others is to be repeated. If raftmon was too slow, run fewer."""
        if not trial.may_be_spoiled(row):
            return False

        message = f"{trial.cell.key}: {'disturbed' if row.disturbed else row.verdict} beside other runs"
        message += ", and will be repeated alone"
        if row.disturbed and self.dask is None:
            self._workers.size = max(1, self.jobs - 1)
            message += f"; {self.jobs} at once from now on"
        self._say(message)
        return True


class _FinishedTrial(NamedTuple):
    """A trial's row. From another machine, its folder comes along as a zip file, without the nodes' data."""

    row: RunRow
    archive: bytes = b""


class _TrialWorker(Worker[Trial, _FinishedTrial]):
    """Executes trials. On another machine, it keeps nothing of them."""

    def __init__(self, site: WorkerSite) -> None:
        self._site = site
        self._launcher = Launcher()

    def execute(self, request: Trial, say: Say) -> _FinishedTrial:
        if not self._site.remote:
            return _FinishedTrial(request.execute(self._site.folder, self._launcher))

        with tempfile.TemporaryDirectory(dir=self._site.folder) as folder:
            row = request.execute(Path(folder, "store"), self._launcher)
            if not row.path:
                return _FinishedTrial(row)
            archive = Path(folder, "run.zip")
            pack(RunFolder(Path(row.path)), archive, private_data=True)  # it goes to the user's own store
            return _FinishedTrial(row, archive.read_bytes())

    def kill(self) -> None:
        self._launcher.kill()

    def close(self) -> None:
        self._launcher.close()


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
