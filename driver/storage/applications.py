"""The file ``applications.jsonl``, which says what the user's programs did in a run.

The first object of the file has its ``format``. Each other one is an ``ApplicationEvent`` without its default values.
"""

from __future__ import annotations

import enum
from dataclasses import asdict, dataclass
from pathlib import Path

import orjson

from raftmon.setup.errors import InputError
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


@dataclass(frozen=True, slots=True)
class ApplicationEvent:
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

    def to_line(self) -> bytes:
        """Return the event as a line of the file."""
        fields = {name: value for name, value in asdict(self).items() if value not in (None, "")}
        return orjson.dumps(fields, option=orjson.OPT_APPEND_NEWLINE)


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
                fields = orjson.loads(line)
                if number == 1:
                    check_format(path, fields["format"], FORMAT)
                else:
                    fields["kind"] = EventKind(fields["kind"])
                    events.append(ApplicationEvent(**fields))
            except InputError:
                raise
            except (ValueError, TypeError, KeyError):
                time_ns = events[-1].time_ns if events else 0
                events.append(ApplicationEvent(EventKind.UNREAD, APPLICATIONS, time_ns, f"is damaged in line {number}"))
    return events
