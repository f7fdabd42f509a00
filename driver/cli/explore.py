"""Search for bugs with schedules of faults on a running cluster. Schedules that reached a new state of the cluster are
kept and mutated. The search ends after its minutes, or at the first violation.

Exit status: 1 a violation was found, 0 none.

raftmon explore --system nats --server nats@2.9.10 --minutes 10
raftmon explore --system pysyncobj --server pysyncobj@0.3.11 --workload set --minutes 5 --json
"""

from __future__ import annotations

import argparse
import secrets
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from random import Random

from raftmon.driver.analysis.results.verdict import explain_run
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.cli.findings import SearchReport, headline, print_finding, print_incidents, verdict_of
from raftmon.driver.cli.run import add_run_options, config_of
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.faults.schedule import PlannedFault, schedule_text
from raftmon.driver.run.plan import make_plan, provide
from raftmon.driver.search.corpus import Corpus
from raftmon.driver.search.faults.generator import FaultDrawer, Schedule, keeps_warm
from raftmon.driver.search.faults.search import (
    CONFIRM,
    Explored,
    Explorer,
    WarmCluster,
    possible_pool,
    possible_triggers,
    trials_far_away,
)
from raftmon.driver.storage.run_folder import RunFolder, check_store
from raftmon.driver.trials.matrix import split_list
from raftmon.driver.trials.pools import dask_workers
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("--faults LIST", "what schedules are made of (default: all that this cluster can do)")
    made.add("--go-on", "go on after a violation, for others")
    made.add("--blind", "draw every schedule from scratch and learn nothing, for comparison")
    made.add("--confirm N", "runs that try a violation again", int, default=CONFIRM)
    made.add("--fresh", "forget the corpus of earlier explorations")
    made.share("dask", "json", minutes=10.0)
    add_run_options(made)
    made.set_defaults(fault="none", duration="3", clients=5)


def main(arguments: argparse.Namespace) -> int:
    """Explore, and say what was found."""
    with until_full(arguments.store):
        report = search_faults(arguments)
    if arguments.json:
        print_json(report.value)
    else:
        report.show()
    return report.status


def search_faults(arguments: argparse.Namespace) -> SearchReport:
    """Explore as the options say."""
    if not 0 < arguments.minutes <= 7 * 24 * 60:
        raise InputError(f"--minutes is {arguments.minutes:g}: give more than 0 and at most 10080")
    if not 0 <= arguments.confirm <= 1000:
        raise InputError(f"--confirm is {arguments.confirm}: give 0 to 1000")
    if arguments.fault != "none" or arguments.rules:
        raise InputError("raftmon explore draws its own schedules from --faults: no --fault or --rules")
    if arguments.client or arguments.instances or arguments.client_timeout:
        raise InputError("raftmon explore has its own clients: give --client to raftmon run or raftmon sweep")
    seed = arguments.seed = arguments.seed or secrets.token_hex(4)
    check_store(arguments.store)
    config = config_of(arguments)
    names = None if arguments.faults is None else split_list(arguments.faults, "--faults ")
    pool = possible_pool(config, names)
    folder = arguments.store / (arguments.name or f"explore-{config.system_name}-{config.workload}")
    corpus = Corpus.open(folder, Schedule.reader(config.duration_s), fresh=arguments.fresh)
    arena = replace(config, name=None, faults=schedule_text([PlannedFault(n, 0.1, 0.2, o) for n, o in pool]))
    provide(make_plan(arena))
    start = partial(WarmCluster, arena, arguments.store, f"warm-{config.system_name}")
    say(f"seed {seed}, {len(pool)} kinds of fault, {len(corpus.states)} states and {len(corpus.kept)} schedules known")
    nodes = tuple(f"n{number}" for number in range(1, config.nodes + 1))
    drawer = FaultDrawer(
        pool, config.duration_s, Random(seed), possible_triggers(config, pool), nodes, deal=not arguments.blind
    )
    explorer = Explorer(
        config,
        corpus,
        drawer,
        arguments.store,
        start,
        say,
        warm=keeps_warm(config.workload),
        blind=arguments.blind,
        go_on=arguments.go_on,
        confirm=arguments.confirm,
    )
    with dask_workers(arguments.dask, say) as dask:
        if dask is not None:
            explorer.once = dask.once
        far_away = None if dask is None else partial(trials_far_away, explorer, dask, arena)
        result = explorer.explore(arguments.minutes, far_away)
    return _report(result, corpus, folder, config)


def _report(result: Explored, corpus: Corpus[Schedule], folder: Path, config: RunConfig) -> SearchReport:
    found = []
    for one in result.found:
        known = [why.known for why in explain_run(RunFolder(Path(one.path))) if why.known]
        bug = known[0].removeprefix("looks like ").split()[0] if known else None
        found.append(asdict(one) | {"verdict": verdict_of(one.again > 0 or not one.of, bug)})
    value = {
        "corpus": str(folder),
        "seed": config.seed,
        "trials": result.trials,
        "clusters": result.clusters,
        "seconds": result.seconds,
        "states": result.states,
        "new": result.new,
        "schedules": result.kept,
        "found": found,
        "incidents": result.incidents,
        "curve": corpus.curve,
    }
    played_s = corpus.curve[-1][0] if corpus.curve else 0.0  # without the time in which violations were tried again

    def show() -> None:
        print(headline(result.trials, played_s, result.states, result.new, folder))
        for one in found:
            again = [("again", f"{one['again']} of {one['of']} runs of its own")] if one["of"] else []
            after = f"{one['seconds']:.0f} s, in trial {one['trial']}"
            rows = [("schedule", one["schedule"]), ("after", after), *again, ("run", one["path"])]
            if one["cluster"] is not None:
                rows.append(("cluster", one["cluster"]))
            print_finding(one["verdict"], one["sentence"], [*rows, ("next", f"raftmon shrink {one['path']}")])
        print_incidents(result.incidents)
        if not found and not result.incidents:
            print("no violation was found")

    if found:
        return SearchReport(value, EXIT_INVALID, show)
    return SearchReport(value, EXIT_UNKNOWN if result.incidents else EXIT_VALID, show)
