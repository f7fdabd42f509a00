"""The one clock of a recording, and its second 0.

A run stamps its events, operations and messages with CLOCK_MONOTONIC, but its packets with UTC, as pcapng demands.
So messages that are decoded from the packets later have UTC too. Each reader could add the offset between the two
clocks, and a reader that forgets it would find no message near any fault. Instead, ``Recording`` moves such messages to
the run's clock when it opens them. A capture has no run, and keeps UTC.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, NamedTuple

from raftmon.driver.storage.run_folder import json_lines
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import WorkloadBegan

if TYPE_CHECKING:
    from raftmon.driver.storage.recording import Recording


class Zero(NamedTuple):
    """The time that all commands show as second 0. ``name`` completes the words "seconds count from"."""

    time_ns: int
    name: str


def find_began_ns(recording: Recording) -> int | None:
    """Return when the clients began, or when an attached monitor did. None if neither has."""
    if recording.is_attached and recording.monitor_config.monotonic_ns:
        return recording.monitor_config.monotonic_ns
    with contextlib.suppress(InputError):  # the verdict reports damaged facts
        if recording.facts.began_ns is not None:
            return recording.facts.began_ns
    if starts := recording.log.select(WorkloadBegan):
        return starts[0].begin_ns

    # A test or a scenario that has no results yet has only its calls.
    calls = (event.get("time_ns") for event in json_lines(recording.folder.history) if event.get("type") == "invoke")
    return min((time_ns for time_ns in calls if isinstance(time_ns, int)), default=None)


def find_zero(recording: Recording) -> Zero:
    """Return ``began_ns``, or else the earliest time that the recording has. That is 0 if the recording is empty."""
    if recording.began_ns is not None:
        return Zero(recording.began_ns, _name_beginning(recording))

    started_ns = recording.config.monotonic_ns or recording.monitor_config.monotonic_ns
    if started_ns:
        return Zero(started_ns, "the run's start")
    if recording.log.events:
        return Zero(recording.log.events[0].time_ns, "the run's start")
    return _find_first_traffic(recording)


def _name_beginning(recording: Recording) -> str:
    if recording.is_attached:
        return "the monitor's start"
    results = recording.results
    if results.test and not results.operations and results.began_ns is not None:
        return "the test's start"
    return "the clients' first operation"


def _find_first_traffic(recording: Recording) -> Zero:
    """Return the time of the first message. If none was decoded, as with TLS, return that of the first packet."""
    from raftmon.monitor.packets.capture_reader import read_capture  # slow to import, and a run needs none of them
    from raftmon.monitor.raft.database.contents import read_wall_offset_ns
    from raftmon.monitor.raft.database.query import first_time

    if recording.has_messages:
        first_ns = first_time(recording.messages)
        if first_ns or recording.capture is None:
            return Zero(first_ns, "the first message")
        for packet in read_capture(recording.capture):
            return Zero(packet.time_ns - read_wall_offset_ns(recording.messages), "the first packet")
    return Zero(0, "the first message")


def find_wall_offset_ns(recording: Recording) -> int:
    """Return what must be added to a recording's times to get UTC. That is 0 for a capture, or if it is unknown."""
    if recording.monitor_config.wall_ns:  # the packets were stamped with this one
        return recording.monitor_config.wall_offset_ns
    wall_ns, monotonic_ns = recording.config.wall_ns, recording.config.monotonic_ns
    return 0 if wall_ns is None or monotonic_ns is None else wall_ns - monotonic_ns
