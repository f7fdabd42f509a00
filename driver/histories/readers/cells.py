"""Parses the cells of tables: values as written in JSON, even slightly wrong, Python, Clojure and spreadsheets."""

from __future__ import annotations

import ast
import json
import re
import warnings
from collections.abc import Callable
from typing import Any

import orjson

from raftmon.driver.histories.history import too_deep
from raftmon.driver.histories.readers.edn import EdnError, first_form, whole_text
from raftmon.driver.histories.readers.porcupine_labels import says_nothing
from raftmon.driver.histories.readers.timestamps import plain_digits

_CURLY = str.maketrans(dict.fromkeys("\u201c\u201d\u201e\u201f\u2033\uff02", '"'))
_AS_JAVASCRIPT = re.compile(
    r"""(?P<kept>"[^"\\]*(?:\\.[^"\\]*)*") | '(?P<text>[^'\\]*(?:\\.[^'\\]*)*)'
    | (?P<left_out>//[^\n]* | /\*.*?\*/ | ,(?=\s*[}\]]))
    | (?P<name>[A-Za-z_$][\w$]*)(?=\s*:) | (?P<nothing>\bundefined\b)""",
    re.VERBOSE | re.DOTALL,
)
_DECODER = json.JSONDecoder(parse_constant=lambda _: None)  # NaN is how pandas writes an empty cell


def plain_quotes(text: str) -> str:
    """Return ``text`` with straight quotes instead of the curly ones of word processors."""
    return text if text.isascii() else text.translate(_CURLY)


def is_remark(text: str) -> bool:
    """Whether a line is a comment, or the fence around pasted text."""
    return text.startswith(("//", "#", "```", ";"))


def plainly_json(text: str) -> str:
    """Convert JSON5, and objects as JavaScript prints them, to JSON."""

    def plain(match: re.Match[str]) -> str:
        text, name = match["text"], match["name"]
        if text is not None:
            return json.dumps(re.sub(r"\\(.)", r"\1", text), ensure_ascii=False)
        return match["kept"] or (f'"{name}"' if name else "null" if match["nothing"] else "")

    return _AS_JAVASCRIPT.sub(plain, text)


_NAME = re.compile(r"([{,]\s*)([A-Za-z_$][\w$]*)\s*:")
_WORDS = {"None": "null", "undefined": "null", "True": "true", "False": "false"}
_WORD = re.compile(rf'("[\w$]*"\s*:\s*)({"|".join(_WORDS)})(?=\s*[,}}])')

_LONG = re.compile(r"\d{19}")  # what may not fit 64 bits, which orjson makes a fraction of


def quickly_json(text: str) -> Any:
    """Return an object that Python or JavaScript printed with plain values, or None for any other text.

    Only texts with one kind of quotes and no escapes are parsed, so no value contains a quote. If a word inside a value
    were mistaken for a key, the quotes would not match.
    """
    if "\\" in text or ("'" in text and '"' in text) or _LONG.search(text):
        return None
    plain = _NAME.sub(r'\1"\2":', text.replace("'", '"'))
    plain = _WORD.sub(lambda match: match[1] + _WORDS[match[2]], plain)
    try:
        return orjson.loads(plain)
    except orjson.JSONDecodeError:
        return None


def mended_json(text: str) -> Any:
    """Return the value in a line that is almost JSON, as Python or JavaScript print it. Raises ValueError if none."""
    text = text.strip("\ufeff \t\r\n").removesuffix(",")
    if isinstance(quick := quickly_json(text), dict):
        return quick
    wrong: str | None = None  # not the error, whose traceback would keep this frame in memory
    for change, read in (
        (str, _DECODER.decode),
        (plain_quotes, _DECODER.decode),
        (str, python_value),
        (plainly_json, _DECODER.decode),
    ):
        try:
            value = _whole(read(change(text)))
        except (ValueError, RecursionError) as error:
            wrong = wrong or str(error) or type(error).__name__
            continue
        if wrong is None or isinstance(value, dict):
            return value
    raise ValueError(wrong)


def python_value(text: str) -> Any:
    """Return the value that Python printed as ``text``. Raises ValueError for anything but plain values."""
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SyntaxWarning)  # it is data, not a program
            return ast.literal_eval(text)
    except (SyntaxError, MemoryError, RecursionError, TypeError) as error:
        raise ValueError(str(error)) from error


def _whole(value: Any) -> Any:
    """Return a value without lone surrogates, and with lists instead of tuples and sets."""
    if isinstance(value, str):
        return whole_text(value)
    if isinstance(value, dict):
        return {whole_text(str(name)): _whole(item) for name, item in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_whole, value), key=repr)
    return [_whole(item) for item in value] if isinstance(value, list | tuple) else value


_NOTHING = frozenset(("", "null", "none", "nil", "<nil>", "nan", "n/a", "#n/a"))
BLANK = _NOTHING | {"-"}
"""Texts, in lower case, that mean no time and no outcome. As a value, a dash may be a text."""
_TRUTHS = {"TRUE": "true", "True": "true", "FALSE": "false", "False": "false"}  # spreadsheets and Python
_WHOLE = re.compile(r"(-?\d{1,18})\.0+")
_MOST_KEPT = 1 << 16


class Memo(dict[str, Any]):
    """Caches the value of each distinct text."""

    def __init__(self, make: Callable[[str], Any]) -> None:
        super().__init__()
        self._make = make

    def __missing__(self, text: str) -> Any:
        """Return the value, and cache it if the cache is not full."""
        if len(self) > _MOST_KEPT:
            self.clear()
        made = self[text] = self._make(text)
        return made


GUARD = "\ue000"
"""Marks a quoted cell whose outer spaces belong to its value. Other cells are stripped."""


def value_in(text: str) -> Any:
    """Return the value in a cell of a table."""
    return text.strip(GUARD) if text[:1] == GUARD else value_of(text)


def value_of(text: str) -> Any:
    """Return the value of a cell.

    It is parsed as JSON (``2000.0`` is 2000), then as a list or map of Python or Clojure, and is otherwise the text.
    Empty cells and texts that mean nothing give None.
    """
    inner = text.strip()
    if inner.lower() in _NOTHING:
        return None
    whole = _WHOLE.fullmatch(inner)
    if whole is not None:  # pandas writes a column of whole numbers so, as soon as a cell of it is empty
        return int(whole[1])
    try:
        found = orjson.loads(_TRUTHS.get(inner, inner))
    except orjson.JSONDecodeError:
        found = _container(inner, text) if inner[0] in "[({#" else text
    if isinstance(found, float) and found.is_integer() and abs(found) < 1 << 53:  # 1E+03 is a spreadsheet's 1000
        return int(found)
    if found is not text:
        return text if isinstance(found, list | dict) and too_deep(found) else found
    digits = plain_digits(inner)
    return int(digits) if digits != inner and digits.isdecimal() and len(digits) < 19 else text


def _container(inner: str, text: str) -> Any:
    if inner[0] == "(" and says_nothing(inner):
        return text  # (empty)
    try:
        return _whole(python_value(inner))
    except (ValueError, RecursionError):
        pass
    try:
        value, behind = first_form(inner)
    except EdnError:
        return text
    return text if behind else value
