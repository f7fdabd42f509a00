"""Splits a filter or a rule into tokens."""

from __future__ import annotations

import re
from dataclasses import dataclass

from raftmon.setup.errors import InputError

NAME = r"[A-Za-z_]\w*(?:[-.]\w+)*"

_TOKEN = re.compile(
    r"""(?P<space>\s+)
    | (?P<address>(?=[0-9a-fA-F:.]*:[0-9a-fA-F.]*:)[0-9a-fA-F:.]+(?:/\d+)? | \d+\.\d+\.\d+\.\d+(?:/\d+)?)
    | (?P<hex>0x[0-9a-fA-F]+)
    | (?P<number>\d+(?:\.\d+)?)(?P<unit>%|[A-Za-zµμ]*)
    | (?P<name>"""
    + NAME
    + r""")
    | (?P<string>"(?:\\.|[^"\\])*" | '(?:\\.|[^'\\])*')
    | (?P<regex>/(?:\\.|[^/\\])*/)
    | (?P<sign><->|->|↔|→|<=|>=|!=|<>|!~|==|\.\.|\+-|&&|\|\||[-!<>=~±*(),:@])
    | (?P<unknown>.)""",
    re.VERBOSE,
)
_OTHER_SIGNS = {"==": "=", "<>": "!=", "→": "->", "↔": "<->", "&&": "and", "||": "or", "!": "not"}

_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
_ESCAPED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"0": b"\0", b'"': b'"', b"'": b"'", b"\\": b"\\"}


@dataclass(frozen=True, slots=True)
class Token:
    """A token: name, number, hex, string, regex, address, sign or end. ``text`` has no quotes, slashes or unit."""

    kind: str
    text: str
    column: int
    width: int
    unit: str = ""

    def __str__(self) -> str:
        return "the end of the line" if self.kind == "end" else repr(self.text + self.unit)


class ColumnError(InputError):
    """An error whose message points at a column of a filter or a rule."""


def complain(line: str, column: int, message: str, width: int = 1) -> InputError:
    """Return an error that shows the line and points at the column, which counts from 0 here and from 1 in its text."""
    flat = re.sub(r"\s", " ", line)
    return ColumnError(f"column {column + 1}: {message}\n    {flat}\n    {' ' * column}{'^' * max(1, width)}")


def tokenize(line: str) -> list[Token]:
    """Return the line's tokens, followed by an ``end`` token. Raises InputError at a character that begins no token."""
    tokens: list[Token] = []
    for match in _TOKEN.finditer(line):
        # The pattern has one named group per kind of token. A number also matches the group of its unit.
        kind = "number" if match.lastgroup == "unit" else match.lastgroup or ""
        text = match[kind]
        column = match.start()

        if kind == "unknown" and text in "\"'/":
            advice = "; put a key with slashes in quotes" if text == "/" else ""
            raise complain(line, column, f"the text that begins with {text} is not closed{advice}")
        if kind == "unknown":
            raise complain(line, column, f"{text!r} has no meaning outside of quotes, so the line cannot be read")

        if kind == "sign":
            text = _OTHER_SIGNS.get(text, text)
        elif kind in ("string", "regex"):
            text = text[1:-1]
        if kind != "space":
            tokens.append(Token(kind, text, column, match.end() - column, match["unit"] or ""))

    tokens.append(Token("end", "", len(line.rstrip()), 1))
    return tokens


def unescape(text: str, *, strict: bool = False) -> bytes:
    r"""Return the text of a string token as UTF-8, with \n \r \t \0 \" \' \\ and \xNN replaced.

    Any other character after a backslash represents itself. With ``strict``, it raises InputError.
    """

    def replace(escape: re.Match[bytes]) -> bytes:
        digits, character = escape.groups()
        if digits:
            return bytes.fromhex(digits.decode())
        if strict and character not in _ESCAPED:
            shown = character.decode(errors="replace")
            raise InputError(rf"\{shown} is not an escape sequence; use \n \r \t \0 \" \\ and \xNN")
        return _ESCAPED.get(character, character)

    return _ESCAPE.sub(replace, text.encode("utf-8", "surrogatepass"))
