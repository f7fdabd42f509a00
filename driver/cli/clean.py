"""Remove recorded runs from the store, oldest first, after listing them. Only folders with raftmon's mark, or with
a config.json that raftmon wrote, count as runs; symbolic links are never followed. Live runs, server binaries and
all other files stay. On a terminal it asks first (--yes: not); in a script it removes at once.

raftmon clean --keep 3
raftmon clean --yes
"""

from __future__ import annotations

import argparse
import sys

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.quantities import counted
from raftmon.driver.storage.run_folder import list_runs
from raftmon.setup.errors import InputError


@command(__doc__)
def parser(made: CommandParser) -> None:
    made.add_store()
    made.add("--keep N", "keep the newest N runs (default: 0)", int)
    made.add("--yes", "remove them without asking")


def main(arguments: argparse.Namespace) -> int:
    """Remove them and say how many."""
    keep = arguments.keep or 0
    if keep < 0:
        raise InputError(f"--keep is {keep}: give 0 or more")
    stored = list(list_runs(arguments.store))
    size_mb = sum(run.size_bytes for run in stored) / 1e6
    print(f"{counted(len(stored), 'run')} in {arguments.store}, {size_mb:,.1f} MB")
    doomed = []
    for run in stored[: max(0, len(stored) - keep)]:
        if run.is_live or run.is_held:
            print(f"kept, since it is live: {run.title}")
        else:
            doomed.append(run)
    if not doomed:
        print(f"nothing to remove in {arguments.store}")
        return 0
    for run in doomed:
        print(f"{run.size_bytes / 1e6:8.1f} MB  {run.title}" + ("" if run.is_marked else "  (no mark)"))
    if any(not run.is_marked for run in doomed):
        print("runs without a mark are of raftmon's first release, and known by their config.json")
    # In a script, which has no terminal to answer on, the command itself is the order.
    asks = not arguments.yes and sys.stdin and sys.stdin.isatty()
    if asks and input(f"remove {counted(len(doomed), 'run')}? [y/N] ").strip().lower() not in ("y", "yes"):
        print("nothing was removed (--yes removes without asking)")
        return 0
    try:
        for run in doomed:
            run.remove()
    except OSError as error:
        raise InputError(f"the store {arguments.store} could not be cleaned ({error}): remove it by hand") from error
    print(f"removed {counted(len(doomed), 'run')} from {arguments.store}")
    return 0
