"""The run's event log: one JSON object per line, appended by every process of a run.

Each line has ``time_ns`` (CLOCK_MONOTONIC), ``wall`` (UTC, ISO 8601), ``component`` and ``event``. Each line is a
single write to a file opened with O_APPEND, so lines of several processes do not mix.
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

RULES_LIFTED = "rules lifted"
RULES_RESTORED = "rules restored"
"""The events of the driver between which the user's rules are not in force."""

OTHER_DATA = "node begins on other data"
"""The event before a node starts with other data than it synced, so that it may break its promises. Field: ``node``."""

UNRECORDED = "node gets an unrecorded message"
"""The event before the monitor forges a kind of message or delivers one again. Fields: ``how``, ``kind``."""

EventLog = Any  # a structlog bound logger: .info(event, **fields), .warning(...), .error(...)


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
    """Return a structlog logger that appends to ``path``. Every line has ``component`` (driver, monitor, …)."""
    import structlog  # takes a tenth of a second, which processes that log nothing are spared

    return structlog.wrap_logger(
        _Appender(path), processors=[_stamp, _render], wrapper_class=structlog.BoundLogger, component=component
    )
