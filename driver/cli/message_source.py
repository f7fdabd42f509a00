"""Which message record a command is about: a run, a ``messages.sqlite`` or a capture decoded on the fly."""

from __future__ import annotations

import argparse
import contextlib
import sqlite3
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raftmon.driver.cli.arguments import CommandParser
from raftmon.driver.cli.standard_input import spooled_input
from raftmon.driver.storage.run_folder import CONFIG, RunFolder, find_run, json_lines, json_object
from raftmon.monitor.config import MonitoredHost, names_by_address
from raftmon.monitor.packets.capture_reader import is_capture
from raftmon.monitor.raft.codecs.base import Codec, asked_first
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.monitor.raft.database.query import first_time, read_meta
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.monitor.recorder.message_sink import decode_capture
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.raft_wire import names_raft_codec

_RECORD = "messages.sqlite"
_PACKETS = "packets.pcapng"


class MessageSource:
    """A message database that can be queried. ``folder`` is the run's, None for a capture or a single file.

    ``run_offset_ns`` leads from the run's times (CLOCK_MONOTONIC) to those of the database, which are UTC if it was
    decoded from packets.pcapng. Seconds count from ``zero_ns``: from ``began_ns``, when the run's clients began, or if
    they have not, or if there is no run, from the first message. ``zero`` describes that.
    """

    def __init__(self, connection: sqlite3.Connection, folder: Path | None = None, capture: Path | None = None) -> None:
        self.connection, self.folder, self.capture = connection, folder, capture
        self.run_offset_ns, began_ns = 0, None
        if folder is not None:
            config, began_ns = RunFolder(folder).read(CONFIG), RunFolder(folder).began_ns()
            if read_meta(connection).get("clock") == "utc" and "wall_ns" in config:
                self.run_offset_ns = config["wall_ns"] - config["monotonic_ns"]
        self.began_ns = None if began_ns is None else began_ns + self.run_offset_ns
        self.zero_ns = first_time(connection) if self.began_ns is None else self.began_ns
        self.zero = "the first message" if self.began_ns is None else "the clients' first operation"
        if folder is not None and RunFolder(folder).config.get("attached"):
            self.zero = "the monitor's start"


def timed_lines(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the objects with a ``time_ns`` in a file of JSON lines. Incomplete lines and missing files are skipped."""
    return (found for found in json_lines(path) if isinstance(found.get("time_ns"), int))


def print_zero(command: str, source: MessageSource) -> None:
    """Print to stderr from which time seconds are counted."""
    why = "this is no run, so " if source.folder is None else ""
    print(f"raftmon {command}: {why}seconds count from {source.zero}", file=sys.stderr)


def add_capture_options(parser: CommandParser) -> None:
    """``--port`` and ``--codec``: what is read of a capture."""
    parser.add("--port PORT[,PORT]", "of a capture, only connections to these server ports (default: all)", _ports)
    parser.add(
        "--codec CODEC",
        "reads the connections of a capture: a codec by name, or your own FILE.py (docs/raft.md); repeatable",
        many=True,
    )


def _ports(text: str) -> frozenset[int]:
    try:
        found = frozenset(int(word) for word in text.split(","))
    except ValueError:
        found = frozenset()
    if not found or not all(1 <= port <= 65535 for port in found):
        raise argparse.ArgumentTypeError(f"{text!r} is not a list of ports: write --port 2380 or --port 12380,22380")
    return found


def add_message_source(parser: CommandParser) -> None:
    """The argument ``[RUN|FILE]`` and ``--store``."""
    parser.add(
        "source",
        "a run's folder or part of its name, a messages.sqlite, or a pcap/pcapng file, packed or not; - is standard "
        "input (default: the newest run)",
        nargs="?",
        metavar="RUN|FILE",
    )
    add_capture_options(parser)
    parser.add_store()


def names_of_run(folder: Path) -> dict[str, str]:
    """Return ``names_by_address`` for the monitor's configuration in a run's folder; empty if there is none."""
    hosts = _monitor_config(folder).get("hosts", ())
    named = [host for host in hosts if isinstance(host, dict) and "address" in host and "name" in host]
    return names_by_address(
        [MonitoredHost(host["name"], host["address"], host.get("presented"), host.get("port")) for host in named]
    )


def codecs_of_run(folder: Path, given: Iterable[str]) -> tuple[Codec, ...]:
    """Return all codecs, those of ``given`` files too, in the order in which the run's own recorder asked them."""
    config = _monitor_config(folder)
    system = config.get("decode")
    if isinstance(config.get("codecs"), list):  # settings are data, so they need no trust
        given = [*filter(names_raft_codec, config["codecs"]), *given]
    return asked_first(system if isinstance(system, str) else None, all_codecs(given))


def _monitor_config(folder: Path) -> dict[str, Any]:
    found = map(json_object, sorted(folder.glob("monitor*.json")))
    return next((one for one in found if isinstance(one.get("hosts"), list)), {})


@contextmanager
def message_source(arguments: argparse.Namespace) -> Iterator[MessageSource]:
    """Open the run, record or capture that the arguments name. Raises InputError if there is nothing to read.

    A capture is decoded for the time of the block, and its notes (where it breaks off, say) are printed.
    """
    given, ports = arguments.source, arguments.port
    with contextlib.ExitStack() as stack:
        path = None if given is None else stack.enter_context(spooled_input(given))
        run = None if path is not None and path.is_file() else find_run(given, arguments.store).path
        capture, record = (path, path) if run is None else (run / _PACKETS, run / _RECORD)
        assert capture is not None
        assert record is not None
        codecs = codecs_of_run(capture.parent, arguments.codec)  # says what is wrong with --codec in any case
        if run is None and not is_capture(record):
            if ports is not None:
                raise InputError(
                    f"--port selects connections of a capture: give the capture from which {path} was made"
                )
            yield MessageSource(open_store(record), record.parent if (record.parent / CONFIG).exists() else None)
        elif run is not None and record.exists() and ports is None:
            if not caught_up(run):  # of a live run, what was sent until now
                print(f"raftmon: {run} is live, and its newest messages are still being decoded", file=sys.stderr)
            yield MessageSource(open_store(record), run, capture if capture.exists() else None)
        elif capture.exists():
            target = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftmon-"))) / _RECORD
            names = None if run is None else names_of_run(run)
            for note in decode_capture(capture, target, names, ports=ports, codecs=codecs)["notes"]:
                print(f"raftmon: {capture}: {note}", file=sys.stderr)
            yield MessageSource(open_store(target), run, capture)
        else:
            what = f"no {_PACKETS}, which --port needs" if record.exists() else f"neither {_RECORD} nor {_PACKETS}"
            raise InputError(f"{run} has {what}: it was run without recording")
