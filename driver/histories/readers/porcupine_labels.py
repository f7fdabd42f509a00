"""Parses the texts that people's ``DescribeOperation`` writes under the operations on Porcupine's pages.

The form is ``name(arguments) -> result``: ``get('x') -> 'y'``, ``put("x", "y") -> ok, rev: 5``, ``cas(1, 2) -> fail``,
``Get(x) -> ("y", true)``, ``delete('x') -> error: timeout``. Texts in double quotes have Go's escapes (``%q``). Texts
in single quotes have none (``'%s'``), so they end at a quote that can end an argument.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any, NamedTuple

from raftmon.driver.histories.functions import function_named
from raftmon.driver.histories.readers.events import FAIL, INFO, OK

_CALL = re.compile(r"\s*([A-Za-z][\w.-]*(?:\[\w+\])?)\s*\(")
_SEPARATOR = re.compile(r"\s*(?:->|→|=>|⇒|=|:|,)?\s*")
_NAME = re.compile(r"([A-Za-z][\w-]*)\s*(?:=(?!>)|:)\s*")
_NEXT_NAME = re.compile(r"\s+[A-Za-z][\w-]*=(?!>)")  # ok=true present=false
_DOUBLE_QUOTED = re.compile(r'"([^"\\]*(?:\\.[^"\\]*)*)"', re.DOTALL)
_SINGLE_QUOTED = re.compile(r"'(.*?)'(?=\s*(?:[,)\]}]|=>|->|\([^']*$|$))", re.DOTALL)
_ESCAPE = re.compile(r"\\(x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-7]{3}|.)", re.DOTALL)
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "a": "\a", "b": "\b", "f": "\f", "v": "\v"}
_CLOSES = {"(": ")", "[": "]", "{": "}"}
_ABSENCE_WORDS = {"null", "nil", "none", "void", "<nil>", "<none>", "<absent>", "absent", "missing", "<missing>"} | {
    "notfound",
    "errnokey",
    "errkeynotfound",
    "keynotfound",
    "nokey",
    "enoent",
    "not found",
    "key not found",
}
_ERROR_WORDS = re.compile(
    r"\?|<?(unknown|indeterminate|info|pending|maybe|lost)\b|errmaybe|.*\b(err(or)?\b|time[- ]?d?[- ]?out|deadline|"
    r"unavailable|refused|cancell?ed|reset|crash|no leader|closed)|err[A-Z]\w*|error",
    re.IGNORECASE,
)
_EMPTY = re.compile(r"<?(err)?((the )?(queue|stack|heap)( is|:)? ?)?empty( ?(queue|stack|heap))?>?", re.IGNORECASE)
_FAILED = frozenset(("fail", "failed", "failure", "aborted", "rejected"))


class QuotedText(str):
    """A text that was in quotes."""

    __slots__ = ()


@dataclass(frozen=True, slots=True)
class ParsedLabel:
    """A call and its result: positional and named arguments, positional and named parts of the result."""

    f: str
    arguments: list[Any]
    named: dict[str, Any]
    answers: list[Any]
    fields: dict[str, Any]

    @property
    def error(self) -> str:
        """The error in the result: ``err: "…"``, or the last part that is named like one (ErrVersion)."""
        for name in ("err", "error"):
            if self.fields.get(name) not in (None, ""):
                return str(self.fields[name])
        return next((str(part) for part in reversed(self.answers) if str(part).startswith("Err")), "")

    @property
    def absent(self) -> bool:
        """Whether the result means that the key does not exist."""
        presence_flags = [self.fields.get(name) for name in ("found", "present", "exists")]
        if False in presence_flags or self.error.lower() in _ABSENCE_WORDS:
            return True
        first = self.answers[0] if self.answers else ""
        if isinstance(first, str) and not isinstance(first, QuotedText) and first.lower() in _ABSENCE_WORDS:
            return True
        has_false_flag = len(self.answers) == 2 and self.answers[1] is False  # Go's (value, ok)
        return first is None or has_false_flag

    @property
    def empty(self) -> bool:
        """Whether the result means that the queue or stack was empty: ``pop() -> empty``."""
        first = self.answers[0] if self.answers else self.error
        return isinstance(first, str) and not isinstance(first, QuotedText) and _EMPTY.fullmatch(first) is not None

    @property
    def doubtful(self) -> bool:
        """Whether the result is an error, a timeout, or an unknown outcome."""
        if self.absent or self.error in ("ErrVersion", "ErrNoKey"):
            return False
        words = [word for word in self.answers if isinstance(word, str) and not isinstance(word, QuotedText)]
        return bool(self.error) or any(_ERROR_WORDS.match(word) for word in words)

    def kind(self) -> int:
        """Return OK, FAIL (it certainly had no effect) or INFO for an operation that changes data."""
        if self.doubtful or self.fields.get("ok") is False:
            return INFO
        word = str(self.answers[0]).lower() if self.answers else ""
        return FAIL if word in _FAILED else OK


def means_absent(text: str) -> bool:
    """Whether a text means that there was nothing to read or remove: ``not found``, ``(empty)``."""
    words = re.sub(r"[^a-z]+", " ", text.lower()).strip()
    return words.replace(" ", "") in _ABSENCE_WORDS or _EMPTY.fullmatch(words) is not None


def means_error(text: str) -> bool:
    """Whether a text is an error that leaves the outcome unknown: ``connection refused``."""
    return _ERROR_WORDS.match(text) is not None


class ParsedCall(NamedTuple):
    """A call such as ``list("/a", limit=5)``. ``end`` is the offset behind its closing parenthesis."""

    name: str
    arguments: list[Any]
    named: dict[str, Any]
    end: int


def parse_call(text: str, place: int) -> ParsedCall | None:
    """Parse a call such as ``list("/a", limit=5)`` at the offset ``place``. Return None if there is no call."""
    call = _CALL.match(text, place)
    if call is None:
        return None
    arguments, named, end = _parse_parts(text, call.end(), close=")")
    return None if end is None else ParsedCall(name=call[1], arguments=arguments, named=named, end=end)


def parse_description(text: str) -> ParsedLabel | None:
    """Parse a description of the form ``name(arguments) -> result``. Return None for any other text."""
    call = parse_call(text, 0)
    if call is None:
        return None

    name, arguments, named, offset = call
    separator = _SEPARATOR.match(text, offset)
    assert separator is not None
    answers, fields, _ = _parse_parts(text, separator.end(), close="")
    if len(answers) == 1 and isinstance(answers[0], tuple):
        answers = list(answers[0])
    return ParsedLabel(function_named(name), arguments, named, answers, fields)


def _parse_parts(text: str, offset: int, close: str) -> tuple[list[Any], dict[str, Any], int | None]:
    """Parse a list such as ``"x", 1, rev: 5`` up to the bracket ``close``, or to the end if ``close`` is empty.

    Return the positional parts, the named parts, and the offset behind the list (None if the bracket is missing).
    """
    parts: list[Any] = []
    named: dict[str, Any] = {}
    while True:
        while offset < len(text) and text[offset] in " \t\n,":
            offset += 1
        if offset >= len(text):
            return parts, named, None if close else offset
        if text[offset] == close:
            return parts, named, offset + 1

        name = _NAME.match(text, offset)
        if name is not None:
            offset = name.end()
        value, offset = _parse_part(text, offset, close)
        if name is None:
            parts.append(value)
        else:
            named[name[1].lower()] = value


def _parse_part(text: str, offset: int, close: str) -> tuple[Any, int]:
    """Return the quoted text, container or bare word at ``offset``, and the offset behind it."""
    if quoted := _DOUBLE_QUOTED.match(text, offset):
        return QuotedText(_ESCAPE.sub(_unescape, quoted[1])), quoted.end()
    if quoted := _SINGLE_QUOTED.match(text, offset):
        return QuotedText(quoted[1]), quoted.end()

    opener = text[offset : offset + 1]
    if opener in _CLOSES and opener:
        parts, named, end = _parse_parts(text, offset + 1, _CLOSES[opener])
        if end is not None:
            container = tuple(parts) if opener == "(" else _parse_container(text[offset:end], parts, named)
            return container, end
    return _parse_bare_word(text, offset, close)


def _parse_bare_word(text: str, offset: int, close: str) -> tuple[Any, int]:
    """Return an unquoted value and the offset behind it. It ends at a comma, ``close``, an arrow or ``name=``."""
    end = offset
    while end < len(text) and text[end] not in (",", close or "\0"):
        end += 1
        if text.startswith(("=>", "->"), end) or _NEXT_NAME.match(text, end):
            break
    word = text[offset:end].strip()
    if text.startswith(("=>", "->"), end):
        end += len("->")
    return _parse_word(word), max(end, offset + 1)  # always advance, even after an empty word


def _parse_container(text: str, parts: list[Any], named: dict[str, Any]) -> Any:
    """Parse a list or map as JSON, or else use its parts, because Go prints lists without commas."""
    try:
        return json.loads(text)
    except ValueError:
        pass
    if named:
        return named
    if len(parts) == 1 and isinstance(parts[0], str) and not isinstance(parts[0], QuotedText):
        return [_parse_word(word) for word in parts[0].split()]
    return parts


def _unescape(match: re.Match[str]) -> str:
    """Return the character for one of Go's escapes: hexadecimal, three octal digits, or a letter."""
    code = match[1]
    if code[0] in "xuU" and len(code) > 1:
        return chr(int(code[1:], 16))
    return chr(int(code, 8)) if len(code) == 3 else _ESCAPES.get(code, code)


def _parse_word(word: str) -> Any:
    """Return an unquoted word as None, as a JSON value such as a number, or else as a text."""
    # Errors such as ErrNoKey and "not found" stay texts, unlike nil and null.
    if word.lower() in _ABSENCE_WORDS and word.lower()[:3] not in ("err", "key", "nok", "not"):
        return None
    try:
        return json.loads(word)
    except ValueError:
        return word
