"""``raftmon search --only api``, and ``raftmon shrink`` on a program: the options, and what is printed."""

from __future__ import annotations

import argparse
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from raftmon.adapters.options import system_option
from raftmon.driver.cli.console import print_json, say
from raftmon.driver.run.interruption import end_as_by_ctrl_c
from raftmon.driver.run.seeds import draw_seed
from raftmon.driver.scenarios.loader import LoadedScenario
from raftmon.driver.testing.server_features.api_findings import FindingKind
from raftmon.driver.tools.search.api.config import DEFAULT_SHRINK_MINUTES, ApiSearchConfig
from raftmon.driver.tools.search.api.records import ApiSearchResult, FoundProgram, OpenFailure
from raftmon.driver.tools.search.api.runner import SearchListener, search_api, shrink_scenario
from raftmon.driver.tools.search.commands.findings import SearchReport, print_finding
from raftmon.driver.tools.search.engine.report import NOT_REPEATABLE
from raftmon.setup.errors import EXIT_UNKNOWN
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.shell_commands import format_command


def search_programs(arguments: argparse.Namespace) -> SearchReport:
    """Search as the options of ``raftmon search`` say."""
    end_as_by_ctrl_c()
    result = search_api(_config_of(arguments), _listener_for(arguments))
    return SearchReport(result.to_json(), result.exit_status, partial(_print_summary, result), result.interrupted)


def shrink_program(arguments: argparse.Namespace, loaded: LoadedScenario, target: Path) -> int:
    """Shorten a scenario's program as the options of ``raftmon shrink`` say. Return the exit status."""
    end_as_by_ctrl_c()
    result = shrink_scenario(
        loaded,
        arguments.run,
        output=target,
        store=arguments.store,
        minutes=arguments.minutes,
        dask=arguments.dask,
        listener=_listener_for(arguments),
    )

    if arguments.json:
        print_json(result.findings[0].to_json() if result.findings else {})
    else:
        _say_log_folder(result)
        if not result.findings:
            print("no scenario: the program did not show the finding again")
    return 0 if result.findings else EXIT_UNKNOWN


def _config_of(arguments: argparse.Namespace) -> ApiSearchConfig:
    config = ApiSearchConfig(
        system=arguments.system,
        server=arguments.server,
        options=dict(map(system_option, arguments.options)),
        upgrade_to=arguments.upgrade_to,
        minutes=arguments.minutes,
        shrink_minutes=arguments.shrink or DEFAULT_SHRINK_MINUTES,
        seed=draw_seed() if arguments.seed is None else arguments.seed,
        jobs=arguments.jobs,
        dask=arguments.dask,
        fresh=arguments.fresh,
        hide=tuple(arguments.hide),
        blind=arguments.blind,
        store=arguments.store,
        output=arguments.output,
        report=arguments.report,
    )
    if arguments.only is not None:
        return config

    # The other searches write scenario files too.
    shared_file = config.scenario_file
    return replace(config, output=shared_file.with_stem(f"{shared_file.stem}-api"))


def _listener_for(arguments: argparse.Namespace) -> SearchListener:
    if arguments.json:
        return SearchListener(say)
    return SearchListener(say, _print_program, on_report=lambda finding: print(f"  report    {finding.report}"))


def _print_program(finding: FoundProgram) -> None:
    """Print a finding with its rates, settings and steps."""
    program = finding.program
    rates = f"{finding.shown} of {finding.of} objects"
    if finding.control is not None:
        rates += f"; without {finding.without}: {finding.control_shown} of {finding.control_of}"
    lines = [("again", rates)]

    object_settings = {name: value for settings in program.objects for name, value in settings.items()}
    if object_settings:
        lines.append(("objects", _format_settings(object_settings)))
    if program.settings:
        lines.append(("servers", _format_settings(program.settings)))
    lines += [(f"step {number}", str(step)) for number, step in enumerate(program.steps, 1)]

    if finding.logs is not None:
        lines.append(("logs", finding.logs))
    if finding.report_privately:
        lines.append(
            ("private", f"this may be a security problem: see {locate('docs/search.md')} before you publish it")
        )
    if finding.file is not None:
        lines.append(("next", format_command("raftmon", "reproduce", finding.file)))
    print_finding(finding.verdict, f"{finding.kind}: {finding.text}", lines)


def _format_settings(settings: Mapping[str, object]) -> str:
    return ", ".join(f"{name}={value}" for name, value in settings.items())


def _say_log_folder(result: ApiSearchResult) -> None:
    if result.log_folder is not None:
        say(f"what the nodes logged is in {result.log_folder}")


def _print_summary(result: ApiSearchResult) -> None:
    """Print the counts and the unconfirmed failures. The findings were printed during the search."""
    _say_log_folder(result)
    rate = result.programs / result.seconds * 60 if result.seconds else 0.0
    judged = f"{result.judged:,} of {result.objects:,} objects judged by the model to the end"
    duplicates = f"; {result.duplicates} programs showed an earlier finding" if result.duplicates else ""
    print(f"{result.programs:,} programs in {result.seconds:,.0f} s, {rate:.0f} per minute; {judged}{duplicates}")

    _print_first_of_each_kind(NOT_REPEATABLE, result.vanished)
    _print_first_of_each_kind("not confirmed, as the search was ended", result.unconfirmed)
    for failure in result.failed:
        print(f"raftmon itself failed: {failure.description}")

    if result.interrupted:
        print("ended early: it was interrupted")
    elif not result.findings and not result.open_failures:
        print("nothing was found")


def _print_first_of_each_kind(verdict: str, failures: Sequence[OpenFailure]) -> None:
    for kind in FindingKind:
        of_kind = [failure for failure in failures if failure.kind is kind]
        if of_kind:
            first, *others = of_kind
            more = [("more", f"{len(others)} of this kind, which --json lists")] if others else []
            print_finding(verdict, first.description, more)
