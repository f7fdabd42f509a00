"""Run a command in the network namespace of a node (n1) or client host (c1) of a live run.

raftmon exec n1 etcdctl --endpoints 10.77.1.2:2379 endpoint status
raftmon exec n2 ip addr
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Sequence
from pathlib import Path

import psutil

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.storage.run_folder import CONFIG, LIVE, RunFolder, find_run
from raftmon.setup.errors import InputError


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add_run_choice()
    options.add("host", "n1, n2, …, c1, …", metavar="HOST")
    options.add("argv", "the command and its arguments", nargs=argparse.REMAINDER, metavar="COMMAND")


def main(arguments: argparse.Namespace) -> int:
    """Replace this process by the command."""
    argv = arguments.argv[1:] if arguments.argv[:1] == ["--"] else arguments.argv
    if not argv:
        raise InputError(f"raftmon exec {arguments.host} needs a command, such as ip addr")

    folder = find_run(arguments.run, arguments.store)
    command = command_on_host(folder, arguments.host, argv)
    server = ((folder.load(CONFIG) or {}).get("config") or {}).get("server")
    if server:  # etcdctl lies beside etcd, in the cache
        os.environ["PATH"] = f"{Path(server).parent}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
    try:
        os.execvp(command[0], command)
    except OSError as error:
        raise InputError(f"{command[0]} cannot be executed: {error.strerror}; it comes with util-linux") from error


def command_on_host(folder: RunFolder, host: str, argv: Sequence[str]) -> list[str]:
    """Return the arguments that execute ``argv`` in the namespaces of a host of a live run.

    Raises InputError if the run is over or has no such host.
    """
    live = folder.load(LIVE)
    try:
        # The only child of the run's outer process is the first process inside its sandbox.
        (init,) = psutil.Process(live["outer_pid"]).children()
    except (TypeError, KeyError, ValueError, psutil.Error):
        raise InputError(f"the run {folder.path} has ended: raftmon exec needs a live run") from None

    namespaces = Path(f"/proc/{init.pid}/root/run/netns")
    try:
        hosts = sorted(path.name for path in namespaces.iterdir())
    except OSError as error:
        raise InputError(f"the run {folder.path} belongs to another user ({error.strerror})") from error
    if host not in hosts:
        raise InputError(f"unknown host {host!r} in that run (available: {', '.join(hosts)})")

    enter = ["nsenter", f"--target={init.pid}", "--mount", "--pid", f"--net={namespaces / host}", "--wd"]
    if os.geteuid() != 0:
        enter += ["--user", "--preserve-credentials"]
    return [*enter, "--", *argv]
