"""The options and the output of ``raftmon search`` for orders of messages."""

from __future__ import annotations

import argparse
from functools import partial

from raftmon.adapters.options import system_option
from raftmon.driver.cli.console import say
from raftmon.driver.run.interruption import end_as_by_ctrl_c
from raftmon.driver.scenarios.scenario import BEYOND_TCP
from raftmon.driver.tools.search.commands.findings import SearchReport, headline, print_finding, print_incidents
from raftmon.driver.tools.search.messages.records import FoundSchedule
from raftmon.driver.tools.search.messages.runner import MessageSearchConfig, MessageSearchResult, search_messages
from raftmon.setup.util.shell_commands import format_command

_SHRINK_MINUTES = 1.0


def search_orders(arguments: argparse.Namespace) -> SearchReport:
    """Search as the options of ``raftmon search`` say."""
    config = MessageSearchConfig(
        system=arguments.system,
        server=arguments.server,
        options=dict(map(system_option, arguments.options)),
        codecs=tuple(arguments.codec),
        minutes=arguments.minutes,
        shrink_minutes=arguments.shrink or _SHRINK_MINUTES,
        seed=arguments.seed,
        copies=arguments.copies,
        losses=arguments.losses,
        late=arguments.late,
        never=tuple(kind for kind in arguments.never.split(",") if kind),
        blind=arguments.blind,
        fresh=arguments.fresh,
        jobs=arguments.jobs,
        dask=arguments.dask,
        store=arguments.store,
        output=arguments.output,
    )

    end_as_by_ctrl_c()
    result = search_messages(config, say)
    return SearchReport(result.to_json(), result.exit_status, partial(_print_result, result), result.interrupted)


def _print_result(result: MessageSearchResult) -> None:
    total = result.total
    print(headline(total.schedules, total.seconds, result.known_states, total.new, result.corpus))
    print_incidents(total.incidents)
    for finding in total.found:
        _print_schedule(finding)

    if total.stopped is not None:
        print(f"ended early: {total.stopped}")
    elif not total.found and not total.incidents:
        print("nothing was found")


def _print_schedule(finding: FoundSchedule) -> None:
    """Print a failed schedule and how often it failed again. If it is repeatable, also print its steps."""
    lines = [("again", f"{finding.again} of {finding.of} times")]
    if finding.beyond_tcp:
        lines.append(("needs", f"{BEYOND_TCP}: {finding.beyond_tcp}"))
    print_finding(finding.verdict, finding.sentence, lines)
    if not finding.repeatable:
        return

    for step, effect in zip(finding.steps, finding.trace, strict=True):
        print(f"  {step:<44}{effect}".rstrip())
    if finding.file is not None:
        print(f"  next      {format_command('raftmon', 'reproduce', finding.file)}")
