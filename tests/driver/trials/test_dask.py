"""Runs on Dask workers: what a worker that dies had in hand is done by another, and every run comes back once."""

import contextlib
import os
import signal
from concurrent.futures import CancelledError, ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.trials.campaign import DaskWorkers
from raftmon.driver.trials.matrix import Matrix
from raftmon.driver.trials.sweep import open_sweep
from raftmon.setup.errors import InputError
from raftmon.setup.util.waiting import until

MATRIX = Matrix(systems=("memory",), repeat=4, options=("--duration", "1s", "--rate", "100", "--clients", "2"))


@pytest.mark.slow
def test_two_workers_one_killed_every_run_once(tmp_path: Path) -> None:
    pool = DaskWorkers("local:2", lambda _text: None)
    sweep = open_sweep(tmp_path, "s", MATRIX, resume=False)
    pids = list(pool.client.run(os.getpid).values())
    told: list[str] = []

    def say(cell, row, _where) -> None:
        told.append(cell.key)
        if len(told) == 1:
            os.kill(pids[0], signal.SIGKILL)

    try:
        sweep.run(pool, tmp_path, 60.0, "all", say)
    finally:
        pool.close()
    rows = sweep.rows()
    sweep.close()
    assert len(told) == len(set(told)) == len(rows) == MATRIX.count
    assert {row["verdict"] for row in rows} == {"valid"}, rows
    assert all(len(read_history(Path(row["path"]))) for row in rows)


@pytest.mark.slow
def test_a_run_is_repeated_if_its_host_dies_before_the_result_is_fetched(tmp_path: Path, monkeypatch) -> None:
    import distributed

    pool = DaskWorkers("local:1", lambda _text: None)
    pids = list(pool.client.run(os.getpid).values())
    fetch = distributed.Future.result

    def kill_and_fetch(future, *arguments):
        if pids:
            assert future.status == "finished"
            os.kill(pids.pop(), signal.SIGKILL)
        return fetch(future, *arguments)

    monkeypatch.setattr(distributed.Future, "result", kill_and_fetch)
    with contextlib.closing(pool):
        row = pool.once(["--system", "memory", "--duration", "1s", "--fault", "none"], tmp_path, timeout_s=60)
    assert (row.verdict, pids) == ("valid", [])


@pytest.mark.slow
def test_what_fails_on_a_worker_is_given_back_and_closing_ends_a_run(tmp_path: Path) -> None:
    pool = DaskWorkers("local:1", lambda _text: None)
    with ThreadPoolExecutor(1) as threads, contextlib.closing(pool):
        row = pool.once(["\0"], tmp_path, timeout_s=60)
        assert (row.verdict, row.sentence) == ("error", "ValueError: embedded null byte")

        (host,) = map(psutil.Process, pool.client.run(os.getpid).values())
        options = ["--system", "memory", "--duration", "10m", "--rate", "1"]
        endless = threads.submit(pool.once, options, tmp_path, timeout_s=900)
        assert until(host.children, 120)
        run = host.children()[0]

    assert not run.is_running()
    with pytest.raises(CancelledError):
        endless.result()


@pytest.mark.slow
def test_an_address_where_nobody_answers_is_said() -> None:
    with pytest.raises(InputError, match="write local:4"):
        DaskWorkers("local:many", lambda _text: None)


@pytest.mark.slow
def test_a_run_on_a_worker_comes_back_with_its_results(tmp_path: Path) -> None:
    pool = DaskWorkers("local:1", lambda _text: None)
    try:
        assert pool.count == 1
        row = pool.once(["--system", "memory", "--duration", "1s", "--fault", "none"], tmp_path, timeout_s=60)
    finally:
        pool.close()
    assert row.verdict == "valid"
    assert row.results["valid"] == "valid"
    assert Path(row.path).is_relative_to(tmp_path)
