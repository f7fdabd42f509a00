"""Workers of Dask that join late get work."""

import sys
import time

import pytest

from raftmon.driver.run.config import RunConfig
from raftmon.driver.tools.search.faults import runner
from raftmon.driver.tools.search.faults.config import FaultSearchConfig
from raftmon.driver.tools.search.faults.executor import FaultTrialResult
from raftmon.driver.tools.search.faults.search import FaultSearch
from raftmon.driver.tools.trials.dask_client import connect_dask
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.worker import Worker
from raftmon.setup.util.waiting import until

pytestmark = pytest.mark.slow


class HostWorker(Worker):
    """Reports the address of its host as the only state that a trial reached."""

    def __init__(self, *_arguments):
        import distributed  # `make test` collects this module without Dask

        self.host = distributed.get_worker().address

    def execute(self, request, say):
        time.sleep(0.1)
        return FaultTrialResult(states=frozenset({self.host}))


@pytest.fixture
def hosts(tmp_path, monkeypatch, pytestconfig):
    """Yield a scheduler with one worker process."""
    monkeypatch.syspath_prepend(pytestconfig.rootpath)  # for the workers to import this module
    with pytest.importorskip("distributed").LocalCluster(
        n_workers=1,
        threads_per_worker=1,
        processes=True,
        host="127.0.0.1",
        dashboard_address=None,
        scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},
        local_directory=str(tmp_path),
    ) as hosts:
        yield hosts


def test_an_exploration_uses_a_worker_that_joins_after_its_first_trial(hosts, tmp_path, monkeypatch):
    class UntilBothWorked(FaultSearch):
        def observe(self, trial):
            if trial.number == 1:
                hosts.scale(2)
            return super().observe(trial)

        def is_finished(self, result):
            return len(self.corpus.states) == 2

    monkeypatch.setattr(runner, "FaultWorker", HostWorker)
    monkeypatch.setattr(runner, "FaultSearch", UntilBothWorked)
    monkeypatch.setattr(runner, "provide", lambda _plan: None)
    run = RunConfig(server=sys.executable, seed="1")
    config = FaultSearchConfig(
        run=run, faults=("halves",), minutes=2, dask=hosts.scheduler_address, store=tmp_path / "store"
    )
    assert runner.search_faults(config).states == 2


def test_one_of_two_workers_on_a_host_moves_to_a_new_host(hosts, tmp_path):
    with (
        connect_dask(hosts.scheduler_address) as client,
        WorkerPool(HostWorker, 2, tmp_path, dask=client, affinity=str) as pool,
    ):

        def count_used_hosts():
            return len(pool.execute("first").states | pool.execute("second").states)

        assert count_used_hosts() == 1
        hosts.scale(2)
        assert until(lambda: count_used_hosts() == 2, 120)
        assert pool.starts == 3
