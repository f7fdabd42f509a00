"""Starts a search over faults: chooses the possible faults, opens the corpus, and runs the engine."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random

from raftmon.adapters.hooks import CRASH, POWER_CUT, hooks
from raftmon.adapters.registry import system, system_kind
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.registry import fault_kind
from raftmon.driver.run.faults.schedule import PlannedFault, fault_and_options, schedule_text
from raftmon.driver.run.plan import make_plan, provide
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.search.corpus import Corpus, lock_corpus
from raftmon.driver.tools.search.engine.budget import Budget
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.report import (
    check_scenario_file,
    unused_path,
)
from raftmon.driver.tools.search.faults.config import FaultSearchConfig, FaultSearchResult
from raftmon.driver.tools.search.faults.generator import POOL, TRIGGERS, FaultGenerator, Schedule
from raftmon.driver.tools.search.faults.search import FaultFinding, FaultSearch, FaultTriage
from raftmon.driver.tools.search.faults.worker import FaultWorker
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.driver.tools.trials.worker import Say, say_nothing
from raftmon.setup.errors import InputError
from raftmon.setup.util.atomic_write import write_whole


def search_faults(config: FaultSearchConfig, say: Say = say_nothing) -> FaultSearchResult:
    """Search with fault schedules, as ``raftmon explore`` does. ``say`` gets progress messages.

    Raises InputError if the configuration is impossible, and RaftmonError if no cluster starts.
    """
    check_store(config.store)
    if config.output is not None:
        check_scenario_file(config.output)

    run = config.run
    kinds = possible_pool(run, config.faults)
    folder = config.store / (run.name or f"explore-{run.system_name}-{run.workload}")
    with lock_corpus(folder, fresh=config.fresh):
        return _search_on_clusters(config, Corpus.open(folder, Schedule.reader(run.duration_s)), kinds, say)


def _search_on_clusters(
    config: FaultSearchConfig, corpus: Corpus[Schedule], kinds: list[tuple[str, dict[str, str]]], say: Say
) -> FaultSearchResult:
    run = config.run
    # A cluster gets the disks and spare nodes that its planned faults need, so plan one of each kind.
    all_faults = schedule_text([_sample_fault(name, options) for name, options in kinds])
    cluster_config = replace(run, name=None, faults=all_faults)
    provide(make_plan(cluster_config))
    known = f"{len(corpus.states)} states and {len(corpus.kept)} schedules known"
    say(f"seed {run.seed}, {len(kinds)} kinds of fault, {known}")

    nodes = tuple(f"n{number}" for number in range(1, run.nodes + 1))
    triggers = possible_triggers(run, kinds)
    generator = FaultGenerator(kinds, run.duration_s, Random(run.seed), triggers, nodes, deal=not config.blind)

    start_worker = partial(FaultWorker, cluster_config)
    with (
        TrialPool(config.store, say, dask=config.dask) as runs,
        WorkerPool(start_worker, runs.jobs, config.store, dask=runs.dask) as clusters,
    ):
        search = FaultSearch(config, corpus, generator, clusters, runs, say)
        return run_fault_search(search, count_workers=None if runs.dask is None else partial(runs.resize, clusters))


def run_fault_search(
    search: FaultSearch, clock: Callable[[], float] = time.monotonic, count_workers: Callable[[], int] | None = None
) -> FaultSearchResult:
    """Run the engine with one lane per worker, and summarize the result. ``count_workers`` is that of ``Engine``."""
    config = search.config
    corpus = search.corpus
    states_before = len(corpus.states)

    def write_scenario(finding: FaultFinding) -> None:
        if config.output is not None and finding.repeatable:
            write_whole(unused_path(config.output), search.to_scenario(finding))

    engine = Engine(
        search,
        Budget(config.minutes * 60, shrink_s=(config.shrink_minutes or 0.0) * 60, clock=clock),
        triage=partial(FaultTriage, search),
        lanes=search.pool.size,
        on_finding=write_scenario,
        cancel_trials=search.pool.cancel,
        count_workers=count_workers,
    )
    engine.run()

    return FaultSearchResult(
        corpus=str(corpus.folder),
        seed=config.run.seed,
        trials=engine.result.trials,
        clusters=search.pool.starts,
        seconds=round(clock() - engine.began_at, 1),
        states=len(corpus.states),
        new=len(corpus.states) - states_before,
        schedules=len(corpus.kept),
        findings=search.violations,
        incidents=search.incidents,
        curve=corpus.curve,
    )


def _sample_fault(name: str, options: Mapping[str, str]) -> PlannedFault:
    """Return a fault of this kind that fits into every trial. It is planned, but never injected."""
    return PlannedFault(name, start_s=0.1, stop_s=0.2, options=options)


def possible_pool(config: RunConfig, names: tuple[str, ...] | None = None) -> list[tuple[str, dict[str, str]]]:
    """Return (name, options) of the faults that this cluster supports, out of ``names`` or else the default pool.

    Raises InputError if one of ``names`` is not supported, or if no fault is left.
    """
    adapter = system(config.system, config.adapter_options())
    kind_of = partial(fault_kind, nodes=tuple(f"n{number}" for number in range(1, config.nodes + 1)))
    wanted = POOL if names is None else [fault_and_options(name, kind_of) for name in names]
    if names is None and system_kind(config.system).server_is_command:
        # Do not report the loss of data in a fault that the system does not claim to survive.
        unclaimed = {CRASH, POWER_CUT}.difference(hooks(adapter).survives)
        wanted = [(name, dict(options)) for name, options in wanted if kind_of(name).hard not in unclaimed]

    # A fault is supported if a run with it can be planned.
    possible = []
    for name, options in wanted:
        fault = _sample_fault(name, options)
        try:
            make_plan(replace(config, faults=schedule_text([fault])), adapter)
        except InputError:
            if names is not None:
                raise
            continue
        possible.append((name, dict(options)))

    if not possible:
        raise InputError(f"--faults: none of them can be done to {config.system} with {config.nodes} nodes")
    return possible


def possible_triggers(config: RunConfig, pool: Sequence[tuple[str, dict[str, str]]]) -> list[str]:
    """Return the triggers that faults can wait for. Empty if the monitor does not decode messages live."""
    adapter = system(config.system, config.adapter_options())
    possible = []
    for when in TRIGGERS:
        # A trigger is supported if a run can be planned in which any fault waits for it.
        name, options = pool[0]
        with contextlib.suppress(InputError):
            fault = PlannedFault(name, start_s=0.0, stop_s=0.2, options=options, when=when)
            make_plan(replace(config, faults=schedule_text([fault])), adapter)
            possible.append(when)
    return possible
