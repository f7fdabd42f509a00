"""Ctrl-C ends a search with what it has found so far, and nothing is left of its clusters."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.driver.tools.search.messages.records import ClusterRequest, ClusterResult, StopSignal
from raftmon.driver.tools.search.messages.worker import MessageWorker
from raftmon.driver.tools.trials.worker import WorkerSite
from raftmon.setup.util.waiting import eventually
from tests.driver.tools.search.messages.test_lanes import ETCD, finding, result, search_locally
from tests.support.command_line import command_line


@pytest.fixture(autouse=True)
def heard() -> Iterator[None]:
    """Who is started in the background ignores Ctrl-C, and so do all whom it starts."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def test_each_cluster_ends_and_its_findings_are_told(tmp_path: Path) -> None:
    def waits() -> bool:
        stack = traceback.extract_stack(sys._current_frames()[threading.main_thread().ident or 0])
        return any(frame.filename.endswith("futures/_base.py") for frame in stack)

    def search(request: ClusterRequest) -> ClusterResult:
        if request.seed == 3:
            eventually(waits, "the main thread to wait for both")
            os.kill(os.getpid(), signal.SIGINT)
        eventually(request.stop.is_aborted, "the order to end")
        return result(5, 1.0, None, *[finding(7)][: request.seed == 4])

    searched = search_locally(search, tmp_path, lanes=2)
    assert (searched.schedules, searched.stopped) == (10, "it was interrupted")
    assert searched.found == [finding(7)]


@pytest.mark.servers
def test_a_cluster_that_has_not_started_is_not_waited_for(tmp_path: Path) -> None:
    stop = StopSignal(tmp_path / "stop")
    stop.abort()
    worker = MessageWorker("search", WorkerSite(tmp_path / "store"))
    searched = worker.execute(ClusterRequest(ETCD, 3, stop=stop), lambda _text: None)
    assert (searched.schedules, searched.stopped) == (0, None)
    assert not list((tmp_path / "store").glob("search/2*"))


@pytest.mark.servers
def test_in_a_terminal(tmp_path: Path) -> None:
    with (tmp_path / "said").open("wb") as said:
        process = subprocess.Popen(
            command_line("search", "--only", "orders", "--seed", 1, "--minutes", 5),
            cwd=tmp_path,
            stdout=said,
            stderr=said,
            start_new_session=True,
        )
    try:
        eventually(lambda: "three nodes" in (tmp_path / "said").read_text(), "a cluster", 120.0)
        os.killpg(process.pid, signal.SIGINT)  # as a terminal does: each process that it started hears of it
        assert process.wait(60) == 2
    finally:
        process.kill()
        process.wait()
    assert "ended early: it was interrupted" in (tmp_path / "said").read_text()
    assert [one.name for one in (tmp_path / "store").iterdir()] == ["explore-etcd-register"]
