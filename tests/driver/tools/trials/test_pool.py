"""A pool reuses, replaces and cancels its workers, on this machine and on Dask."""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from concurrent.futures import CancelledError, ThreadPoolExecutor
from pathlib import Path

import pytest

from raftmon.driver.tools.trials.dask_client import connect_dask
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.sandbox_worker import SandboxWorker, tell
from raftmon.driver.tools.trials.worker import Say, Worker, WorkerSite
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.waiting import until


@pytest.fixture(autouse=True)
def importable_tests(monkeypatch: pytest.MonkeyPatch, pytestconfig: pytest.Config) -> None:
    """Let other processes import the workers of this module."""
    monkeypatch.syspath_prepend(pytestconfig.rootpath)


class SiteWorker(Worker[Path, WorkerSite]):
    """Responds with its site. A request is a file that it creates, and whose name says what else to do."""

    def __init__(self, site: WorkerSite) -> None:
        self.site = site
        self.killed = threading.Event()

    def execute(self, request: Path, say: Say) -> WorkerSite:
        is_first_time = not request.exists()
        request.touch()
        if request.name == "die" and is_first_time:
            os._exit(1)
        if request.name == "fail" or (request.name == "block" and self.killed.wait(120)):
            raise InputError("no response")
        self.reusable = request.name != "retire"
        return self.site

    def kill(self) -> None:
        self.killed.set()


def check_life_cycle(pool: WorkerPool[Path, WorkerSite], folder: Path) -> None:
    assert [pool.execute(folder / name).generation for name in ("a", "retire", "a")] == [1, 1, 2]
    with pytest.raises(InputError, match="no response"):
        pool.execute(folder / "fail")
    assert pool.execute(folder / "a").generation == 3

    with ThreadPoolExecutor(1) as threads:
        blocked = threads.submit(pool.execute, folder / "block")
        assert until((folder / "block").exists, 60)
        assert pool.execute(folder / "a").number == 2
        pool.cancel()
        with pytest.raises(CancelledError):
            blocked.result()
    with pytest.raises(CancelledError):
        pool.execute(folder / "a")
    assert pool.starts == 4


def test_local_workers_are_reused_replaced_and_cancelled(tmp_path: Path) -> None:
    with WorkerPool(SiteWorker, 2, tmp_path) as pool:
        check_life_cycle(pool, tmp_path)


def test_a_request_prefers_the_worker_with_its_affinity(tmp_path: Path) -> None:
    with WorkerPool(SiteWorker, 2, tmp_path, affinity=lambda request: request.name) as pool:
        assert [pool.execute(tmp_path / name).number for name in "abbaca"] == [1, 2, 2, 1, 2, 1]


@pytest.mark.slow
def test_workers_on_dask_do_the_same_and_survive_the_death_of_a_host(tmp_path: Path) -> None:
    with connect_dask("local:1") as dask:
        with WorkerPool(SiteWorker, 2, tmp_path, dask=dask) as pool:
            check_life_cycle(pool, tmp_path)

        with WorkerPool(SiteWorker, 1, tmp_path, dask=dask, retries=1) as pool:
            site = pool.execute(tmp_path / "die")
            assert (site.remote, site.generation, site.folder.is_dir()) == (True, 2, True)
        assert until(lambda: not site.folder.exists(), 60)


def number_paths(paths: Iterator[Path]) -> Iterator[WorkerSite]:
    for number, path in enumerate(paths, 1):
        if path.name == "fail":
            raise InputError("no response")
        tell(path.name)
        yield WorkerSite(path, number)


@pytest.mark.sandbox
def test_a_sandbox_keeps_its_state_and_exchanges_records(tmp_path: Path) -> None:
    messages: list[str] = []
    with WorkerPool(lambda _site: SandboxWorker(number_paths), 1, tmp_path) as pool:
        responses = [pool.execute(Path(name), messages.append) for name in "ab"]
        with pytest.raises(RaftmonError, match="no response"):
            pool.execute(Path("fail"))
    assert responses == [WorkerSite(Path("a"), 1), WorkerSite(Path("b"), 2)]
    assert messages == ["a", "b"]
