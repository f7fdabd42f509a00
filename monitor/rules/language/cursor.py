"""Reads the parameters in a line of the rule language: numbers, times, hosts, bytes.

The keywords (``action_words``, ``condition_words``, ``message_words``) parse and write their parameters with it. What
is written is read back exactly. Errors point at a column.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Generic, TypeVar

from raftmon.monitor.raft.fields import BYTES, TC_BYTES
from raftmon.monitor.raft.filters.parser import FilterParser
from raftmon.monitor.raft.filters.tokens import NAME, ColumnError, Token, complain, unescape
from raftmon.monitor.rules.conditions import ROLES, Match
from raftmon.setup.errors import InputError, find_near_misses
from raftmon.setup.util.durations import MAIN_UNITS, parse_duration

MAX_LENGTH = 4096


_SYNONYMS = {
    "latency": "delay", "slow": "delay", "jitter": "delay", "lag": "delay", "bandwidth": "rate", "throttle": "rate",
    "speed": "rate", "limit": "rate", "lose": "loss", "block": "drop", "cut": "drop", "deny": "drop", "ignore": "drop",
    "discard": "drop", "allow": "accept", "pass": "accept", "repeat": "duplicate", "stop": "pause", "freeze": "pause",
    "partition": "drop", "isolate": "drop", "blackhole": "drop", "timeout": "drop", "down": "drop",
    "reset_peer": "reject", "reset": "reject", "rst": "reject", "disconnect": "reject", "slow_close": "delay",
}  # fmt: skip
"""Words that people and other tools use, and raftmon's keyword for each."""


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return a hint such as ``; did you mean 'delay'?`` with the closest word, or "" if none is similar."""
    if word in ("tc", "qdisc", "netem", "tbf"):
        return "; write only the options after netem or tbf, such as delay 100ms"
    words = list(known)
    if (other := _SYNONYMS.get(word.lower())) in words:
        return f"; did you mean {other!r}?"
    close = find_near_misses(word, words)
    return f"; did you mean {close[0]!r}?" if close else ""


T = TypeVar("T")
_KBIT = {"bit": Decimal("0.001"), "kbit": Decimal(1), "Mbit": Decimal(1000), "Gbit": Decimal(1_000_000)}
# Also accepted, in any case: the units of tc(8). Its kb are 1024 bytes, its bps are bytes per second.
TC_RATES = {
    f"{prefix}{unit}": Decimal(factor) * bits / 1000
    for unit, bits in (("bit", 1), ("bps", 8))
    for prefix, factor in (
        ("", 1),
        ("k", 10**3),
        ("m", 10**6),
        ("g", 10**9),
        ("t", 10**12),
        ("ki", 1 << 10),
        ("mi", 1 << 20),
        ("gi", 1 << 30),
        ("ti", 1 << 40),
    )
}


class Cursor(FilterParser[Match]):
    """Reads the tokens of one line. ``names`` are the known hosts; if it is empty, names are not checked."""

    def __init__(self, line: str, names: Sequence[str] = ()) -> None:
        if len(line) > MAX_LENGTH:
            raise InputError(
                f"a rule has at most {MAX_LENGTH} characters, not {len(line)}: put longer ones in a script"
            )
        super().__init__(line, names)

    def parse_as_filter(self, _word: str) -> Match:
        """Parse the condition that began with the previous token by the grammar that rules share with ``--where``."""
        self.position -= 1
        return super()._single()

    def _parse_quantity(
        self, units: Mapping[str, Any], what: str, example: str, tc_units: Mapping[str, Any] | None = None
    ) -> Decimal:
        """Parse a number with a unit, and multiply it by the unit's factor. ``tc_units`` are accepted in any case."""
        token = self.expect("number", f"{what} such as {example}")
        if token.unit not in units:
            if tc_units is not None and (factor := tc_units.get(token.unit.lower())) is not None:
                return Decimal(token.text) * Decimal(factor)
            wanted = ", ".join(unit or "no unit" for unit in units)
            self.fail(f"expected {what} such as {example} (units: {wanted}), not {token}", token)
        return Decimal(token.text) * Decimal(units[token.unit])

    def time_ms(self) -> float:
        """Parse a time such as ``50ms``, and return it in milliseconds."""
        token = self.expect("number", "a time such as 50ms or 2s")
        time_ms = parse_duration(token.text + token.unit, "ms")
        if time_ms is None:
            self.fail(f"expected a time such as 50ms or 2s (units: {', '.join(MAIN_UNITS)}), not {token}", token)
        return float(time_ms)

    def byte_count(self) -> int:
        """Parse a number of bytes such as ``64kB``."""
        token = self.here
        count = self._parse_quantity(BYTES, "a number of bytes", "1000 or 64kB", TC_BYTES)
        if count != int(count):
            self.fail("expected a whole number of bytes", token)
        return int(count)

    def kbit_s(self) -> float:
        """Parse a bit rate such as ``10Mbit``, and return it in kbit/s."""
        return float(self._parse_quantity(_KBIT, "a rate", "512kbit or 10Mbit", TC_RATES))

    def share(self) -> float:
        """Parse a percentage, and return it as a number from 0 to 1."""
        token = self.here
        share = self._parse_quantity({"%": Decimal("0.01")}, "a percentage", "10%")
        if share > 1:
            self.fail("expected a percentage from 0% to 100%", token)
        return float(share)

    def whole(self, what: str, least: int = 0, most: int = 2**31) -> int:
        """Parse an integer from ``least`` to ``most``."""
        token = self.expect("number", what)
        if token.unit or "." in token.text or not least <= int(token.text) <= most:
            self.fail(f"expected {what} ({least} to {most}), not {token}", token)
        return int(token.text)

    def at_number(self, *units: str) -> bool:
        """Whether the next token is a number with one of these units."""
        return self.here.kind == "number" and self.here.unit in units

    def at_time(self) -> bool:
        """Whether the next token is a number with a unit of time."""
        return self.here.kind == "number" and parse_duration(self.here.text + self.here.unit, "ms") is not None

    def comparison(self) -> str:
        """Parse one of < <= > >= = !=."""
        return self.expect_text("<", "<=", ">", ">=", "=", "!=")

    def literal(self) -> bytes:
        r"""Parse a text in double quotes, and return it as UTF-8. The escapes are \n \r \t \0 \" \\ and \xNN."""
        token = self.expect("string", 'bytes in double quotes such as "vote"')
        return self.checked(token, lambda: unescape(token.text, strict=True))

    def _check_host(self, token: Token) -> None:
        if self.names and token.text not in self.names and token.text not in ROLES:
            hint = did_you_mean(token.text, self.names)
            self.fail(f"unknown host {token.text!r} (available: {', '.join(self.names)}){hint}", token)

    def checked(self, token: Token, make: Callable[[], T]) -> T:
        """Return ``make()``. If it raises InputError without a column, add the column of ``token``."""
        try:
            return make()
        except ColumnError:
            raise
        except InputError as error:
            raise complain(self.line, token.column, str(error), token.width) from error


MODIFIERS = ("probability", "every", "count", "after", "for", "optional")
"""The keywords after an action, which say how often and how long the rule acts, and whether it has to."""

T_co = TypeVar("T_co", covariant=True)


@dataclass(frozen=True)
class RuleWord(Generic[T_co]):
    """An action or a condition, or several that differ only in the keyword.

    - ``form``: the keywords with their parameters, as in help texts and docs/reference/rules.md
    - ``help``: what it does, as a sentence without a subject ("takes it away"), or which packets it matches
    - ``parse(cursor, word)``: returns the action or condition. The cursor is after ``word``. Raises InputError
    - ``writes``: for each class that ``parse`` returns, a function that formats an instance as text
    - ``fields``: names for which a JSON object can give the fields of a class individually
    - ``words``: the keywords, by default the first word of ``form``
    """

    form: str
    help: str
    parse: Callable[[Cursor, str], T_co]
    writes: Mapping[type, Callable[[Any], str]]
    fields: Mapping[str, type[T_co]] = field(default_factory=dict)
    words: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "words", self.words or (self.form.split()[0],))


def constant(word: str, kind: Callable[[], T], help: str) -> RuleWord[T]:
    """Return the row of a keyword without parameters, for a class without fields."""
    return RuleWord(word, help, lambda _cursor, _word: kind(), {type(kind()): lambda _made: word})


def number(value: float, scale: int = 1) -> str:
    """Format a number exactly and without an exponent. Parsing it returns the same float."""
    text = format(Decimal(repr(value)) * scale, "f")
    return text.rstrip("0").rstrip(".") if "." in text else text


def duration(ms: float) -> str:
    """Format a duration, in seconds if it is at least one second, else in milliseconds."""
    return f"{number(ms)}ms" if ms < 1000 else f"{format((Decimal(repr(ms)) / 1000).normalize(), 'f')}s"


def share(value: float) -> str:
    """Format a number from 0 to 1 as a percentage."""
    return f"{number(value, 100)}%"


def host(name: str, reserved: Collection[str] = ()) -> str:
    """Return a name, in quotes if it is ``reserved`` or would not be parsed as a name."""
    return name if re.fullmatch(NAME, name, re.ASCII) and name not in reserved else f'"{name}"'


def hosts(names: Iterable[str] | None, reserved: Collection[str] = ()) -> str:
    """Format host names, separated by commas. None is every host."""
    return "*" if names is None else ",".join(host(name, reserved) for name in sorted(names))


def literal(data: bytes) -> str:
    """Format bytes in double quotes."""
    special = {10: "\\n", 13: "\\r", 9: "\\t", 34: '\\"', 92: "\\\\"}
    escaped = "".join(special.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}") for byte in data)
    return f'"{escaped}"'


def regex(pattern: bytes) -> str:
    """Format a regular expression between slashes."""
    text = pattern.decode("utf-8", "backslashreplace")
    return "/" + re.sub(r"\\.|/", lambda match: "\\/" if match[0] == "/" else match[0], text, flags=re.DOTALL) + "/"
