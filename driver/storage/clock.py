"""The one clock of a recording, and its second 0.

A run stamps its events, operations and messages with CLOCK_MONOTONIC, but its packets with UTC, as pcapng demands.
So messages that are decoded from the packets later have UTC too. Each reader could add the offset between the two
clocks, and a reader that forgets it would find no message near any fault. Instead, ``Recording`` moves such messages to
the run's clock when it opens them. A capture has no run, and keeps UTC.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.storage.config import Config
from raftmon.driver.storage.results import Results
from raftmon.monitor.config import MonitorConfig
from raftmon.setup.util.events import WorkloadBegan
from raftmon.setup.util.json_lines import json_lines
from raftmon.setup.util.run_log import RunLog


class Zero(NamedTuple):
    """The time that all commands show as second 0. ``name`` completes the words "seconds count from"."""

    time_ns: int
    name: str


def find_first_call_ns(log: RunLog, history: Path) -> int | None:
    """Return when the clients of a run began whose facts do not say so, or None if they have not."""
    if starts := log.select(WorkloadBegan):
        return starts[0].begin_ns

    # A test or a scenario has only its calls.
    calls = (event.get("time_ns") for event in json_lines(history) if event.get("type") == "invoke")
    return min((time_ns for time_ns in calls if isinstance(time_ns, int)), default=None)


def name_beginning(results: Results) -> str:
    """Return the name of a run's ``began_ns``."""
    if results.test and not results.operations and results.began_ns is not None:
        return "the test's start"
    return "the clients' first operation"


def find_first_traffic(messages: sqlite3.Connection, capture: Path | None) -> Zero:
    """Return the time of the first message. If none was decoded, as with TLS, return that of the first packet."""
    from raftmon.monitor.packets.capture_reader import read_capture  # slow to import, and a run needs none of them
    from raftmon.monitor.raft.database.contents import read_wall_offset_ns
    from raftmon.monitor.raft.database.query import first_time

    first_ns = first_time(messages)
    if not first_ns and capture is not None:
        for packet in read_capture(capture):
            return Zero(packet.time_ns - read_wall_offset_ns(messages), "the first packet")
    return Zero(first_ns, "the first message")


def find_wall_offset_ns(config: Config, monitor_config: MonitorConfig) -> int:
    """Return what must be added to a run's times to get UTC. That is 0 for a capture, or if it is unknown."""
    if monitor_config.wall_ns:  # the packets were stamped with this one
        return monitor_config.wall_offset_ns
    return 0 if config.wall_ns is None or config.monotonic_ns is None else config.wall_ns - config.monotonic_ns
