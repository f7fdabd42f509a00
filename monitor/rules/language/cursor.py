"""The tokens of a line in the rule language, and its parameters: numbers, times, hosts, bytes.

The keywords (``action_words``, ``condition_words``, ``message_words``) parse and write their parameters with it. What
is written is read back exactly. Errors point at a column.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, Generic, TypeVar

from raftmon.monitor.raft.expressions import ExpressionReader, Token, complain
from raftmon.monitor.rules.conditions import ROLES, Match
from raftmon.setup.errors import InputError

MAX_LENGTH = 4096
NAME = r"[A-Za-z_]\w*(?:[-.]\w+)*"

_CLOSE = 0.7
_OTHER_WORDS = {
    "latency": "delay", "slow": "delay", "jitter": "delay", "lag": "delay", "bandwidth": "rate", "throttle": "rate",
    "speed": "rate", "limit": "rate", "lose": "loss", "block": "drop", "cut": "drop", "deny": "drop", "ignore": "drop",
    "discard": "drop", "allow": "accept", "pass": "accept", "repeat": "duplicate", "stop": "pause", "freeze": "pause",
    "partition": "drop", "isolate": "drop", "blackhole": "drop", "timeout": "drop", "down": "drop", "netem": "delay",
    "reset_peer": "reject", "reset": "reject", "rst": "reject", "disconnect": "reject", "slow_close": "delay",
}  # fmt: skip
"""Words that people and other tools use, and raftmon's keyword for each."""

_OTHER_SIGNS = {"==": "=", "→": "->", "↔": "<->"}

_TOKEN = re.compile(
    r"""(?P<space>\s+)
    | (?P<address>(?=[0-9a-fA-F:.]*:[0-9a-fA-F.]*:)[0-9a-fA-F:.]+(?:/\d+)? | \d+\.\d+\.\d+\.\d+(?:/\d+)?)
    | (?P<number>\d+(?:\.\d+)?)(?P<unit>%|[A-Za-zµ]*)
    | (?P<name>"""
    + NAME
    + r""")
    | "(?P<string>(?:\\.|[^"\\])*)"
    | /(?P<regex>(?:\\.|[^/\\])*)/
    | (?P<sign><->|->|↔|→|<=|>=|!=|==|\.\.|\+-|[<>=~±*(),:@])
    | (?P<unknown>.)""",
    re.VERBOSE,
)


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return a hint such as ``; did you mean 'delay'?`` with the closest words, or "" if none is similar."""
    words = list(known)
    if (other := _OTHER_WORDS.get(word.lower())) in words:
        return f"; did you mean {other!r}?"
    close = difflib.get_close_matches(word, words, 1, _CLOSE) or difflib.get_close_matches(word, words, 3, 0.55)
    return f"; did you mean {' or '.join(map(repr, close))}?" if close else ""


def tokenize(line: str) -> list[Token]:
    """Return the line's tokens, followed by an ``end`` token. Raises InputError at a character that begins no token."""
    if len(line) > MAX_LENGTH:
        raise InputError(f"a rule has at most {MAX_LENGTH} characters, not {len(line)}: put longer ones in a script")
    tokens: list[Token] = []
    for found in _TOKEN.finditer(line):
        kind = "number" if found.lastgroup == "unit" else found.lastgroup or ""
        text, column = found[kind], found.start()
        if kind == "unknown" and text in '"/':
            raise complain(line, column, f"the text that begins with {text} is not closed")
        if kind == "unknown":
            raise complain(line, column, f"{text!r} has no meaning in a rule")
        if kind != "space":
            text = _OTHER_SIGNS.get(text, text) if kind == "sign" else text
            tokens.append(Token(kind, text, column, found.end() - column, found["unit"] or ""))
    tokens.append(Token("end", "", len(line.rstrip()), 1))
    return tokens


T = TypeVar("T")
_TIME_MS = {"us": Decimal("0.001"), "µs": Decimal("0.001"), "ms": Decimal(1), "s": Decimal(1000), "min": Decimal(60000)}
_BYTES = {"": 1, "B": 1, "kB": 1000, "MB": 1_000_000, "KiB": 1024, "MiB": 1024 * 1024}
_KBIT = {"bit": Decimal("0.001"), "kbit": Decimal(1), "Mbit": Decimal(1000), "Gbit": Decimal(1_000_000)}
# Also accepted, in any case: the units of tc(8). Its kb are 1024 bytes, its bps are bytes per second.
_TC_TIMES = {"usec": "0.001", "usecs": "0.001", "msec": "1", "msecs": "1", "sec": "1000", "secs": "1000"}
_TC_BYTES = {"b": 1, "k": 1 << 10, "kb": 1 << 10, "m": 1 << 20, "mb": 1 << 20, "kbit": 1 << 7, "mbit": 1 << 17}
_TC_RATES = {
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


class Cursor(ExpressionReader[Match]):
    """Reads the tokens of one line. ``names`` are the known hosts; if it is empty, names are not checked."""

    def __init__(self, line: str, names: Sequence[str] = ()) -> None:
        super().__init__(line, tokenize(line))
        self.names = tuple(names)

    def _scaled(
        self, units: Mapping[str, Any], what: str, example: str, of_tc: Mapping[str, Any] | None = None
    ) -> Decimal:
        token = self.expect("number", f"{what} such as {example}")
        if token.unit not in units:
            if of_tc is not None and (factor := of_tc.get(token.unit.lower())) is not None:
                return Decimal(token.text) * Decimal(factor)
            wanted = ", ".join(unit or "no unit" for unit in units)
            self.fail(f"expected {what} such as {example} (units: {wanted}), not {token}", token)
        return Decimal(token.text) * Decimal(units[token.unit])

    def time_ms(self) -> float:
        """Parse a time such as ``50ms``, and return it in milliseconds."""
        return float(self._scaled(_TIME_MS, "a time", "50ms or 2s", _TC_TIMES))

    def byte_count(self) -> int:
        """Parse a number of bytes such as ``64kB``."""
        token = self.here
        count = self._scaled(_BYTES, "a number of bytes", "1000 or 64kB", _TC_BYTES)
        if count != int(count):
            self.fail("expected a whole number of bytes", token)
        return int(count)

    def kbit_s(self) -> float:
        """Parse a bit rate such as ``10Mbit``, and return it in kbit/s."""
        return float(self._scaled(_KBIT, "a rate", "512kbit or 10Mbit", _TC_RATES))

    def share(self) -> float:
        """Parse a percentage, and return it as a number from 0 to 1."""
        token = self.here
        share = self._scaled({"%": Decimal("0.01")}, "a percentage", "10%")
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
        return self.here.kind == "number" and (self.here.unit in _TIME_MS or self.here.unit.lower() in _TC_TIMES)

    def comparison(self) -> str:
        """Parse one of < <= > >= = !=."""
        return self.expect_text("<", "<=", ">", ">=", "=", "!=")

    def literal(self) -> bytes:
        r"""Parse a text in double quotes, and return it as UTF-8. The escapes are \n \r \t \0 \" \\ and \xNN."""
        token = self.expect("string", 'bytes in double quotes such as "vote"')
        out, rest, simple = bytearray(), token.text, {"n": 10, "r": 13, "t": 9, "0": 0, '"': 34, "\\": 92}
        while rest:
            if rest[0] != "\\":
                out += rest[0].encode("utf-8", "surrogatepass")
                rest = rest[1:]
            elif rest[1] in simple:
                out.append(simple[rest[1]])
                rest = rest[2:]
            else:
                try:
                    out.append(int(rest[2:4], 16) if rest[1] == "x" and rest[2:4].isalnum() and rest[3:4] else 256)
                except ValueError:
                    self.fail(rf"\{rest[1]} is no escape; there are \n \r \t \0 \" \\ and \xNN", token)
                rest = rest[4:]
        return bytes(out)

    def hosts(self) -> frozenset[str] | None:
        """Parse host names separated by commas. Returns None for ``*``. Raises InputError for an unknown host."""
        if self.accept("*"):
            return None
        found = []
        while True:
            if self.here.kind not in ("name", "string"):
                self.fail(f"expected a host's name or *, not {self.here}")
            token = self.take()
            if self.names and token.text not in self.names and token.text not in ROLES:
                hint = did_you_mean(token.text, self.names)
                self.fail(f"unknown host {token.text!r} (available: {', '.join(self.names)}){hint}", token)
            found.append(token.text)
            if not self.accept(","):
                return frozenset(found)

    def checked(self, token: Token, make: Callable[[], T]) -> T:
        """Return ``make()``. If it raises InputError without a column, add the column of ``token``."""
        try:
            return make()
        except InputError as error:
            if str(error).startswith("column "):
                raise
            raise complain(self.line, token.column, str(error), token.width) from error


MODIFIERS = ("probability", "every", "count", "after", "for")
"""The keywords after an action, which limit how often and how long the rule acts."""

T_co = TypeVar("T_co", covariant=True)


@dataclass(frozen=True)
class Word(Generic[T_co]):
    """An action or a condition, or several that differ only in the keyword.

    - ``form``: the keywords with their parameters, as in help texts and docs/rules.md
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


def constant(word: str, kind: Callable[[], T], help: str) -> Word[T]:
    """Return the row of a keyword without parameters, for a class without fields."""
    return Word(word, help, lambda _cursor, _word: kind(), {type(kind()): lambda _made: word})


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
    out = "".join(special.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\x{byte:02x}") for byte in data)
    return f'"{out}"'


def regex(pattern: bytes) -> str:
    """Format a regular expression between slashes."""
    text = pattern.decode("utf-8", "backslashreplace")
    return "/" + re.sub(r"\\.|/", lambda found: "\\/" if found[0] == "/" else found[0], text, flags=re.DOTALL) + "/"
