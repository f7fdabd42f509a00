"""List the recorded runs of a store, oldest first. --where compares fields and joins with and, or, not.

raftmon runs
raftmon runs --where 'verdict = "invalid" and system = "nats"' --format json
"""

from __future__ import annotations

import argparse

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.quantities import counted
from raftmon.driver.storage.index import FIELDS, select_runs


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_store()
    options.add("--where EXPR", f"only runs that match this expression of {', '.join(FIELDS)}")
    options.add("--format", "", choices=("table", "json"), default="table")


def main(arguments: argparse.Namespace) -> int:
    """Print the selected runs."""
    runs = select_runs(arguments.store, arguments.where)
    if arguments.format == "json":
        print_json(runs)
        return 0
    for run in runs:
        print(
            f"{run['verdict']:<10} {run['size_mb']:>8.1f} MB  {run['server'] or run['system'] or '?':<16} {run['path']}"
        )
    size_mb = sum(run["size_mb"] for run in runs)
    print(f"{counted(len(runs), 'run')} in {arguments.store}, {size_mb:,.1f} MB")
    return 0
