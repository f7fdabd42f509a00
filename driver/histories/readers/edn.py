"""Parses EDN as histories use it: keywords and symbols become strings, sets become lists, tags are dropped."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftmon.driver.histories.history import MAX_DEPTH

IN_JSON = re.compile(rb'"[^"\\]*(?:\\.[^"\\]*)*"|[\[\]{}]|[^\s,\[\]{}"]+', re.DOTALL)
IN_EDN = re.compile(
    rb'"[^"\\]*(?:\\.[^"\\]*)*"|(?P<none>;[^\n]*|\#(?:_|[^\s,()\[\]{}";]+))|\\(?:[a-z]+|.)|\#?\{|[\[\](){}]|[^\s,()\[\]{}";\\]+',
    re.DOTALL,
)
"""Tokens of EDN. A comment, a tag and a discard (``none``) are not values by themselves."""


def value_end(data: bytes, position: int, tokens: re.Pattern[bytes], most: int = sys.maxsize) -> int | None:
    """Return the offset behind the value that begins at ``position``, or None if it does not end before ``most``."""
    depth = 0
    for token in tokens.finditer(data, position, most):
        if token[0] in (b"[", b"{", b"(", b"#{"):
            depth += 1
        elif token[0] in (b"]", b"}", b")"):
            depth -= 1
        elif token.lastgroup:
            continue  # only comments, tags and discards have a named group

        if depth == 0:
            return token.end()
        if depth < 0:  # the bracket closes the surrounding collection
            return token.start()
    return None


_TOKEN = re.compile(
    r"""[\s,]+ | ;[^\n]*
    | (?P<open>\#?\{|\(|\[) | (?P<close>[)\]}]) | (?P<discard>\#_)
    | "(?P<string>[^"\\]*(?:\\.[^"\\]*)*)"
    | \\(?P<character>newline|space|tab|return|u[0-9a-fA-F]{4}|.)
    | (?P<tag>\#[^\s,()\[\]{}";]+) | (?P<atom>[^\s,()\[\]{}";#\\][^\s,()\[\]{}";]*)""",
    re.VERBOSE | re.DOTALL,
)
_CLOSES = {"{": "}", "#{": "}", "(": ")", "[": "]"}
_NUMBER = re.compile(r"[-+]?\d+N?$")
_FLOAT = re.compile(r"[-+]?\d+(?:\.\d*)?(?:[eE][-+]?\d+)?M?$")
_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\", "b": "\b", "f": "\f"}
_CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r"}
_MAX_DIGITS = 4000  # Python itself refuses to read longer integers (CVE-2020-10735)
_CURLY_QUOTES = "\u201c\u201d\u201e\u201f\u2033\uff02"
_LITERALS = {"nil": None, "true": True, "false": False}


class EdnError(ValueError):
    """Text that is not EDN. ``position`` is the offset, and ``cut`` is whether the text only ended too early."""

    def __init__(self, message: str, position: int, *, cut: bool = False) -> None:
        super().__init__(message)
        self.position = position
        self.cut = cut


class _OpenCollection(NamedTuple):
    """A collection whose closing bracket has not been read yet."""

    opener: str
    offset: int
    items: list[Any]


_FLATTENED = "top"
"""Replaces the opener of the outer vector whose items are yielded one by one."""


def _parse_atom(text: str) -> Any:
    """Parse a keyword, literal, number or symbol of EDN. The suffixes N and M mark numbers of arbitrary precision."""
    if text[0] == ":":
        return text[1:]
    if text in _LITERALS:
        return _LITERALS[text]
    if _NUMBER.match(text):
        return int(text.rstrip("N")) if len(text) <= _MAX_DIGITS else text
    if _FLOAT.match(text):
        return float(text.rstrip("M"))
    return text


def _unescape_string(text: str) -> str:
    """Replace the backslash escapes in the content of an EDN string by their characters."""
    if "\\" not in text:
        return text

    def unescape(match: re.Match[str]) -> str:
        code = match.group(1)
        is_code_point = len(code) > 1  # such as u0041
        return chr(int(code[1:], 16)) if is_code_point else _ESCAPES.get(code, code)

    return repair_surrogates(re.sub(r"\\(u[0-9a-fA-F]{4}|.)", unescape, text, flags=re.DOTALL))


def repair_surrogates(text: str) -> str:
    """Return ``text`` with surrogate pairs joined. A lone surrogate, which cannot be encoded, stays an escape."""
    if text.isascii() or not any("\ud800" <= character <= "\udfff" for character in text):
        return text
    joined = text.encode("utf-16-le", "surrogatepass").decode("utf-16-le", "surrogatepass")
    return joined.encode(errors="backslashreplace").decode()


def _parse_scalar(match: re.Match[str]) -> Any:
    """Return the value of an EDN token that is a string, an atom or a character."""
    if match["string"] is not None:
        return _unescape_string(match["string"])
    if match["atom"]:
        if match["atom"][0] in _CURLY_QUOTES:  # as a symbol, the text would end at its first space
            raise EdnError("a text in curly quotes, which need to be straight ones", match.start())
        return _parse_atom(match["atom"])
    # A character is written as \a, \newline or \u0041.
    name = match["character"]
    if len(name) == len("u0041") and name[0] == "u":
        return repair_surrogates(chr(int(name[1:], 16)))
    return _CHARACTERS.get(name, name)


def _build_collection(opener: str, items: list[Any]) -> Any:
    """Return a dict for a map, whose ``items`` are keys and values in turn, and the list for other collections."""
    if opener != "{":
        return items
    pairs = zip(items[::2], items[1::2], strict=False)
    return {name if isinstance(name, str) else repr(name): value for name, value in pairs}


def first_form(text: str) -> tuple[Any, str]:
    """Return the first value in ``text``, and the text after it. Raises EdnError if there is none."""
    ends: list[int] = []
    for _, value in forms(text, ends=ends):
        return value, text[ends[0] :].strip()
    raise EdnError("there is no value", 0, cut=True)


def forms(  # noqa: C901  (one branch a kind of token)
    text: str, *, flatten: bool = False, ends: list[int] | None = None
) -> Iterator[tuple[int, Any]]:
    """Yield each top-level value of ``text`` with its offset.

    With ``flatten``, yield the items of top-level vectors and lists instead. ``ends`` receives the offset behind each
    value. Raises EdnError after the values before the error.
    """
    stack: list[_OpenCollection] = []
    position = 0
    end = len(text)
    pending_discards: list[int] = []  # depths at which the next value is to be thrown away
    while position < end:
        match = _TOKEN.match(text, position)
        if match is None:
            raise EdnError(f"no EDN at {text[position : position + 20]!r}", position, cut=text[position] == '"')
        start = position
        position = match.end()
        kind = match.lastgroup
        if kind is None or kind == "tag":
            continue

        if kind == "discard":
            pending_discards.append(len(stack))
            continue
        if kind == "open":
            opener = match["open"]
            if flatten and not stack and opener in "[(":
                opener = _FLATTENED
                flatten = False
            stack.append(_OpenCollection(opener, start, []))
            if len(stack) > MAX_DEPTH:
                raise EdnError(f"a value nested more than {MAX_DEPTH} deep", start)
            continue

        if kind == "close":
            if not stack or (stack[-1].opener != _FLATTENED and _CLOSES[stack[-1].opener] != match["close"]):
                raise EdnError(f"a {match['close']} that closes nothing", start)
            opener, start, items = stack.pop()
            if opener == _FLATTENED:
                continue
            value = _build_collection(opener, items)
        else:
            value = _parse_scalar(match)

        # A value is complete: discard it, yield it, or add it to its collection.
        if pending_discards and pending_discards[-1] == len(stack):
            pending_discards.pop()
        elif not stack or stack[-1].opener == _FLATTENED:
            if ends is not None:
                ends.append(position)
            yield start, value
        else:
            stack[-1].items.append(value)

    if stack and stack[-1].opener != _FLATTENED:
        raise EdnError("the text ends inside a value", stack[-1].offset, cut=True)
