"""Trials on Dask's workers: those of a worker that dies are done by another, and every run comes back once."""

import os
import signal
from concurrent.futures import CancelledError, ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from raftmon.driver.storage.recording import Recording
from raftmon.driver.tools.trials.matrix import Cell, Matrix
from raftmon.driver.tools.trials.run_trial import RunTrial
from raftmon.driver.tools.trials.sweep import open_sweep
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import until

pytestmark = pytest.mark.slow
MATRIX = Matrix(systems=("memory",), repeat=4, options=("--duration", "1s", "--rate", "100", "--clients", "2"))


def make_trial(*options: str) -> RunTrial:
    return RunTrial(cell=Cell(options=("--system", "memory", *options)), time_limit_s=900)


def test_two_workers_one_killed_every_run_once(tmp_path: Path) -> None:
    told: list[str] = []
    with TrialPool(tmp_path, dask="local:2") as pool, open_sweep(tmp_path, "s", MATRIX, resume=False) as sweep:
        pids = list(pool.dask.run(os.getpid).values())
        for cell, _, _ in sweep.run(pool, [RunTrial(cell=cell, time_limit_s=60) for cell in sweep.list_cells()]):
            told.append(cell.key)
            if len(told) == 1:
                os.kill(pids[0], signal.SIGKILL)
        rows = [row for _, row in sweep.read_entries()]

    assert len(told) == len(set(told)) == len(rows) == MATRIX.count
    assert {row.verdict for row in rows} == {"valid"}, rows
    assert all(Path(row.path).is_relative_to(tmp_path) for row in rows)
    assert all(len(Recording.open(Path(row.path)).history) for row in rows)


def test_a_run_is_repeated_if_its_host_dies_before_the_result_is_fetched(tmp_path: Path, monkeypatch) -> None:
    import distributed

    fetch = distributed.Future.result

    def kill_and_fetch(future, *arguments):
        if pids:
            assert future.status == "finished"
            os.kill(pids.pop(), signal.SIGKILL)
        return fetch(future, *arguments)

    with TrialPool(tmp_path, jobs=5, dask="local:1") as pool:
        assert pool.jobs == 1
        pids = list(pool.dask.run(os.getpid).values())
        monkeypatch.setattr(distributed.Future, "result", kill_and_fetch)
        row = pool.execute(make_trial("--duration", "1s"))
    assert (row.verdict, pids) == ("valid", [])


def test_what_fails_on_a_worker_is_given_back_and_closing_ends_a_run(tmp_path: Path) -> None:
    with ThreadPoolExecutor(1) as threads, TrialPool(tmp_path, dask="local:1") as pool:
        row = pool.execute(make_trial("\0"))
        assert (row.verdict, row.sentence) == ("error", "ValueError: embedded null byte")

        (host,) = map(psutil.Process, pool.dask.run(os.getpid).values())
        endless = threads.submit(pool.execute, make_trial("--duration", "10m", "--rate", "1"))
        assert until(host.children, 120)
        run = host.children()[0]

    assert not run.is_running()
    with pytest.raises(CancelledError):
        endless.result()


def test_a_wrong_address_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="write local:4"):
        TrialPool(tmp_path, dask="local:many")
