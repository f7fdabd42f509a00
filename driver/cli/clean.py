"""Remove recorded runs from the store, oldest first, after listing them. Only folders with raftmon's mark, or with
a config.json that raftmon wrote, count as runs; symbolic links are never followed. Live runs, server binaries and
all other files stay. On a terminal it asks first, unless you give --yes. A script must give --yes or --keep.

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
def parser(options: CommandParser) -> None:
    options.add_store()
    options.add("--keep N", "keep the newest N runs (default: 0)", int)
    options.add("--yes", "remove them without asking")


def _confirm(question: str) -> bool:
    try:
        return input(f"{question} [y/N] ").strip().lower() in ("y", "yes")
    except EOFError:  # Ctrl-D
        return False


def main(arguments: argparse.Namespace) -> int:
    """List the runs to remove, ask for confirmation on a terminal, and remove them."""
    keep = arguments.keep or 0
    if keep < 0:
        raise InputError(f"--keep is {keep}: give 0 or more")
    has_terminal = sys.stdin is not None and sys.stdin.isatty()
    if not has_terminal and not arguments.yes and arguments.keep is None:
        raise InputError(
            f"there is no terminal to ask on, so nothing is removed from {arguments.store}: give --yes to remove all "
            "runs, or --keep N to keep the newest"
        )

    stored = list(list_runs(arguments.store))
    size_mb = sum(run.size_bytes for run in stored) / 1e6
    print(f"{counted(len(stored), 'run')} in {arguments.store}, {size_mb:,.1f} MB")

    removable = []
    for run in stored[: max(0, len(stored) - keep)]:
        if run.is_live or run.is_held:
            print(f"kept, since it is live: {run.title}")
        else:
            removable.append(run)
    if not removable:
        print(f"nothing to remove in {arguments.store}")
        return 0

    for run in removable:
        print(f"{run.size_bytes / 1e6:8.1f} MB  {run.title}" + ("" if run.is_marked else "  (no mark)"))
    if any(not run.is_marked for run in removable):
        print("runs without a marker file are from raftmon's first release, and are recognized by their config.json")

    if has_terminal and not arguments.yes and not _confirm(f"remove {counted(len(removable), 'run')}?"):
        print("nothing was removed (--yes removes without asking)")
        return 0

    try:
        for run in removable:
            run.remove()
    except OSError as error:
        raise InputError(f"the store {arguments.store} could not be cleaned ({error}): remove it by hand") from error
    print(f"removed {counted(len(removable), 'run')} from {arguments.store}")
    return 0
