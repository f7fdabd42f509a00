"""List the recorded runs of a store, oldest first. --where compares fields and joins with and, or, not.

raftmon runs
raftmon runs --where 'verdict = "invalid" and system = "nats"' --json
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.messages.recorded_names import describe_absent_value
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.pager import paged
from raftmon.driver.quantities import counted
from raftmon.driver.storage.index import FIELDS, select_runs
from raftmon.driver.storage.system_title import read_system
from raftmon.driver.wrapping import print_columns, terminal_columns

_NAME_FIELDS = ("name", "verdict", "system", "server", "workload", "fault")


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_store()
    options.add("--where EXPR", f"only runs that match this expression of {', '.join(FIELDS)}")
    options.add_format(("table", "json"), "")


@paged()
def main(arguments: argparse.Namespace) -> int:
    """Print the selected runs."""
    names: list[tuple[str, str]] = []
    runs = select_runs(arguments.store, arguments.where, lambda field, name: names.append((field, name)))
    _note_absent_names(names, arguments.store)
    if arguments.format == "json":
        print_json(runs)
        return 0
    _print_runs(runs, arguments.store)
    size_mb = sum(run["size_mb"] for run in runs)
    print(f"{counted(len(runs), 'run')} in {arguments.store}, {size_mb:,.1f} MB")
    return 0


def _note_absent_names(names: list[tuple[str, str]], store: Path) -> None:
    """For each field, report the first name in the filter that no run has: it may be a typo."""
    all_runs = select_runs(store) if names else []
    for field in _NAME_FIELDS:
        recorded = sorted({run[field] for run in all_runs if run[field]})
        absences = (describe_absent_value(field, name, recorded, "run") for used, name in names if used == field)
        if recorded and (sentence := next(filter(None, absences), None)):
            print(f"raftmon runs: {sentence}", file=sys.stderr)


def _print_runs(runs: list[dict[str, Any]], store: Path) -> None:
    """Print a row per run. On a narrow terminal, the paths lack the store, and system and faults come last and wrap."""
    rows = []
    for run in runs:
        rows.append([run["verdict"], read_system(Path(run["path"])) or "?", run["fault"] or "", run["path"]])
    width = sum(max(map(len, column)) + 2 for column in zip(*rows, strict=True)) - 2
    if width <= (terminal_columns() or width):
        print_columns(rows, "<<<<")
        return
    narrow = [
        [verdict, path.removeprefix(f"{store}/"), f"{system}; {faults}" if faults else system]
        for verdict, system, faults, path in rows
    ]
    print_columns(narrow, "<<<")
