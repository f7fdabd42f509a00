"""Shrink an invalid run: leave out faults, rules, nodes, clients and operations while it still fails, and write the
rest as a scenario file for raftmon reproduce. Of a schedule or program that raftmon search found (FILE.py), steps are
left out.

Exit status: 0 the scenario fails in most of its attempts, 1 it does not, 2 the run does not fail again.

raftmon shrink latest
raftmon shrink store/nats-set/20261125T101010.000000Z --minutes 5 -o lost-writes.py
"""

from __future__ import annotations

import argparse
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.cli.search_programs import shrink_program
from raftmon.driver.run.replay import replayed
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.search.faults.shrinker import shrink
from raftmon.driver.search.messages.replay import steps_again
from raftmon.driver.search.messages.scenario_file import check_scenario_file, keep_schedule
from raftmon.driver.storage.run_folder import check_store, find_run
from raftmon.driver.trials.oracle import Oracle
from raftmon.driver.trials.pools import dask_workers
from raftmon.driver.trials.repeats import shows_again
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, InputError


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add("run", "a run's folder or a part of its name (default: the newest)", nargs="?", metavar="RUN|FILE.py")
    made.add("-o --output FILE.py", "the scenario file (default: shrunk-NAME-TIME.py)", Path)
    made.add("--trials N", "how often the scenario is run at the end", int, default=5)
    made.share("dask", "json", minutes=15.0)
    made.add_trust()
    made.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Shrink it, and say what is left."""
    if str(arguments.run).endswith(".py"):
        return _steps(arguments)
    if not 0 < arguments.minutes <= 24 * 60 or arguments.trials < 1:
        raise InputError("raftmon shrink needs --minutes above 0 (at most 1440) and --trials of at least 1")
    folder = find_run(arguments.run, arguments.store)
    config = replayed(folder, trusted=arguments.trust)
    target = arguments.output or Path(f"shrunk-{folder.path.parent.name}-{folder.path.name[:15]}.py")
    check_scenario_file(target)
    check_store(arguments.store)
    oracle = Oracle(frozenset(), arguments.store, say)
    with dask_workers(arguments.dask, say) as pool:
        if pool is not None:
            oracle.once, oracle.at_once = pool.once, pool.count
        found = shrink(folder, config, target=target, minutes=arguments.minutes, trials=arguments.trials, oracle=oracle)
    if arguments.json:
        print_json(found.to_json())
    else:
        print(f"{found.runs} runs in {found.seconds:,.0f} s")
        for number, step in enumerate(found.steps, 1):
            print(f"  {number}. {step}")
        for what, fails, of in found.curve if found.why_not is None else ():
            print(f"  {'█' * round(20 * fails / of):<20} {fails} of {of}  {what}")
        again = f"{found.path} fails {found.fails} of {found.of}: raftmon reproduce {found.path}"
        print(again if found.why_not is None else f"no scenario: {found.why_not}")
    if found.path is None:
        return EXIT_UNKNOWN
    return 0 if shows_again(found.fails, found.of) else EXIT_INVALID


def _steps(arguments: argparse.Namespace) -> int:
    target = arguments.output or Path(arguments.run).with_name(f"shrunk-{Path(arguments.run).name}")
    check_scenario_file(target)
    check_store(arguments.store)
    loaded = load_scenario(arguments.run)
    if "PROGRAM" in loaded.data:
        return shrink_program(arguments, loaded, target)
    again = steps_again(arguments.run, arguments.store, say, times=arguments.trials, shrink_s=arguments.minutes * 60)
    found = again.found
    if found is None:
        print(f"no scenario: the steps showed nothing wrong in {again.of} plays")
        return EXIT_UNKNOWN
    keep_schedule(found, again.subject, f"Shrunk from {arguments.run}.", target)
    if arguments.json:
        print_json({"path": str(target), **found})
    else:
        left = f"{len(found['steps'])} of {found['length']} steps are left"
        print(f"{left} and show it {found['again']} of {found['of']} times: raftmon reproduce {target}")
    return 0 if shows_again(found["again"], found["of"]) else EXIT_INVALID
