"""A search runs its programs on Dask's workers."""

from __future__ import annotations

from concurrent.futures import CancelledError, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from raftmon.driver.tools.search.api.program import program_of
from raftmon.driver.tools.search.api.worker import ProgramRunner
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.trials.dask_client import connect_dask
from raftmon.setup.util.waiting import until


def _folders(dask_worker: object) -> list[str]:
    return [str(one) for one in Path(dask_worker.local_directory).glob("raftmon-*")]


@pytest.mark.sandbox
def test_a_worker_keeps_several_clusters_until_the_search_ends(tmp_path: Path, monkeypatch, pytestconfig) -> None:
    monkeypatch.syspath_prepend(pytestconfig.rootpath)  # the worker imports ``_folders``
    write = {"request": "write", "arguments": {"key": "a", "value": 1}}
    program = program_of({"steps": [write, {"fault": "restart"}, write]})
    with connect_dask("local:1") as dask, ThreadPoolExecutor(2) as both:
        with closing(ProgramRunner(Subject("pysyncobj"), tmp_path, 2, dask)) as players:
            for _ in range(2):
                played = list(both.map(players.play, [program] * 2))
                assert [(one.failures, one.made) for one in played] == [([], 1)] * 2
            assert players.pool.starts == 2
            running = both.submit(players.play, program)
            players.cancel()
            with pytest.raises(CancelledError):  # an interruption is no finding
                running.result()
        assert until(lambda: not any(dask.run(_folders).values()), 20)
