"""The run's event log: one JSON object per line, appended by every process of a run.

Each line has ``time_ns`` (CLOCK_MONOTONIC), ``wall`` (UTC, ISO 8601), ``component`` and ``event``. Each line is a
single write to a file opened with O_APPEND, so lines of several processes do not mix. ``events.py`` has the kinds.
"""

from __future__ import annotations

import datetime
import os
import time
from collections.abc import MutableMapping
from pathlib import Path
from typing import Any

import orjson

from raftmon.setup.errors import NO_ROOM
from raftmon.setup.util.events import RunEvent


class EventLog:
    """Writes events through a structlog logger."""

    def __init__(self, logger: Any) -> None:
        self._logger = logger

    def record(self, event: RunEvent) -> None:
        """Append an event."""
        getattr(self._logger, event.LEVEL)(event.event_name, **event.to_fields())

    def __getattr__(self, name: str) -> object:
        """Let users' faults and tests log events of their own with structlog's methods, such as ``info``."""
        return getattr(self._logger, name)


class _Appender:
    """Writes one whole line with one write(2)."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)

    def msg(self, line: str) -> None:
        try:
            os.write(self._descriptor, line.encode() + b"\n")
        except OSError as error:
            if error.errno not in NO_ROOM:  # if the disk is full, only this line is lost
                raise

    debug = info = warning = error = critical = msg


def _stamp(_logger: object, level: str, fields: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
    fields.setdefault("time_ns", time.monotonic_ns())
    fields["wall"] = datetime.datetime.now(datetime.UTC).isoformat(timespec="microseconds")
    if level != "info":
        fields["level"] = level
    return fields


def _render(_logger: object, _level: str, fields: MutableMapping[str, Any]) -> str:
    return orjson.dumps(dict(fields), default=str, option=orjson.OPT_NON_STR_KEYS).decode()


def open_event_log(path: Path, component: str) -> EventLog:
    """Return a log that appends to ``path``. Every line has ``component`` (driver, monitor, …)."""
    import structlog  # takes a tenth of a second, which processes that log nothing are spared

    logger = structlog.wrap_logger(
        _Appender(path), processors=[_stamp, _render], wrapper_class=structlog.BoundLogger, component=component
    )
    return EventLog(logger)
