"""Explain the anomalies of a run: what clients were told, what the wire shows and what the nodes store, side by
side, and the cause in one sentence. If the verdict is unknown, say why.
Exit status: 1 if there is an anomaly, 0 if there is none.

raftmon explain
raftmon explain store/nats-register/20261125T101010.000000Z --json
"""

from __future__ import annotations

import argparse
import shlex
import sys

from rich.console import Group
from rich.panel import Panel
from rich.table import Table
from rich.text import Text

from raftmon.driver.analysis.diagnosis.explain import Explanation
from raftmon.driver.analysis.report.report import outage_sentences
from raftmon.driver.analysis.report.timeline import build_story
from raftmon.driver.analysis.results.conclusions import list_conclusions
from raftmon.driver.analysis.results.verdict import explain_run
from raftmon.driver.analysis.results.verdict_lines import format_conclusions
from raftmon.driver.checkers.base import TEST_NAME, Valid
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import NeutralConsole, print_json
from raftmon.driver.cli.pager import paged
from raftmon.driver.escaping import neutral
from raftmon.driver.scenarios.loader import AFFECTED, AttemptOutcome
from raftmon.driver.scenarios.runner import read_call_results
from raftmon.driver.storage.index import attempt_words
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, find_run
from raftmon.driver.wrapping import wrap_text
from raftmon.setup.errors import InputError

_NOTHING = "nothing to explain: no checker says invalid"
_PANEL_BORDERS = 4
_WIDE = 110
"""Columns from which on the witnesses stand side by side."""


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("run", "a run's folder or a part of its name (default: the newest)", nargs="?", metavar="RUN")
    options.share("json")
    options.add_trust()
    options.add_store()


@paged()
def main(arguments: argparse.Namespace) -> int:
    """Print an explanation for each anomaly. Of an attempt of ``raftmon reproduce``, print its result first."""
    folder = find_run(arguments.run, arguments.store)
    if folder.config.get("attached"):
        raise InputError(f"{folder.path} has Raft messages and no clients: use raftmon check or raftmon timeline")

    results = folder.results()
    scenario = results.get("scenario")
    explanations: list[Explanation] = []
    try:
        explanations = explain_run(folder, trusted=arguments.trust)
    except InputError:
        if not scenario and not results.get("error"):  # all other runs have a history
            raise

    has_shown_bug = scenario is not None and scenario.get("outcome") == "shown"
    status = 1 if explanations or has_shown_bug else 0
    if arguments.json:
        print_json([explanation.to_json() for explanation in explanations])
        return status

    if scenario:
        _print_control_note(folder)
        print("\n".join([*attempt_words(scenario), *(scenario.get("sources") or ())]))
    is_unknown = not scenario and results.get("valid") == Valid.UNKNOWN
    if is_unknown:
        undecided = [line for line in list_conclusions(results) if line.verdict is Valid.UNKNOWN]
        print("\n".join(["verdict: unknown", *format_conclusions(undecided)]))

    console = NeutralConsole(highlight=False, width=None if sys.stdout.isatty() else 160)
    for explanation in explanations:
        console.print(_make_panel(explanation, console.width))
    if not explanations and not scenario:
        outages = outage_sentences(build_story(folder.path, results)) if results else []
        if outages or not is_unknown:
            print("no checker says invalid, and clients had outages:" if outages else _NOTHING)
        for outage in outages:
            print(outage)
    return status


def _print_control_note(folder: RunFolder) -> None:
    """If the run is the control of a scenario, print that, and the run of the same call that shows the bug."""
    config = folder.read(CONFIG)
    if not config.get("control"):
        return

    name = config.get("scenario")
    print(f"this is the control of {name}, on {config.get('server')}, which should not have the bug")
    attempts = read_call_results(str(config.get("call")), folder.path.parent.parent)
    for (scenario, side, _seed), attempt in attempts.items():
        if (scenario, side, attempt["outcome"]) == (name, AFFECTED, AttemptOutcome.SHOWN):
            if attempt["run"]:
                print(f"the run that shows the bug: raftmon explain {shlex.quote(attempt['run'])}")
            return


def _wrap_for_panel(text: str, width: int, style: str = "") -> Text:
    """Return a text with hanging indents that fits inside a panel of this width."""
    return Text(wrap_text(neutral(text), width - _PANEL_BORDERS), style=style)


def _make_panel(explanation: Explanation, width: int) -> Panel:
    """Return a panel with an anomaly, its cause, and the evidence, in three columns if ``width`` allows it."""
    witnesses = {
        "results of clients": explanation.clients,
        "on the wire": explanation.wire,
        "nodes and disks": explanation.nodes,
    }
    if explanation.checker == TEST_NAME:  # it has only what the test quotes
        witnesses = {name: lines for name, lines in witnesses.items() if lines}
    table = Table(box=None, pad_edge=False, header_style="dim", expand=True)
    if width >= _WIDE:
        for name in witnesses:
            table.add_column(name, ratio=1, overflow="fold")
        table.add_row(*(Text("\n\n".join(lines)) for lines in witnesses.values()))
    else:
        table.show_header = False
        table.add_column(overflow="fold")
        for name, lines in witnesses.items():
            table.add_row(Text(name, style="dim"))
            table.add_row(_wrap_for_panel("\n".join(f"  {line}" for line in lines), width))

    cause = [_wrap_for_panel(f"blame: {explanation.blame}", width, "bold")]
    if explanation.known:
        cause.append(_wrap_for_panel(explanation.known, width))
    body = Group(_wrap_for_panel(f"invalid: {explanation.finding}", width), *cause, Text(), table)
    return Panel(body, title=Text(explanation.checker), title_align="left")
