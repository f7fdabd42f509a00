"""Run a command on a node (n1) or client host (c1) of a live run or a running test.

raftmon exec n1 etcdctl --endpoints 10.77.1.2:2379 endpoint status
raftmon exec n2 ip addr
"""

from __future__ import annotations

import argparse
import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

import psutil

from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.storage.private_data import note_program
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import MARK, RESULTS, RunFolder, find_run
from raftmon.setup.errors import InputError
from raftmon.setup.process.environment import build_environment, set_aside_outside_variables
from raftmon.setup.process.named_namespaces import NETWORK, ROUTER, UTS
from raftmon.setup.process.sandbox_init import MARKER_FILE
from raftmon.setup.util.numeric_order import sort_numerically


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

    folder = find_run(arguments.run, arguments.store, may_guess=False)
    command = command_on_host(folder, arguments.host, argv)
    note_program(folder)
    server = Recording(folder).settings.server
    if server:  # etcdctl lies beside etcd, in the cache
        os.environ["PATH"] = f"{Path(server).parent}{os.pathsep}{os.environ.get('PATH', os.defpath)}"
    set_aside_outside_variables()
    try:
        os.execvpe(command[0], command, build_environment())
    except OSError as error:
        raise InputError(f"{command[0]} cannot be executed: {error.strerror}; it comes with util-linux") from error


def command_on_host(folder: RunFolder, host: str, argv: Sequence[str]) -> list[str]:
    """Return the arguments that execute ``argv`` in the namespaces of a host of a live run.

    Raises InputError if the run is over or has no such host.
    """
    driver = _find_driver(folder)
    if driver is None:
        raise InputError(f"the run {folder.path} has ended: raftmon exec needs a live run")

    networks = Path(f"{driver}/root{NETWORK.folder}")
    hosts = sort_numerically(path.name for path in networks.iterdir() if path.name != ROUTER)
    if host not in hosts:
        raise InputError(f"unknown host {host!r} in that run (available: {', '.join(hosts) or 'none'})")

    enter = ["nsenter", f"--target={driver.name}", "--mount", "--pid", f"--net={networks / host}", "--wd"]
    if (uts := Path(f"{driver}/root{UTS.folder}/{host}")).exists():
        enter.append(f"--uts={uts}")
    is_own_run = driver.stat().st_uid == os.geteuid()
    if is_own_run and not (driver / "ns/user").samefile("/proc/self/ns/user"):
        enter += ["--user", "--preserve-credentials"]
    return [*enter, "--", *argv]


def _find_driver(folder: RunFolder) -> Path | None:
    """Return the /proc folder of a process that holds the run's marker file inside a sandbox, or None."""
    if not folder.is_held or (folder.path / RESULTS).exists():  # the sandbox of a test may outlive its cluster
        return None
    for pid in psutil.pids():
        process = Path(f"/proc/{pid}")
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            if Path(f"{process}/root{MARKER_FILE}").exists() and _has_open(process, folder.path / MARK):
                return process
    return None


def _has_open(process: Path, file: Path) -> bool:
    for descriptor in (process / "fd").iterdir():
        # The name is compared first, because a file on a node's stalled disk would block.
        with contextlib.suppress(FileNotFoundError):
            if descriptor.readlink().name == file.name and descriptor.samefile(file):
                return True
    return False
