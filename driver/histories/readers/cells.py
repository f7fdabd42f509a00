"""Parses the cells of tables: values as written in JSON, even slightly wrong, Python, Clojure and spreadsheets.

JSON5 is converted to JSON by a regular expression. The package ``json5`` does not serve: it is a parser in pure Python
that takes many times as long, and it rejects the ``undefined`` that JavaScript prints.
"""

from __future__ import annotations

import ast
import json
import re
import warnings
from collections.abc import Callable
from typing import Any

import orjson

from raftmon.driver.histories.history import too_deep
from raftmon.driver.histories.readers.edn import EdnError, first_form, repair_surrogates
from raftmon.driver.histories.readers.porcupine_labels import means_absent
from raftmon.driver.histories.readers.timestamps import plain_digits

_CURLY = str.maketrans(dict.fromkeys("\u201c\u201d\u201e\u201f\u2033\uff02", '"'))
_JSON5_TOKEN = re.compile(
    r"""(?P<double_quoted>"[^"\\]*(?:\\.[^"\\]*)*") | '(?P<single_quoted>[^'\\]*(?:\\.[^'\\]*)*)'
    | (?P<left_out>//[^\n]* | /\*.*?\*/ | ,(?=\s*[}\]]))
    | (?P<bare_key>[A-Za-z_$][\w$]*)(?=\s*:) | (?P<undefined>\bundefined\b)""",
    re.VERBOSE | re.DOTALL,
)
_ESCAPE = re.compile(
    r"\\(?:(?P<code>x[0-9A-Fa-f]{2}|u[0-9A-Fa-f]{4})|(?P<line_end>\r\n|[\n\r\u2028\u2029])|(?P<other>.))"
)
_CONTROLS = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", "0": "\0"}
_DECODER = json.JSONDecoder(parse_constant=lambda _: None)  # NaN is how pandas writes an empty cell


def plain_quotes(text: str) -> str:
    """Return ``text`` with straight quotes instead of the curly ones of word processors."""
    return text if text.isascii() else text.translate(_CURLY)


def is_comment(text: str) -> bool:
    """Whether a line is a comment, or the fence around pasted text."""
    return text.startswith(("//", "#", "```", ";"))


def _decode_escape(escape: re.Match[str]) -> str:
    """Return the text that an escape sequence of JSON5 represents."""
    if escape["code"]:
        return chr(int(escape["code"][1:], 16))
    if escape["line_end"]:
        return ""  # the string continues on the next line
    return _CONTROLS.get(escape["other"], escape["other"])


def json5_to_json(text: str) -> str:
    """Convert JSON5, and objects as JavaScript prints them, to JSON."""

    def convert_token(match: re.Match[str]) -> str:
        if match["single_quoted"] is not None:
            # As ASCII, so that the parser joins the halves of a surrogate pair.
            return json.dumps(_ESCAPE.sub(_decode_escape, match["single_quoted"]))
        if match["bare_key"]:
            return f'"{match["bare_key"]}"'
        if match["undefined"]:
            return "null"
        return match["double_quoted"] or ""  # comments and trailing commas are removed

    return _JSON5_TOKEN.sub(convert_token, text)


_BARE_KEY = re.compile(r"([{,]\s*)([A-Za-z_$][\w$]*)\s*:")
_JSON_LITERALS = {"None": "null", "undefined": "null", "True": "true", "False": "false"}
_KEY_AND_LITERAL = re.compile(rf'("[\w$]*"\s*:\s*)({"|".join(_JSON_LITERALS)})(?=\s*[,}}])')

_LONG_NUMBER = re.compile(r"\d{19}")  # what may not fit 64 bits, which orjson makes a fraction of


def quickly_json(text: str) -> Any:
    """Return an object that Python or JavaScript printed with plain values, or None for any other text.

    Only texts with one kind of quotes and no escapes are parsed, so no value contains a quote. If a word inside a value
    were mistaken for a key, the quotes would not match.
    """
    if "\\" in text or ("'" in text and '"' in text) or _LONG_NUMBER.search(text):
        return None

    # {a: 'x', b: None} becomes {"a": "x", "b": null}.
    plain = _BARE_KEY.sub(r'\1"\2":', text.replace("'", '"'))
    plain = _KEY_AND_LITERAL.sub(lambda match: match[1] + _JSON_LITERALS[match[2]], plain)
    try:
        return orjson.loads(plain)
    except orjson.JSONDecodeError:
        return None


def mended_json(text: str) -> Any:
    """Return the value in a line that is almost JSON, as Python or JavaScript print it. Raises ValueError if none."""
    text = text.strip("\ufeff \t\r\n").removesuffix(",")
    simple_object = quickly_json(text)
    if isinstance(simple_object, dict):
        return simple_object

    first_error: str | None = None  # not the error, whose traceback would keep this frame in memory
    # Try JSON, JSON with curly quotes, a Python literal, and JSON5. The repair ``str`` changes nothing.
    for repair, parse in (
        (str, _DECODER.decode),
        (plain_quotes, _DECODER.decode),
        (str, python_value),
        (json5_to_json, _DECODER.decode),
    ):
        try:
            value = _normalize(parse(repair(text)))
        except (ValueError, RecursionError) as error:
            first_error = first_error or str(error) or type(error).__name__
            continue
        # After a repair only an object counts, because too much free text would pass as another value.
        if first_error is None or isinstance(value, dict):
            return value
    raise ValueError(first_error)


def python_value(text: str) -> Any:
    """Return the value that Python printed as ``text``. Raises ValueError for anything but plain values."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SyntaxWarning)  # it is data, not a program
            return ast.literal_eval(text)
    except (SyntaxError, MemoryError, RecursionError, TypeError) as error:
        raise ValueError(str(error)) from error


def _normalize(value: Any) -> Any:
    """Return a value without lone surrogates, and with lists instead of tuples and sets."""
    if isinstance(value, str):
        return repair_surrogates(value)
    if isinstance(value, dict):
        return {repair_surrogates(str(name)): _normalize(item) for name, item in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_normalize, value), key=repr)
    return [_normalize(item) for item in value] if isinstance(value, list | tuple) else value


_NULL_WORDS = frozenset(("", "null", "none", "nil", "<nil>", "nan", "n/a", "#n/a"))
BLANK = _NULL_WORDS | {"-"}
"""Texts, in lower case, that mean no time and no outcome. As a value, a dash may be a text."""
_JSON_BOOLEANS = {"TRUE": "true", "True": "true", "FALSE": "false", "False": "false"}  # spreadsheets and Python
_INTEGRAL_FLOAT = re.compile(r"(-?\d{1,18})\.0+")
_EXACT_FLOAT_LIMIT = 1 << 53
_MAX_INTEGER_DIGITS = 18
_MAX_CACHED_TEXTS = 1 << 16


class Memo(dict[str, Any]):
    """Caches the value of each distinct text."""

    def __init__(self, make: Callable[[str], Any]) -> None:
        super().__init__()
        self._make = make

    def __missing__(self, text: str) -> Any:
        """Compute, cache and return the value. A full cache is emptied first."""
        if len(self) > _MAX_CACHED_TEXTS:
            self.clear()
        value = self[text] = self._make(text)
        return value


GUARD = "\ue000"
"""Marks a quoted cell whose outer spaces belong to its value. Other cells are stripped."""


def parse_cell(text: str) -> Any:
    """Return the value in a cell of a table."""
    return text.strip(GUARD) if text[:1] == GUARD else value_of(text)


def value_of(text: str) -> Any:
    """Return the value of a cell.

    It is parsed as JSON (``2000.0`` is 2000), then as a list or map of Python or Clojure, and is otherwise the text.
    Empty cells and texts that mean nothing give None.
    """
    stripped = text.strip()
    if stripped.lower() in _NULL_WORDS:
        return None

    integral = _INTEGRAL_FLOAT.fullmatch(stripped)
    if integral is not None:  # pandas writes a column of whole numbers so, as soon as a cell of it is empty
        return int(integral[1])

    try:
        value = orjson.loads(_JSON_BOOLEANS.get(stripped, stripped))
    except orjson.JSONDecodeError:
        value = _parse_container(stripped, text) if stripped[0] in "[({#" else text
    if isinstance(value, float) and value.is_integer() and abs(value) < _EXACT_FLOAT_LIMIT:
        return int(value)  # 1E+03 is a spreadsheet's 1000
    was_parsed = value is not text
    if was_parsed:
        return text if isinstance(value, list | dict) and too_deep(value) else value

    # The cell may be a number in other digits than ASCII's, such as full-width ones.
    digits = plain_digits(stripped)
    if digits != stripped and digits.isdecimal() and len(digits) <= _MAX_INTEGER_DIGITS:
        return int(digits)
    return text


def _parse_container(stripped: str, text: str) -> Any:
    """Return the list or map that Python or Clojure printed, or ``text`` if it is neither."""
    if stripped[0] == "(" and means_absent(stripped):
        return text  # a remark such as "(empty)" is not a list

    try:
        return _normalize(python_value(stripped))
    except (ValueError, RecursionError):
        pass

    try:
        value, rest = first_form(stripped)
    except EdnError:
        return text
    return text if rest else value
