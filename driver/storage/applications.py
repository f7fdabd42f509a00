"""The file ``applications.jsonl``, which says what the user's programs did in a run.

The first object of the file is a ``FileHeader``. Each other one is an ``ApplicationEvent`` without its default values.
"""

from __future__ import annotations

import enum
from pathlib import Path

import msgspec

from raftmon.setup.util.format_versions import check_format

APPLICATIONS = "applications.jsonl"
FORMAT = 1


class EventKind(enum.StrEnum):
    """What an instance did, or what happened to it."""

    STARTED = "started"
    EXITED = "exited"
    FAILED = "failed"
    KILLED = "killed"  # by a fault or a test
    STOPPED = "stopped"  # at the end of the run
    TIMED_OUT = "timed out"
    HOLDER = "holder"
    RELEASED = "released"
    UNREAD = "unread"


class FileHeader(msgspec.Struct):
    """The first line of the file. ``check_format`` judges its number."""

    format: object


class ApplicationEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event of an instance. Times are CLOCK_MONOTONIC.

    An action as the holder of ``lock`` happened between ``earliest_ns`` and ``time_ns``. ``text`` describes other
    events, and continues a sentence that begins with the instance's name. ``ending`` is why raftmon signalled a
    process that then failed.
    """

    kind: EventKind
    instance: str
    time_ns: int
    text: str = ""
    status: int | None = None
    lock: str = ""
    token: int | None = None
    hold_id: str = ""
    earliest_ns: int | None = None
    ending: str | None = None


def read_application_events(folder: Path) -> list[ApplicationEvent]:
    """Return the events of a run, or none if it had no application. A damaged line becomes an ``UNREAD`` event.

    Raises InputError if a newer raftmon wrote the file.
    """
    path = folder / APPLICATIONS
    if not path.is_file():
        return []

    events: list[ApplicationEvent] = []
    with path.open("rb") as lines:
        for number, line in enumerate(lines, 1):
            try:
                if number == 1:
                    check_format(path, msgspec.json.decode(line, type=FileHeader).format, FORMAT)
                else:
                    events.append(msgspec.json.decode(line, type=ApplicationEvent))
            except (msgspec.DecodeError, UnicodeDecodeError):
                time_ns = events[-1].time_ns if events else 0
                events.append(ApplicationEvent(EventKind.UNREAD, APPLICATIONS, time_ns, f"is damaged in line {number}"))
    return events
