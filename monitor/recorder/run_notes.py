"""What the checks of Raft need to know and no message shows: restarts, changed data, and unrecorded messages."""

from __future__ import annotations

import contextlib
from pathlib import Path

import orjson
from msgspec.structs import replace

from raftmon.monitor.raft.conformance.tampering import Intervention
from raftmon.setup.util.events import (
    ClockBegan,
    NodeDataChanged,
    RuleSignalled,
    RunEvent,
    UnrecordedMessage,
    convert_event,
)
from raftmon.setup.util.records import read_intact_lines
from raftmon.setup.util.run_log import RunLog


class RunNotes:
    """Reads a run's event log, which may be missing or still growing.

    ``offset_ns`` turns the log's times into those of the packets. It is None if it is not known.
    """

    def __init__(self, events: Path, offset_ns: int | None = 0) -> None:
        self._path = events
        self._offset_ns = offset_ns
        self._log = RunLog()
        self._read_bytes = 0

    @classmethod
    def beside(cls, capture: Path) -> RunNotes:
        """Return the notes of the run that recorded this capture, in UTC like its packets. Other captures have none."""
        try:
            config = orjson.loads(capture.with_name("config.json").read_bytes())
            offset_ns = int(config["wall_ns"]) - int(config["monotonic_ns"])
        except (OSError, ValueError, KeyError, TypeError):
            offset_ns = None
        return cls(capture.with_name("events.jsonl"), offset_ns)

    def read_data_changes(self) -> dict[str, list[int]]:
        """Return when nodes started with other data, by name."""
        times: dict[str, list[int]] = {}
        if self._offset_ns is not None:
            for event in self._read_log().select(NodeDataChanged):
                times.setdefault(event.node, []).append(event.time_ns)
        return times

    def read_restarts(self) -> RunLog | None:
        """Return the log, if it has all restarts of the nodes because raftmon's driver ran them."""
        log = self._read_log()
        has_driver = any(event.author == "driver" for event in log.select(ClockBegan))
        return log if has_driver and self._offset_ns is not None else None

    def read_interventions(self) -> list[Intervention]:
        """Return when the monitor forged messages or delivered them again."""
        events = self._read_log().select(UnrecordedMessage)
        return [Intervention(event.time_ns, event.how, event.kind) for event in events]

    def _read_log(self) -> RunLog:
        """Return the log. It is parsed again only if it has grown."""
        with contextlib.suppress(OSError):
            if (size := self._path.stat().st_size) != self._read_bytes:
                self._read_bytes = size
                events = read_intact_lines(self._path, convert_event)
                self._log = RunLog(_shift(event, self._offset_ns or 0) for event in events)
        return self._log


def _shift(event: RunEvent, offset_ns: int) -> RunEvent:
    if isinstance(event, RuleSignalled):
        return replace(event, done_ns=event.done_ns + offset_ns)
    return replace(event, time_ns=event.time_ns + offset_ns)
