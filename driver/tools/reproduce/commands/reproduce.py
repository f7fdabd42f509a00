"""Reproduce a known bug on an affected version and on a control version, and report the results. Exit status: 0
shown on the affected version and not on the control, 1 otherwise, 2 where it could not be set up.

raftmon reproduce --list
raftmon reproduce etcd-18667
raftmon reproduce etcd-18089 --repeat 5 --json
raftmon reproduce ./mine.py
raftmon reproduce --all --system etcd
raftmon reproduce --all --repeat 5 --resume
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import replace
from pathlib import Path

from raftmon.adapters.registry import system_kinds
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import NeutralConsole, machine, print_json, say, show
from raftmon.driver.cli.disk_full import until_full
from raftmon.driver.cli.pager import paged
from raftmon.driver.quantities import check_count
from raftmon.driver.scenarios.loader import AFFECTED, CONTROL, AttemptOutcome, LoadedScenario, load_scenario, scenarios
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.output_kinds import BUG_REPORT, BUG_TABLE, has_content
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import check_store
from raftmon.driver.tools.reproduce.reproduction import (
    ReproductionConfig,
    reproduce_scenarios,
)
from raftmon.driver.tools.reproduce.tables import describe_scenarios, page, results, tabulate_scenarios, time_taken
from raftmon.driver.tools.search.api.report import check_scenario_report, report_scenario
from raftmon.driver.tools.trials.scenario_runner import (
    Reproductions,
    read_recorded_results,
)
from raftmon.setup.errors import EXIT_INVALID, InputError
from raftmon.setup.plugins.registry import unknown
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.shell_commands import format_command
from raftmon.setup.util.user_text import read_user_text

_PIPED_WIDTH = 1000  # one line per scenario, for grep
_AT_ONCE = 3
"""Default limit of concurrent attempts. More have not been tested. They wait for elections more than they compute."""


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("names", "scenarios, by name or from a file", nargs="*", metavar="NAME|FILE.py")
    options.add("--list", "list every scenario")
    options.add("--all", "every scenario")
    options.add("--system NAME", "with --list and --all: of this system only")
    options.add("--resume", "continue the same command after an interruption; its earlier attempts count")
    options.add("--affected SPEC", "reproduce it on this version instead (etcd@3.5.1)")
    options.add("--control SPEC", "another version to compare with; none leaves it out")
    options.add("--only", "attempts on one version only", choices=(AFFECTED, CONTROL))
    options.add("--recorded", "run nothing: count the attempts that are in the store (with --all)")
    options.add(
        "--markdown FILE",
        "also write the table of results as Markdown; rows of other scenarios that are in the file stay",
        BUG_TABLE,
    )
    options.add(
        "--report FILE.md",
        "also write a report for the project's issue tracker, with a tested script that needs only the server and "
        "its official client; for one scenario that is an API program",
        BUG_REPORT,
    )
    options.share("json", "dask", repeat=1, jobs=_AT_ONCE, seed=1)
    options.add_start_timeout(default=None)  # a scenario may say it itself
    options.add_store()


def main(arguments: argparse.Namespace) -> int:
    """Run the selected scenarios, print their results, and return the worst exit status."""
    _check_system(arguments.system)
    if arguments.list:
        _print_scenarios(arguments.system)
        return 0

    chosen = _select_scenarios(arguments)
    if arguments.start_timeout is not None:
        start_s = arguments.start_timeout
        chosen = [replace(loaded, scenario=replace(loaded.scenario, start_timeout_s=start_s)) for loaded in chosen]
    check_count("--repeat", arguments.repeat)
    check_count("--jobs", arguments.jobs)
    check_store(arguments.store)
    if arguments.report is not None:
        if len(chosen) != 1:
            raise InputError(f"--report is about one scenario, not {len(chosen)}")
        check_scenario_report(chosen[0])

    if arguments.recorded:
        outcomes = read_recorded_results(arguments.store, chosen)
    else:
        config = ReproductionConfig(
            scenarios=chosen,
            store=arguments.store,
            affected=arguments.affected,
            control=arguments.control,
            only=arguments.only,
            repeat=arguments.repeat,
            seed=arguments.seed,
            jobs=arguments.jobs,
            dask=arguments.dask,
            resume=arguments.resume,
        )
        with until_full(arguments.store):
            outcomes = reproduce_scenarios(config, say)

    _write_files(arguments, outcomes)
    _print_outcomes(outcomes, as_json=arguments.json)

    statuses = [result.exit_status for _, result in outcomes]
    return EXIT_INVALID if EXIT_INVALID in statuses else max(statuses, default=0)


def _check_system(system: str | None) -> None:
    """Raise InputError for an unknown ``--system``, and say so if a known one has no scenario."""
    if system is None:
        return
    covered = sorted({loaded.scenario.system for loaded in scenarios().values()})
    if system in covered:
        return
    if system not in system_kinds():
        raise unknown("system", system, covered)
    say(f"raftmon reproduce: {system} has no scenarios; these have: {', '.join(covered)}")


def _print_scenarios(system: str | None) -> None:
    """List the scenarios of one system or of all: as paragraphs on a terminal, else with one line each."""
    chosen = [loaded for loaded in scenarios().values() if system in (None, loaded.scenario.system)]
    if sys.stdout.isatty():
        with paged():
            print("\n".join(describe_scenarios(chosen)))
    else:
        NeutralConsole(highlight=False, width=_PIPED_WIDTH).print(tabulate_scenarios(chosen))


def _write_files(arguments: argparse.Namespace, outcomes: Reproductions) -> None:
    """Write the page of ``--markdown`` and the report of ``--report``, if they were requested."""
    if arguments.markdown is not None:
        old_page = read_user_text(arguments.markdown) if has_content(arguments.markdown) else ""
        write_whole(arguments.markdown, page(outcomes, machine(), old_page))

    if arguments.report is not None:
        say(f"running the script of {arguments.report}")
        loaded, result = outcomes[0]  # a report is about a single scenario
        script_run = report_scenario(arguments.report, loaded, result)
        caveat = "" if script_run.shows else f": its script {script_run.outcome}"
        say(f"the report is in {arguments.report}{caveat}")


def _print_outcomes(outcomes: Reproductions, *, as_json: bool) -> None:
    """Print the scenarios' results. For a single scenario, also print the command that explains its bug."""
    if as_json:
        rows = [result.to_json() for _, result in outcomes]
        print_json(rows[0] if len(rows) == 1 else rows)
        return

    show(results(outcomes))
    _print_crashes(outcomes)
    print(time_taken(outcomes))
    if len(outcomes) == 1:
        _, result = outcomes[0]
        run_with_bug = result.affected.folders.get(AttemptOutcome.SHOWN)
        if run_with_bug:
            print(f"the cause, with the evidence: {format_command('raftmon', 'explain', run_with_bug)}")


def _print_crashes(outcomes: Reproductions) -> None:
    """Print the crashes in the run that represents each version's result."""
    for _, result in outcomes:
        for version in (result.affected, result.control):
            if version is not None and version.run is not None:
                for crash in list_crashes(Recording.open(Path(version.run))):
                    print(f"crash: {crash}")


def _select_scenarios(arguments: argparse.Namespace) -> list[LoadedScenario]:
    if arguments.all:
        return [loaded for loaded in scenarios().values() if arguments.system in (None, loaded.scenario.system)]
    if not arguments.names:
        raise InputError("name a scenario, a .py file, or --all (raftmon reproduce --list has them)")

    # Attempts are counted by the scenario's name, so those of two scenarios with one name would be mixed.
    selected = [load_scenario(name) for name in arguments.names]
    first_by_name: dict[str, LoadedScenario] = {}
    for given, loaded in zip(arguments.names, selected, strict=True):
        name = loaded.scenario.name
        if first_by_name.setdefault(name, loaded).where != loaded.where:
            raise InputError(f"{given}: another of these scenarios is also called {name}; change its `name`")
    return selected
