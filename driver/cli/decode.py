"""Decode the Raft messages of a capture into a messages.sqlite. raftmon list codecs has the protocols.

raftmon decode capture.pcapng -o messages.sqlite
raftmon messages messages.sqlite --stats
"""

from __future__ import annotations

import argparse
import time
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.messages.omissions import describe_other_requests, sum_other_requests
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.console import print_json
from raftmon.driver.cli.message_source import add_capture_options, parse_node_names, warn_of_absent_nodes
from raftmon.driver.cli.standard_input import is_stream, name_of_input, progress, spooled_input
from raftmon.driver.storage.monitor_config import list_codecs
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.packets.link_layer import CaptureNotes
from raftmon.monitor.raft.checks import describe_coverage, list_never_at_stake
from raftmon.monitor.recorder.message_sink import decode_capture
from raftmon.setup.errors import InputError
from raftmon.setup.util.private_files import creating_private_files


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("file", "a pcap or pcapng file, optionally compressed; - is standard input", Path, metavar="FILE")
    options.add("-o --output FILE", "the database to write (default: NAME.messages.sqlite beside NAME.pcapng)", Path)
    add_capture_options(options)
    options.share("json")


def default_target(capture: Path) -> Path:
    """Return the default path of a capture's message database: NAME.messages.sqlite next to NAME.pcapng."""
    name = capture.name
    for suffix in (".gz", ".zst", ".lz4", ".pcapng", ".pcap", ".cap"):
        name = name.removesuffix(suffix)
    return capture.with_name(f"{name or capture.name}.messages.sqlite")


def _print_rule_results(result: dict[str, Any]) -> None:
    """Print which properties of Raft the decoded messages broke, and which could not be checked."""
    conformance = result["conformance"]
    for title, rules in (("invariants", result["invariants"]), ("per-node properties", conformance["rules"])):
        broken = [f"{name} broken {rule['broken']} times" for name, rule in rules.items() if rule["broken"]]
        print(f"{title}: {', '.join(broken) or 'none broken'}")

    for clause in describe_coverage(result):
        print(clause)
    if unexercised := list_never_at_stake(result):
        print(f"not exercised: {', '.join(unexercised)}")
    unchecked = conformance["not_asked"]
    if unchecked:
        print(f"note: {unchecked['why']}: {', '.join(unchecked['rules'])} not checked")


def main(arguments: argparse.Namespace) -> int:
    """Decode a capture into a database, and print a summary. Return 1 if a property was broken, 2 if it may be."""
    if arguments.output is None and is_stream(arguments.file):
        raise InputError(f"give -o FILE: where to write the record of {name_of_input(arguments.file)}")
    target = arguments.output or default_target(arguments.file)

    begin = time.perf_counter()
    notes = CaptureNotes()
    with (
        spooled_input(arguments.file) as path,
        progress(f"decoding {name_of_input(arguments.file)}", notes.share, in_log=True),
        creating_private_files(),
    ):
        beside = Recording.open(path.parent)  # the packets may be those of a run
        names = beside.names | parse_node_names(arguments.node)
        codecs = list_codecs(beside.monitor_config, arguments.codec)
        result = decode_capture(path, target, names, ports=arguments.port, codecs=codecs, notes=notes)
        warn_of_absent_nodes(path, arguments.node)
    seconds = time.perf_counter() - begin

    if arguments.json:
        result |= {"output": str(target), "seconds": round(seconds, 3)}
        print_json(result)
    else:
        rate = result["messages"] / seconds if seconds else 0
        print(f"{result['messages']:,} messages from {result['packets']:,} packets in {seconds:.2f} s ({rate:,.0f}/s)")
        other_bytes = result["foreign_bytes"] + sum_other_requests(result)
        print(
            f"unparsed {result['unparsed_bytes']:,} B, skipped before synchronising {result['skipped_bytes']:,} B, "
            f"holes {result['hole_bytes']:,} B, not Raft {other_bytes:,} B"
        )
        if other_requests := describe_other_requests(result):
            print(other_requests)
        if result["tls_bytes"]:
            print(f"{result['tls_bytes']:,} B are TLS, whose messages raftmon cannot read")
        if arguments.port is not None:
            print(f"ignored (other ports): {result['left_out_bytes']:,} B")

        _print_rule_results(result)
        for note in result["notes"]:
            print(f"note: {note}")
        if not result["messages"]:
            print(f"note: no Raft message was found in {name_of_input(arguments.file)}")
        print(f"written to {target}")
    if result["violations"]:
        return 1
    return 2 if result["conformance"]["unproven"] else 0
