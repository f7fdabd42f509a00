"""Create a scenario file that runs as it is. Then edit it to follow the steps of a bug report.

raftmon scenario new lost_write
raftmon reproduce ./lost_write.py
raftmon scenario new bad_upgrade --kind upgrade --system nats
"""

from __future__ import annotations

import argparse

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.tools.reproduce.templates import (
    KINDS,
    new_scenario,
)
from raftmon.setup.shipped_files import locate
from raftmon.setup.util.shell_commands import format_command


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("action", "what to do", choices=("new",))
    options.add("name", "the file's name; .py is optional", metavar="NAME")
    options.add("--system NAME", "the system under test (default: etcd, or the first system that fits the kind)")
    options.add("--kind", "what the report is about; without it, an example with explanations", choices=KINDS)


def main(arguments: argparse.Namespace) -> int:
    """Write the scenario, and print the command that runs it."""
    fitting_system = "nats" if arguments.kind == "queue" else "etcd"  # etcd has no queues
    system = arguments.system or fitting_system
    path = new_scenario(arguments.name, system, arguments.kind)
    shown_path = path if path.is_absolute() else f"./{path}"
    print(f"{shown_path} was created: edit it ({locate('docs/scenarios.md')}), and run it with")
    print(f"  {format_command('raftmon', 'reproduce', shown_path)}")
    return 0
