"""Opens the recording that a command is about: a run, a ``messages.sqlite``, or a capture that is decoded for it."""

from __future__ import annotations

import argparse
import contextlib
import ipaddress
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.messages.omissions import describe_omissions
from raftmon.driver.cli.arguments import CommandParser
from raftmon.driver.cli.standard_input import progress, spooled_input
from raftmon.driver.storage.monitor_config import list_codecs, read_monitor_config
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, find_run
from raftmon.monitor.config import MonitoredHost
from raftmon.monitor.packets.capture_reader import is_capture, read_capture
from raftmon.monitor.packets.headers import address_pair, locate_transport
from raftmon.monitor.packets.link_layer import CaptureNotes
from raftmon.monitor.raft.database.contents import list_connected_nodes, select_values
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.directory import is_loopback
from raftmon.monitor.recorder.leader_board import caught_up, read_heads
from raftmon.setup.errors import InputError
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.shell_commands import format_command

_SQLITE_MAGIC = b"SQLite format 3\0"


def print_zero(command: str, recording: Recording) -> None:
    """Print to stderr from which time seconds are counted."""
    why = "" if recording.has_folder else "this is not a run, so "
    print(f"raftmon {command}: {why}seconds count from {recording.zero.name}", file=sys.stderr)


def print_omissions(command: str, recording: Recording) -> None:
    """Warn on stderr if the recording has traffic that is missing from its messages."""
    if omissions := describe_omissions(read_meta(recording.messages).get("counters", {})):
        print(f"raftmon {command}: warning: messages may be missing: {'; '.join(omissions)}", file=sys.stderr)


def _was_recorder_killed(run: RunFolder) -> bool:
    """Whether a run has ended, and still has the status that its recorder removes when it has finished."""
    return run.is_marked and not run.is_held and read_heads(run.path) is not None


class _NodeOption(argparse._AppendAction):
    """Appends ``NAME=ADDRESS`` to ``node``, and plain names to ``selected_nodes``."""

    def __call__(self, parser: Any, namespace: Any, values: Any, option_string: str | None = None) -> None:
        if "=" in values:
            super().__call__(parser, namespace, values, option_string)
        else:
            namespace.selected_nodes = (*namespace.selected_nodes, *values.split(","))


def add_capture_options(parser: CommandParser, selects: str = "") -> None:
    """``--node``, ``--port`` and ``--codec``: how a capture is read. ``selects`` is the help of ``--node NAME``."""
    naming = (
        "names a node of a capture, with commas between several addresses; repeatable (default: the name in its "
        "messages, or else its address)"
    )
    if selects:
        parser.add("--node NODE", f"{selects}. NAME=ADDRESS[:PORT] instead {naming}", many=True, action=_NodeOption)
        parser.set_defaults(selected_nodes=())
    else:
        parser.add("--node NAME=ADDRESS[:PORT]", naming, many=True)
    parser.add(
        "--port PORT[,PORT]", "for a capture: only connections to these server ports (default: all)", _parse_ports
    )
    parser.add(
        "--codec CODEC",
        "decodes a capture, or a run's packets again: a codec by name, or your own FILE.py (docs/reference/raft.md); "
        "repeatable",
        many=True,
    )


def _parse_nodes(nodes: Sequence[str]) -> dict[str, MonitoredHost]:
    """Return the host for each ``NAME=ADDRESS`` in the values of ``--node``, which may list several addresses."""
    from raftmon.monitor.attach.chains import parse_hosts  # pyroute2 is slow to import

    firsts = [node.partition(",")[0] for node in nodes]
    hosts = dict(zip(firsts, parse_hosts(firsts, needs_link=False), strict=True))
    for node, first in zip(nodes, firsts, strict=True):
        name = hosts[first].name
        for address in node.split(",")[1:]:
            text = f"{name}={address}"
            for other in [each for each, host in hosts.items() if host.name != name]:
                parse_hosts([other, text], needs_link=False)  # refuses an address of another node
            (hosts[text],) = parse_hosts([text], needs_link=False)
    return hosts


def parse_node_names(nodes: Sequence[str]) -> dict[str, str]:
    """Return the name at each ``IP`` or ``IP:port``, from the values of ``--node``. Raises InputError."""
    if not nodes:
        return {}
    hosts = _parse_nodes(nodes).values()
    names = {}
    for host in hosts:
        address = str(ipaddress.ip_address(host.address))  # as packets spell it
        if host.port is None and is_loopback(address):
            raise InputError(f"--node {host.name}={address}: nodes on loopback differ only by port, so add its port")
        names[address if host.port is None else f"{address}:{host.port}"] = host.name

    # If each node has a host of its own, the connections that it opens from other ports are its own too.
    if 1 < len(hosts) == len({host.address for host in hosts}):
        names |= {str(ipaddress.ip_address(host.address)): host.name for host in hosts if not is_loopback(host.address)}
    return names


def warn_of_absent_nodes(capture: Path, nodes: Sequence[str]) -> None:
    """Warn on stderr of each value of ``--node`` whose address, or address and port, no packet of a capture has."""
    if not nodes:
        return
    absent = {
        (ipaddress.ip_address(host.address).packed, host.port): text for text, host in _parse_nodes(nodes).items()
    }
    for _, _, packet, *_ in read_capture(capture):
        addresses = address_pair(packet)
        offset, _ = locate_transport(packet)
        half = len(addresses) // 2
        for address, port_at in ((addresses[:half], offset), (addresses[half:], offset + 2)):
            absent.pop((address, None), None)
            absent.pop((address, int.from_bytes(packet[port_at : port_at + 2])), None)
        if not absent:
            return
    for text in absent.values():
        print(f"raftmon: warning: --node {text}: no packet of {capture} has this address", file=sys.stderr)


def _refuse_other_file(path: Path, name: str) -> None:
    """Raise InputError unless a file begins like a capture or a database."""
    with contextlib.suppress(OSError), path.open("rb") as file:  # the readers report why it cannot be read
        beginning = file.read(len(_SQLITE_MAGIC))
        if not beginning:
            raise InputError(f"{name} is empty: capture or copy it again")
        if beginning != _SQLITE_MAGIC and not is_capture(path):
            from raftmon.driver.analysis.exports.archive import is_packed_run  # slow to import

            if is_packed_run(path):
                raise InputError(f"{name} is a zipped run: unpack it first, and give the folder NAME/TIME in it")
            raise InputError(f"{name} is not a capture, and not a message database: give a pcap or pcapng file")


def _parse_ports(text: str) -> frozenset[int]:
    try:
        ports = frozenset(int(word) for word in text.split(","))
    except ValueError:
        ports = frozenset()
    if not ports or not all(1 <= port <= 65535 for port in ports):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of ports: write --port 2380 or --port 12380,22380")
    return ports


def add_message_source(parser: CommandParser, selects: str = "") -> None:
    """The argument ``[RUN|FILE]``, ``--store``, and the options of ``add_capture_options``."""
    parser.add_run_argument(
        "source",
        "a run's folder or part of its name, a messages.sqlite, or a pcap/pcapng file, optionally compressed; - is "
        "standard input (default: the newest run)",
        metavar="RUN|FILE",
    )
    add_capture_options(parser, selects)
    parser.add_store()


def list_nodes(recording: Recording) -> list[str]:
    """Return the names of a recording's nodes, and of a run's client hosts."""
    sampled = select_values(recording.messages, "SELECT DISTINCT node FROM states")
    names = {*list_connected_nodes(recording.messages), *sampled, *recording.names.values(), *recording.config.nodes}
    return sort_numerically(names - {""})


def read_selected_nodes(arguments: argparse.Namespace, recording: Recording) -> list[str]:
    """Return the nodes of ``--node NAME``. Raises InputError for one that the recording does not have."""
    known = list_nodes(recording) if arguments.selected_nodes else []
    for name in arguments.selected_nodes:
        if name not in known:
            raise InputError(
                f"--node: unknown node {name!r} in this record (available: {', '.join(known) or 'none'}); "
                "to name an address of a capture, write it as n2=10.0.0.2"
            )
    return list(dict.fromkeys(arguments.selected_nodes))


@contextmanager
def _decode(
    capture: Path, owner: Recording, arguments: argparse.Namespace, is_enough: Callable[[Recording], bool] | None
) -> Iterator[Recording]:
    """Yield the capture's ``owner`` with a temporary database of its messages. Print the progress and the notes."""
    from raftmon.monitor.recorder.message_sink import decode_capture  # slow to import, and a run does not need it

    codecs = list_codecs(read_monitor_config(capture.parent), arguments.codec)
    notes = CaptureNotes()

    def open_decoded(database: Path) -> Recording:
        return Recording(owner.folder, database=database, capture=capture, names=owner.names, codecs=arguments.codec)

    stops = None if is_enough is None else lambda draft: is_enough(open_decoded(draft))
    with tempfile.TemporaryDirectory(prefix="raftmon-") as folder:
        database = Path(folder, MESSAGES_FILE)
        with progress("decoding the capture", notes.share, in_log=True):
            summary = decode_capture(
                capture, database, owner.names, ports=arguments.port, codecs=codecs, notes=notes, is_enough=stops
            )
        for note in summary["notes"]:
            print(f"raftmon: {capture}: {note}", file=sys.stderr)
        warn_of_absent_nodes(capture, arguments.node)
        yield open_decoded(database)


@contextmanager
def open_recording(
    arguments: argparse.Namespace, *, needs_messages: bool = True, is_enough: Callable[[Recording], bool] | None = None
) -> Iterator[Recording]:
    """Open the run, database or capture that the arguments name. Raises InputError if there is nothing to read.

    A capture is decoded for the time of the block, and its notes (where it breaks off, say) are printed. A run without
    recorded messages is refused only if the command ``needs_messages``. Decoding ends early with a beginning of the
    capture that ``is_enough``.
    """
    given = arguments.source
    names = parse_node_names(arguments.node)
    with contextlib.ExitStack() as stack:
        path = None if given is None else stack.enter_context(spooled_input(given))
        if path is not None and path.is_file():
            _refuse_other_file(path, given)
            if is_capture(path):
                yield stack.enter_context(_decode(path, Recording(names=names), arguments, is_enough))
                return
            recording = Recording.open(path)
        else:
            recording = Recording(find_run(given, arguments.store))
            path = recording.folder.path

        list_codecs(recording.monitor_config, arguments.codec)  # says what is wrong with --codec in any case
        if names:
            raise InputError(f"--node names the nodes of a capture, and {path} is not one: give a pcap file")
        has_packets = recording.has_own_messages and recording.folder.packets.exists()
        if arguments.codec and not has_packets:  # a dry run of rules may still need the codec
            print(f"raftmon: {path} has no packets, so --codec does not decode its messages again", file=sys.stderr)

        if not recording.has_own_messages:
            if arguments.port is not None:
                raise InputError(
                    f"--port selects connections of a capture: give the capture from which {path} was made"
                )
        elif has_packets and (arguments.port is not None or arguments.codec or not recording.database.exists()):
            recording = stack.enter_context(_decode(recording.folder.packets, recording, arguments, is_enough))
        elif recording.database.exists() and arguments.port is None:
            _print_missing_newest(recording.folder)
        elif needs_messages or arguments.port is not None:
            raise InputError(_explain_missing_messages(recording.folder))
        else:
            print(f"raftmon: {path} has no recorded messages", file=sys.stderr)
        yield recording


def _print_missing_newest(run: RunFolder) -> None:
    """Wait for the recorder of a live run. Say on stderr if the database may lack the newest messages."""
    if _was_recorder_killed(run):
        complete = format_command("raftmon", "messages", run.packets)
        print(f"raftmon: the run's last packets may not be decoded; to read all: {complete}", file=sys.stderr)
    elif not caught_up(run.path):
        print(f"raftmon: {run.path} is live, and its newest messages are still being decoded", file=sys.stderr)


def _explain_missing_messages(run: RunFolder) -> str:
    if run.messages.exists():
        return f"{run.path} has no {run.packets.name}, which --port needs: it was run without recording"
    if run.is_held:
        return f"{run.path} has recorded nothing yet: try again when its nodes run, unless it has --no-record"
    return f"{run.path} has neither {MESSAGES_FILE} nor {run.packets.name}: it was run without recording"
