"""Finds the time and the message in a line of a server's log.

The time is a time of day with or without a date and a zone, or a field of a JSON line. At the start of a line, it can
also be Unix time in s, ms, µs or ns, or the ms since the program's start, as in log4j.

Only the time of day is read. A run knows its own date, so no order of day and month has to be guessed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, NamedTuple

import orjson

SECOND_NS = 10**9
MILLISECOND_NS = 10**6
DAY_NS = 86_400 * SECOND_NS

_LONGEST_PREFIX = 40  # such as a level, a thread or a process id before the time
_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_MONTH = "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)"
_TIME = re.compile(
    rf"""
    (?: \b (?:time|timestamp|ts|t) = )? (?P<open> [\["] )?
    (?: (?:Mon|Tue|Wed|Thu|Fri|Sat|Sun) ,? [ ] )?
    (?:
        (?: \d{{1,4}} [-/.] \d\d? [-/.] \d{{1,4}}
          | \d\d? [-/ ] {_MONTH} [-/ ] \d{{4}}
          | {_MONTH} [ ]+ \d\d? (?: ,? [ ] \d{{4}} )?
          | (?<=^[IWEF]) \d{{4,8}}  # glog
        ) (?: [T_:] | ,? [ ]+ )
      | (?<![\w:.])
    )
    (?P<hour> [01]?\d | 2[0-3] ) : (?P<minute> [0-5]\d ) : (?P<second> [0-5]\d )
    (?: [.,] (?P<fraction> \d{{1,9}} ) )? (?! :? \d )
    (?: \s (?P<half> [AP]M ) \b )?
    (?P<zone>
        (?: [ ] (?:UTC|GMT)? )? (?P<sign> [+-] ) (?P<zone_hours> [01]\d ) :? (?P<zone_minutes> [0-5]\d ) \b
      | Z | [ ] (?:UTC|GMT) \b
    )?
    (?(open) [\]"] )
    """,
    re.VERBOSE,
)
_EPOCH = re.compile(r"(?:\[|(?:time|ts)=)?(?P<number>(?P<whole>[12]\d{9}(?:\d{3}){0,3})(?:\.\d+)?)\b\]?")
_ELAPSED = re.compile(r"(?P<ms>\d{1,8})(?= \[.*\] (?:TRACE|DEBUG|INFO|WARN|ERROR) )")  # of slf4j-simple and log4j
_TIME_FIELDS = ("ts", "time", "timestamp", "@timestamp", "t", "T", "@t", "asctime", "timeMillis")
_MESSAGE_FIELDS = ("level", "@level", "severity", "levelname", "msg", "message", "@message")
_SOURCE_FIELDS = ("caller", "logger", "stacktrace")


class Stamp(NamedTuple):
    """The time in a line, ``ns`` after midnight. The true time may be up to ``resolution_ns`` later.

    ``zone_ns`` is how far that is ahead of UTC, or None if the line does not say. If it ``is_elapsed``, ``ns`` counts
    from the program's start.
    """

    ns: int
    resolution_ns: int
    zone_ns: int | None = None
    is_elapsed: bool = False


class LogLine(NamedTuple):
    """A line's whole ``text``, its ``message`` without the time, and the further ``fields`` of a line of JSON."""

    text: str
    stamp: Stamp | None
    message: str
    fields: str = ""


def parse_line(line: str) -> LogLine:
    """Split a line into its time, if it has one, and the rest. Colours are removed."""
    text = _COLOUR.sub("", line).rstrip()
    if text.startswith("{"):
        try:
            return _parse_object(text, orjson.loads(text))
        except orjson.JSONDecodeError:
            pass  # such as a line that a kill has cut short
    return LogLine(text, *_split_time(text))


def _parse_object(text: str, record: Mapping[str, Any]) -> LogLine:
    stamps = (_split_time(str(record[name]))[0] for name in _TIME_FIELDS if name in record)
    message = " ".join(str(record[name]) for name in _MESSAGE_FIELDS if name in record)
    known = (*_TIME_FIELDS, *_MESSAGE_FIELDS, *_SOURCE_FIELDS)
    fields = {name: value for name, value in record.items() if name not in known and value != ""}
    if error := fields.pop("error", None):
        message += f": {error}"
    details = ", ".join(f"{name}={str(value).strip()}" for name, value in fields.items())
    return LogLine(text, next(filter(None, stamps), None), message, details)


def _split_time(text: str) -> tuple[Stamp | None, str]:
    if match := _ELAPSED.match(text):
        stamp = Stamp(int(match["ms"]) * MILLISECOND_NS, MILLISECOND_NS, is_elapsed=True)
    elif match := _EPOCH.match(text):
        unit_ns = 10 ** (19 - len(match["whole"]))  # seconds have 10 digits, and nanoseconds 19
        resolution_ns = 1 if "." in match["number"] else unit_ns
        stamp = Stamp(int(Decimal(match["number"]) * unit_ns) % DAY_NS, resolution_ns, zone_ns=0)
    elif (match := _TIME.search(text, 0, 3 * _LONGEST_PREFIX)) and match.start() <= _LONGEST_PREFIX:
        stamp = _read_time_of_day(match)
    else:
        return None, text
    before = text[: match.start()].strip()
    after = text[match.end() :].lstrip(" \t|:")
    gap = " " if before and not before.endswith("[") else ""
    return stamp, before + gap + after


def _read_time_of_day(match: re.Match[str]) -> Stamp:
    hour = int(match["hour"])
    if match["half"]:
        hour = hour % 12 + (12 if match["half"] == "PM" else 0)
    seconds = hour * 3600 + int(match["minute"]) * 60 + int(match["second"])
    fraction = match["fraction"] or ""
    resolution_ns = 10 ** (9 - len(fraction))

    zone_ns = 0 if match["zone"] else None
    if match["sign"]:
        minutes = int(match["zone_hours"]) * 60 + int(match["zone_minutes"])
        zone_ns = (-minutes if match["sign"] == "-" else minutes) * 60 * SECOND_NS
    return Stamp(seconds * SECOND_NS + int(fraction or 0) * resolution_ns, resolution_ns, zone_ns)
