"""Parses times as people, programs and spreadsheets write them, in nanoseconds.

Verdicts depend only on the order of times. Every notation that keeps the order is therefore accepted: times rounded to
seconds only make operations concurrent. If a time has two readings (``1.234`` may be a decimal or more than a
thousand), the other times decide, or a problem is reported.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

MOST = 1 << 62
"""Upper limit of times and indexes."""
_UNITS = {
    1: "ns nanos nanoseconds",
    10**3: "us µs μs micros microseconds",
    10**6: "ms millis milliseconds",
    10**9: "s sec secs seconds",
}
UNITS = {name: unit_ns for unit_ns, names in _UNITS.items() for name in names.split()}
_NUMBER = re.compile(r"([-+]?)(\d*)(?:\.(\d*))?(?:[eE]([-+]?\d{1,4}))?")
_SPAN = re.compile(r"(-?\d{1,18}(?:\.\d{1,18})?) ?(ns|us|µs|μs|ms|s)")
_MARKED = re.compile(r"[-+]?[\d,.' ’]*\d")
_MARKS = re.compile(r"[,.' ’]")
_STAMP = re.compile(  # the year first; behind it may be what Go prints of a time: +0000 UTC m=+0.01
    r"(\d{4})([-/.]?)(\d\d)\2(\d\d)[T ](\d\d:\d\d(?::\d\d)?|\d{6})(?:[.,](\d{1,9}))?"
    r"\s*(?:Z|UTC|([-+]\d\d:?\d\d)(?: [A-Z]{3,5})?)?(?: m=[-+][\d.]+)?"
)
_CLOCK = re.compile(r"([01]?\d|2[0-3]):[0-5]\d:[0-5]\d(?:[.,]\d{1,9})?")  # a time of day
_SHOWN_WHOLE = 11  # digits of a number that spreadsheets show as they are; longer ones they round (1.7E+12)
_NONE = "is no whole number of nanoseconds, nor a date as in 2026-01-31 12:00:05"
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Fraction(int):
    """A time that is not an integer (probably seconds), in billionths."""


def plain_digits(text: str) -> str:
    """Return ``text`` stripped, with ASCII digits and signs."""
    if text.isascii() and text[:1] not in " \t" and text[-1:] not in " \t":
        return text
    return unicodedata.normalize("NFKC", text).replace("\u2212", "-").strip()


def moment_of(value: Any) -> int | Fraction | str:
    """Return a time as an integer or a Fraction, or the reason why it is neither."""
    if isinstance(value, Fraction):
        return value
    if type(value) is int:
        return value if abs(value) < MOST else "is not a time: it is too large"
    if isinstance(value, float) and value.is_integer():
        return int(value) if abs(value) < MOST else "is not a time: it is too large"
    if not isinstance(value, float | str):
        return _NONE
    text = plain_digits(value if isinstance(value, str) else repr(value))
    number = _NUMBER.fullmatch(text)
    if number is not None and (number[2] or number[3]):
        return _of_digits(*number.groups())
    stamp = _STAMP.fullmatch(text)
    return _NONE if stamp is None else _of_stamp(stamp)


def span_of(text: str) -> int | None:
    """Return the nanoseconds of a number with a unit, as Go prints them (``1.2ms``), or None."""
    span = _SPAN.fullmatch(text)
    return None if span is None else int(Decimal(span[1]) * UNITS[span[2]])


def _of_digits(sign: str, whole: str, rest: str | None, exponent: str | None) -> int | Fraction | str:
    """Parse a number without loss of precision. A number that a spreadsheet rounded is rejected."""
    rest, shift = (rest or "").rstrip("0"), int(exponent or 0)
    digits = (whole + rest).lstrip("0")
    size = len(digits) - len(rest) + shift  # digits before the point
    if exponent and size > _SHOWN_WHOLE and len(digits) < _SHOWN_WHOLE:
        return "was rounded by a spreadsheet: show the column as numbers without decimals, and save it again"
    if size > 19:
        return "is not a time: it is too large"
    places = shift - len(rest)
    value = int(f"{sign}{digits or 0}")
    if places >= 0:
        value *= 10**places
        return value if abs(value) < MOST else "is not a time: it is too large"
    billionths = value * 10 ** (9 + places) if places >= -9 else value // 10 ** (-9 - places)
    return Fraction(billionths) if billionths % 10**9 else billionths // 10**9


def _of_stamp(stamp: re.Match[str]) -> int | str:
    year, _, month, day, clock, rest, zone = stamp.groups()
    if ":" not in clock:
        clock = f"{clock[:2]}:{clock[2:4]}:{clock[4:]}"
    try:
        moment = datetime.fromisoformat(f"{year}-{month}-{day}T{clock}{zone or '+00:00'}")
    except ValueError:
        return "is no date that there is"
    return (moment - _EPOCH) // timedelta(seconds=1) * 10**9 + int((rest or "0").ljust(9, "0"))


@dataclass(slots=True)
class Moments:
    """The notation of the times in one table, determined from all times that are not plain integers."""

    separator: str = ""  # between thousands
    point: str = "."
    doubtful: str = ""  # a decimal point or a thousands separator, but it is unclear which
    midnight: bool = False  # whether times of day pass it, so that the later ones are smaller

    @classmethod
    def of(cls, odd: Iterable[str]) -> Moments:
        """Return the notation of a table's times. ``odd`` are those that are not plain integers."""
        separator, point, single = "", "", ""
        hours = set()
        for text in map(plain_digits, odd):
            clock = _CLOCK.fullmatch(text)
            if clock is not None:
                hours.add(int(clock[1]))
            marks = _MARKS.findall(text)
            if not marks or not _MARKED.fullmatch(text):
                continue
            first, last = marks[0], marks[-1]
            before, after = text.lstrip("+-").split(last)[0], text.rsplit(last, 1)[1]
            if first != last:
                separator, point = first, last
            elif len(marks) > 1 or last not in ",.":
                separator = last
            elif len(after) != 3 or before in ("", "0") or len(before) > 3:
                point = last
            else:
                single = last
        doubtful = single if single not in (separator, point) else ""
        if separator in (",", ".") and not point:
            point = "," if separator == "." else "."
        return cls(separator, point or ".", doubtful, {0, 23} <= hours)

    def of_cell(self, text: str) -> int | Fraction | str:
        """Parse a time, with the same results as ``moment_of``."""
        text = plain_digits(text)
        if _CLOCK.fullmatch(text):
            if self.midnight:
                return "is a time of day, and others are of the day before or after: write them with their dates"
            return moment_of(f"1970-01-01 {text if text[2] == ':' else '0' + text}")
        if _MARKED.fullmatch(text):
            if self.doubtful and self.doubtful in text:
                return "can be read in two ways: write it without thousands separators, and with a point for decimals"
            if self.separator:
                text = text.replace(self.separator, "")
            text = text.replace(self.point, ".")
        return moment_of(text)
