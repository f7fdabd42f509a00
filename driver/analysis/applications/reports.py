"""Parses the lines by which a program reports that it holds a lock."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from raftmon.driver.storage.applications import ApplicationEvent, EventKind

SYNTAX = "raftmon: holder NAME [token=INTEGER] [id=TEXT] [since=UNIX_SECONDS]"

_REPORT = re.compile(r"\braftmon:\s*(holder|released)\b(.*)", re.IGNORECASE)
_TOKEN = re.compile(r"[0-9]{1,19}")
_SECONDS = re.compile(r"[0-9]{1,11}(\.[0-9]+)?")
_CLOCK_ERROR_NS = 1_000_000
"""How much a time may be off after it was rounded by the program and converted to the monotonic clock."""
_SECOND_NS = 1_000_000_000
_SHOWN_CHARACTERS = 200


@dataclass(frozen=True, slots=True)
class LineTimes:
    """A line was printed between ``earliest_ns`` and ``read_ns``, by a process that began at ``started_ns``.

    ``wall_offset_ns`` is Unix time minus CLOCK_MONOTONIC. ``earlier_offsets_ns`` are the same before each step of the
    wall clock during that process.
    """

    started_ns: int
    earliest_ns: int
    read_ns: int
    wall_offset_ns: int
    earlier_offsets_ns: tuple[int, ...] = ()


def parse_report(line: str, instance: str, times: LineTimes) -> ApplicationEvent | None:
    """Return the event that a printed line reports, or None for ordinary output. A malformed report is ``UNREAD``."""
    match = _REPORT.search(line)
    if match is None:
        return None

    kind, arguments = match.groups()
    arguments = _cut_at_closing_quote(line[: match.start()], arguments)
    try:
        lock, options = _split_report(arguments)
        earliest_ns = _parse_since(options["since"], times) if "since" in options else times.earliest_ns
    except ValueError as error:
        report = f"raftmon: {kind}{arguments}"  # the rest of the line is private, like all other output
        text = f"printed {report.strip()[:_SHOWN_CHARACTERS]!r}, but {error}: write {SYNTAX}"
        return ApplicationEvent(EventKind.UNREAD, instance, times.read_ns, text)

    return ApplicationEvent(
        kind=EventKind(kind.lower()),
        instance=instance,
        time_ns=times.read_ns,
        lock=lock,
        token=int(options["token"]) if "token" in options else None,
        hold_id=options.get("id", ""),
        earliest_ns=earliest_ns,
    )


def _cut_at_closing_quote(prefix: str, rest: str) -> str:
    """Return the report without the fields that a logger of JSON or logfmt puts after the quoted message."""
    return rest.partition('"')[0] if prefix.endswith('"') else rest


def _split_report(text: str) -> tuple[str, dict[str, str]]:
    """Return the lock's name and the options. Raises ValueError."""
    words = shlex.split(text)
    if not words or words[0].startswith(("token=", "id=", "since=")):
        raise ValueError("the name of the lock is missing")

    options = {}
    for word in words[1:]:
        name, _, value = word.partition("=")
        if name not in ("token", "id", "since") or not value:
            raise ValueError(f"{word[:_SHOWN_CHARACTERS]!r} is not an option with a value")
        options[name] = value

    if "token" in options and not _TOKEN.fullmatch(options["token"]):
        raise ValueError("the token is not an integer")
    return words[0], options


def _parse_since(text: str, times: LineTimes) -> int:
    """Convert the Unix seconds of ``since=`` to CLOCK_MONOTONIC, erring on the early side. Raises ValueError."""
    if not _SECONDS.fullmatch(text):
        raise ValueError("since is not a Unix time in seconds")

    wall_ns = round(float(text) * _SECOND_NS) - _CLOCK_ERROR_NS
    earliest_ns = times.started_ns - 2 * _SECOND_NS  # whole seconds are rounded down
    candidates_ns = (wall_ns - offset_ns for offset_ns in (times.wall_offset_ns, *times.earlier_offsets_ns))
    since_ns = min((time_ns for time_ns in candidates_ns if earliest_ns <= time_ns <= times.read_ns), default=None)
    if since_ns is None:
        raise ValueError("since is not between the start of the program and this line")
    return since_ns
