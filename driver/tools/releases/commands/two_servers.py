"""The options of the commands that compare two servers."""

from __future__ import annotations

import argparse

from raftmon.adapters.registry import with_server
from raftmon.driver.cli.arguments import CommandParser
from raftmon.driver.storage.run_folder import check_store
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import plain_spec
from raftmon.setup.plugins.registry import is_file


def add_servers(parser: CommandParser, old: str, new: str) -> None:
    """Add ``--from``, ``--to`` and ``--system``. ``old`` and ``new`` describe the servers in the help."""
    parser.add("--from SPEC", f"{old}: etcd@3.5.36, or a binary's path", dest="old", required=True)
    parser.add("--to SPEC", f"{new}, likewise", dest="new", required=True)
    parser.add("--system NAME|FILE.py", "the adapter (default: derived from --from)")


def fetch_servers(arguments: argparse.Namespace) -> tuple[str, dict[str, str]]:
    """Fetch both servers. Return the system, and its options for the first. Raises InputError if they are equal."""
    name = arguments.system or plain_spec(arguments.old).partition("@")[0]
    if "/" in name and not is_file(name):
        raise InputError(f"--from {arguments.old} is a path: say with --system what it is, such as --system etcd")
    check_store(arguments.store)
    binaries = [with_server(name, spec, {}) for spec in (arguments.old, arguments.new)]
    if binaries[0] == binaries[1]:
        raise InputError(f"--from {arguments.old} and --to {arguments.new} are the same server")
    return name, binaries[0]
