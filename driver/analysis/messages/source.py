"""A message database, with the clock, the node names and the codecs of its run."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from raftmon.driver.storage.run_folder import CONFIG, RunFolder, json_lines, json_object
from raftmon.monitor.config import MonitoredHost, names_by_address
from raftmon.monitor.packets.capture_reader import is_capture, read_capture
from raftmon.monitor.raft.codecs.base import Codec, asked_first
from raftmon.monitor.raft.codecs.table import all_codecs
from raftmon.monitor.raft.database.contents import read_wall_offset_ns
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.raft.database.query import first_time, read_meta
from raftmon.setup.plugins.raft_wire import names_raft_codec

MONITOR_CONFIG = "monitor-config.json"


class MessageSource:
    """A message database that can be queried. ``folder`` is the run's, None for a capture or a single file.

    ``run_offset_ns`` leads from the run's times (CLOCK_MONOTONIC) to those of the database, which are UTC if it was
    decoded from packets.pcapng. Seconds count from ``zero_ns``: from ``began_ns``, when the run's clients began, or if
    they have not, or if there is no run, from the first message. ``zero`` describes that.
    ``names`` maps ``IP`` or ``IP:port`` to the name that the run or the user gave the node.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        folder: Path | None = None,
        capture: Path | None = None,
        names: Mapping[str, str] | None = None,
    ) -> None:
        self.connection = connection
        self.folder = folder
        self.capture = capture
        self.names = {**({} if folder is None else names_of_run(folder)), **(names or {})}

        # A run's times are CLOCK_MONOTONIC, but a database that was decoded from a capture has UTC.
        self.run_offset_ns = 0
        began_ns = None
        monitor_config = {} if folder is None else _monitor_config(folder)
        is_attached = monitor_config.get("mode") == "attach"
        if folder is not None:
            config = monitor_config if is_attached else RunFolder(folder).read(CONFIG)
            began_ns = config.get("monotonic_ns") if is_attached else RunFolder(folder).began_ns()
            if read_meta(connection).get("clock") == "utc" and "wall_ns" in config:
                self.run_offset_ns = config["wall_ns"] - config["monotonic_ns"]

        # Printed seconds count from ``zero_ns``, and ``zero`` names that moment.
        self.began_ns = None if began_ns is None else began_ns + self.run_offset_ns
        self.zero_ns = first_time(connection) if self.began_ns is None else self.began_ns
        self.zero = "the first message" if self.began_ns is None else "the clients' first operation"
        if is_attached and began_ns is not None:
            self.zero = "the monitor's start"
        elif folder is not None and began_ns is not None and _is_test_without_operations(RunFolder(folder)):
            self.zero = "the test's start"
        elif not self.zero_ns and capture is not None and is_capture(capture):  # no message was decoded, as with TLS
            wall_offset_ns = read_wall_offset_ns(connection)
            self.zero_ns = next((packet.time_ns - wall_offset_ns for packet in read_capture(capture)), 0)
            self.zero = "the first packet"

    @property
    def database(self) -> Path:
        """The file of ``connection``."""
        return Path(self.connection.execute("PRAGMA database_list").fetchone()["file"])


def is_whole_run(source: MessageSource) -> bool:
    """Whether a source has a run's own database and packets. The user may have named the database alone."""
    if source.folder is None or source.database.resolve() != locate_messages(source.folder).resolve():
        return False
    return source.capture is not None or not RunFolder(source.folder).packets.exists()


def is_attached_recording(path: Path) -> bool:
    """Whether the folder was written by ``raftmon monitor --record``."""
    return json_object(path / MONITOR_CONFIG).get("mode") == "attach"


def _is_test_without_operations(run: RunFolder) -> bool:
    results = run.results()
    return "test" in results and not results.get("operations") and "began_ns" in results


def timed_lines(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the objects with a ``time_ns`` in a file of JSON lines. Incomplete lines and missing files are skipped."""
    return (event for event in json_lines(path) if isinstance(event.get("time_ns"), int))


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
    configs = map(json_object, sorted(folder.glob("monitor*.json")))
    return next((config for config in configs if isinstance(config.get("hosts"), list)), {})
