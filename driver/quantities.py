"""Durations, latencies, losses, rates, lists and TOML files as people write them, and counts as they read them."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from raftmon.setup.errors import InputError
from raftmon.setup.util.durations import parse_duration
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.user_text import read_user_text

_NUMBER = re.compile(r"(?P<number>\d+(?:\.\d+)?)\s*(?P<unit>[A-Za-z%]*)")
_RATES_KBIT = {"kbit": 1.0, "Mbit": 1000.0, "Gbit": 1_000_000.0}


def _scaled(text: object, units: dict[str, float], what: str) -> float:
    match = _NUMBER.fullmatch(str(text).strip())
    if not match or match["unit"] not in units:
        raise InputError(f"{text!r} is no {what}")
    return float(match["number"]) * units[match["unit"]]


def duration_s(text: str, option: str) -> float:
    """Return ``20``, ``20s``, ``500ms`` or ``2m`` in seconds. Raises InputError that names ``option``."""
    seconds = parse_duration(text, "s", bare_unit="s")
    if seconds is None or seconds.is_signed():
        raise InputError(f"{option}: {text!r} is not a duration: write 20, 20s, 500ms or 2m")
    return float(seconds)


def check_max_outage(limit_s: float | None) -> None:
    """Raise InputError if a limit of outages is too short to tell an outage from a slow call."""
    if limit_s is not None and not 0.1 <= limit_s <= 86_400:
        raise InputError(f"--max-outage is {limit_s:g} s: give 100 ms to 24 h")


def read_max_outage(value: object) -> float | None:
    """Return the value of ``--max-outage`` in seconds, or None without one. Raises InputError."""
    limit_s = None if value is None else duration_s(str(value), "--max-outage")
    check_max_outage(limit_s)
    return limit_s


def latency_ms(text: object) -> float:
    """Return ``20``, ``20ms``, ``0.1s`` or ``500us`` in ms. Raises InputError."""
    latency = parse_duration(str(text), "ms", bare_unit="ms")
    if latency is None or latency.is_signed():
        raise InputError(f"{text!r} is no latency: write 20ms or 0.1s")
    return float(latency)


def loss_percent(text: object) -> float:
    """Return ``1`` or ``1%`` as a percentage. Raises InputError."""
    return _scaled(text, {"": 1.0, "%": 1.0}, "loss: write 1%")


def rate_kbit_s(text: object) -> float:
    """Return ``512kbit``, ``10Mbit`` or ``1Gbit`` in kbit/s. Raises InputError."""
    return _scaled(text, _RATES_KBIT, "rate: write 512kbit or 10Mbit")


def check_count(option: str, count: int | None) -> None:
    """Raise InputError if the value of an option is below 1. None means that it was not given."""
    if count is not None and count < 1:
        raise InputError(f"{option} is {count}: give 1 or more")


def plain_number(value: float, digits: int = 6) -> str:
    """Format a number with at most ``digits`` decimals, without an exponent or trailing zeros."""
    return f"{value:.{digits}f}".rstrip("0").rstrip(".")


def format_duration(ms: float) -> str:
    """Return ``640 ms`` or ``3.4 s``."""
    return f"{ms:.0f} ms" if round(ms) < 1000 else f"{ms / 1000:.1f} s"


def counted(count: int, noun: str) -> str:
    """Return ``1 run``, ``1,200 runs`` or ``2 properties``."""
    if count == 1:
        return f"1 {noun}"
    plural = f"{noun[:-1]}ies" if re.search("[^aeiou]y$", noun) else f"{noun}s"
    return f"{count:,} {plural}"


def count_outcomes(ok: int, fail: int, info: int, conflicts: int) -> str:
    """Return ``90 answered, 2 failed, 1 unknown``. A history counts ``conflicts`` as fail, but they are answers."""
    return f"{ok + conflicts:,} answered, {fail - conflicts:,} failed, {info:,} unknown"


def enumerated(names: Sequence[str]) -> str:
    """Return ``n1``, ``n1 and n2`` or ``n1, n2 and n3``."""
    return f"{', '.join(names[:-1])} and {names[-1]}" if len(names) > 1 else "".join(names)


def enumerate_nodes(names: Iterable[str]) -> str:
    """Return ``n1, n2 and n10`` for these names in any order."""
    return enumerated(sort_numerically(names))


def parts_of(text: str, sign: str = ",") -> Iterator[str]:
    """Yield the parts between commas, or other signs, that are not inside parentheses."""
    depth, part = 0, ""
    for letter in text:
        depth += (letter == "(") - (letter == ")")
        if letter == sign and depth == 0:
            yield part.strip()
            part = ""
        else:
            part += letter
    yield part.strip()


def toml_table(path: Path, option: str, what: str = "file") -> dict[str, Any]:
    """Return the content of a TOML file. Raises InputError that names the ``option`` which gave it."""
    from raftmon.setup.util.toml_files import parse_toml

    try:
        text = read_user_text(path)
    except OSError as error:
        raise InputError(f"{option} {path}: the {what} cannot be read ({error.strerror})") from error
    try:
        return parse_toml(text)
    except InputError as error:
        raise InputError(f"{option} {path}: {error}") from error
