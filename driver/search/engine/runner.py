"""Runs a search that has no workers of its own on a pool, locally or on Dask."""

from __future__ import annotations

import copy
from functools import partial
from pathlib import Path

from raftmon.driver.quantities import check_count
from raftmon.driver.search.engine.budget import Budget
from raftmon.driver.search.engine.loop import Engine
from raftmon.driver.search.engine.records import Case, Finding, Result, SearchResult
from raftmon.driver.search.engine.report import check_scenario_file, unused_path, write_scenario_file
from raftmon.driver.search.engine.search import Search
from raftmon.driver.trials.campaign import DASK_RETRIES, dask_workers
from raftmon.driver.trials.pool import WorkerPool
from raftmon.driver.trials.worker import Say, Worker, WorkerSite, say_nothing


class _SearchWorker(Worker[Case, Result]):
    """Executes cases with its own copy of a search."""

    def __init__(self, search: Search[Case, Result], _site: WorkerSite) -> None:
        self._search = copy.deepcopy(search)

    def execute(self, request: Case, say: Say) -> Result:
        return self._search.execute(request)


def run_search(
    search: Search[Case, Result],
    budget: Budget,
    *,
    jobs: int = 1,
    dask: str | None = None,
    output: Path | None = None,
    say: Say = say_nothing,
) -> SearchResult[Case, Result]:
    """Run a search on ``jobs`` workers, each with its own copy of it. Raises InputError for a wrong argument.

    ``dask`` is ``tcp://HOST:PORT`` or ``local:N``. The search, its cases and its results are then pickled. The scenario
    of a repeatable finding is written to ``output``. Those of further findings get a number.
    """
    check_count("jobs", jobs)
    if output is not None:
        check_scenario_file(output)

    def write_scenario(finding: Finding[Case, Result]) -> None:
        if output is not None and finding.repeatable:
            write_scenario_file(search.to_scenario(finding), unused_path(output))

    # Workers start at any time. They must not copy the search while a lane changes it.
    start_worker = partial(_SearchWorker, copy.deepcopy(search))
    with dask_workers(dask, say) as hosts:
        client = None if hosts is None else hosts.client
        with WorkerPool[Case, Result](start_worker, jobs, Path.cwd(), dask=client, retries=DASK_RETRIES) as pool:
            engine = Engine(
                search,
                budget,
                lanes=jobs,
                triage_jobs=jobs,
                say=say,
                on_finding=write_scenario,
                cancel_trials=pool.cancel,
                execute=pool.execute,
            )
            return engine.run()
