"""Shrink an invalid run: leave out faults, rules, nodes, clients and operations while it still fails, and write the
rest as a scenario file for raftmon reproduce. Given a schedule or program that raftmon search found (FILE.py), it
removes steps.

Exit status: 0 the scenario fails in most of its attempts, 1 it does not, 2 the run does not fail again.

raftmon shrink latest
raftmon shrink store/nats-set/20261125T101010.000000Z --minutes 5 -o lost-writes.py
"""

from __future__ import annotations

import argparse
from pathlib import Path

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.search.commands.search_programs import shrink_program
from raftmon.driver.tools.search.engine.report import check_scenario_file
from raftmon.driver.tools.search.faults.shrinker import ShrinkConfig, ShrinkResult, shrink_run
from raftmon.driver.tools.search.messages.replay import steps_again
from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN
from raftmon.setup.util.shell_commands import format_command

_BAR_COLUMNS = 20


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_run_argument("run", metavar="RUN|FILE.py")
    options.add("-o --output FILE.py", "the scenario file (default: shrunk-NAME-TIME.py)", Path)
    options.add("--trials N", "how often the scenario is run at the end", int, default=5)
    options.share("dask", "json", minutes=15.0)
    options.add_trust()
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Shrink a run or a scenario file, and print what is left."""
    if str(arguments.run).endswith(".py"):
        return _shrink_scenario_file(arguments)

    config = ShrinkConfig(
        run=arguments.run,
        output=arguments.output,
        minutes=arguments.minutes,
        trials=arguments.trials,
        dask=arguments.dask,
        trust=arguments.trust,
        store=arguments.store,
    )
    result = shrink_run(config, say)
    if arguments.json:
        print_json(result.to_json())
    else:
        _print_shrunk_run(result)

    if result.path is None:
        return EXIT_UNKNOWN
    return 0 if result.repeatable else EXIT_INVALID


def _print_shrunk_run(result: ShrinkResult) -> None:
    """Print the steps that are left, and how often each prefix of the faults fails."""
    print(f"{result.runs} runs in {result.seconds:,.0f} s")
    for number, step in enumerate(result.steps, 1):
        print(f"  {number}. {step}")
    if result.why_not is not None:
        print(f"no scenario: {result.why_not}")
        return

    for prefix, fails, trials in result.curve:
        bar = "█" * round(_BAR_COLUMNS * fails / trials)
        print(f"  {bar:<{_BAR_COLUMNS}} {fails} of {trials}  {prefix}")
    print(f"{result.path} fails {result.fails} of {result.of}: {format_command('raftmon', 'reproduce', result.path)}")


def _shrink_scenario_file(arguments: argparse.Namespace) -> int:
    """Remove steps from the program or the schedule of messages that a search wrote."""
    target = arguments.output or Path(arguments.run).with_name(f"shrunk-{Path(arguments.run).name}")
    check_scenario_file(target)
    check_store(arguments.store)
    loaded = load_scenario(arguments.run)
    if "PROGRAM" in loaded.data:
        return shrink_program(arguments, loaded, target)

    replay = steps_again(
        arguments.run, arguments.store, say, times=arguments.trials, shrink_s=arguments.minutes * 60, output=target
    )
    finding = replay.found
    if finding is None:
        print(f"no scenario: the steps showed nothing wrong in {replay.of} plays")
        return EXIT_UNKNOWN

    if arguments.json:
        print_json({"path": str(target), **finding.to_json()})
    else:
        left = f"{len(finding.steps)} of {finding.length} steps are left"
        reproduce = format_command("raftmon", "reproduce", target)
        print(f"{left} and show it {finding.again} of {finding.of} times: {reproduce}")
    return 0 if finding.repeatable else EXIT_INVALID
