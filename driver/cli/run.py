"""Run a cluster behind the monitor with a client workload and faults, record the history and check it.

Exit status: 0 valid, 1 invalid, 2 unknown.

raftmon run --nodes 5 --duration 30 --fault 'partial-partition@5s..15s,kill-leader'
raftmon run --server etcd@3.5.1 --fault none --json
"""

from __future__ import annotations

import argparse
import sys
from dataclasses import replace
from typing import TYPE_CHECKING

import orjson
from msgspec import structs

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.ignored_options import describe_ignored_options
from raftmon.driver.cli.live_run import carry_out, drive_by_shell
from raftmon.driver.cli.run_options import (
    add_run_command_line,
    config_of,
    ensure_seed,
    read_program_options,
)
from raftmon.driver.run.plan import make_plan
from raftmon.driver.storage.results_writer import format_results
from raftmon.driver.storage.run_folder import find_run
from raftmon.setup.process.sandbox import inside

if TYPE_CHECKING:
    from raftmon.driver.run.runner import Drive


@command(__doc__)
def parser(options: CommandParser) -> None:
    add_run_command_line(options)


def main(arguments: argparse.Namespace) -> int:
    """Run, and print the results."""
    if arguments.replay is None:
        ensure_seed(arguments)
        config = config_of(arguments)
    else:
        from raftmon.driver.run.replay import replayed

        folder = find_run(arguments.replay, arguments.store)
        config = replayed(folder, trusted=arguments.trust, has_own_programs=bool(arguments.client))
        if arguments.client or arguments.instances or arguments.client_timeout or arguments.client_user:
            config = replace(config, **read_program_options(arguments))

    drive: Drive | None = None
    if arguments.shell:  # the user injects faults at the prompt
        config = replace(config, faults="none")
        drive = drive_by_shell
    if config.programs:
        from raftmon.driver.tools.captures.external_client import OwnProgram

        drive = OwnProgram(config)

    ignored = describe_ignored_options(arguments, make_plan(config))
    if not inside():  # the command runs again inside the sandbox, and should warn only once
        for warning in ignored:
            print(f"raftmon run: warning: {warning}", file=sys.stderr)

    folder, results, console = carry_out(config, arguments.store, drive, quiet=arguments.json, serve=arguments.serve)
    results = structs.replace(results, warnings=[*ignored, *results.warnings])
    if arguments.json:
        output = {"path": str(folder.path), **format_results(results)}
        sys.stdout.write(orjson.dumps(output, default=str).decode() + "\n")
    else:
        from raftmon.driver.analysis.results.summary import box

        console.print(box(results, str(folder.path), verbose=arguments.verbose), crop=False)
    return results.valid.exit_status
