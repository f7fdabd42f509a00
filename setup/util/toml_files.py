"""Parses the TOML files that users write, and explains what is wrong with them."""

from __future__ import annotations

import re
import tomllib
from typing import Any

from raftmon.setup.errors import InputError
from raftmon.setup.util.pasted_text import PASTED, describe_character

MAX_DEPTH = 20
_INTEGERS = range(-(2**63), 2**63)
"""The integers that TOML defines."""
_POSITION = re.compile(r"\(at line (\d+), column (\d+)\)$")
_TOO_DEEP = f"its arrays or tables nest more than {MAX_DEPTH} levels deep: remove the extra levels"
_TOO_LARGE = "has a number that does not fit into 64 bits: give a smaller one"


def parse_toml(text: str) -> dict[str, Any]:
    """Return the table in a text. Raises InputError, to which the caller adds the file's name.

    Nesting and integers are bounded, so that callers can print and convert every value.
    """
    try:
        table = tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        raise InputError(f"this is not TOML: {error}; {_advise(text, error)}") from error
    except RecursionError as error:
        raise InputError(_TOO_DEEP) from error
    except ValueError as error:  # Python refuses to convert thousands of digits
        raise InputError(f"it {_TOO_LARGE}") from error

    for key, value in table.items():
        _check_bounds(key, value, depth=1)
    return table


def _check_bounds(key: str, value: Any, depth: int) -> None:
    """Raise InputError if the value of a key nests too deeply, or has too large an integer."""
    if isinstance(value, int) and value not in _INTEGERS:
        raise InputError(f"{key} {_TOO_LARGE}")
    if isinstance(value, dict | list):
        if depth > MAX_DEPTH:
            raise InputError(_TOO_DEEP)
        entries = value.items() if isinstance(value, dict) else ((key, item) for item in value)
        for inner_key, inner_value in entries:
            _check_bounds(inner_key, inner_value, depth + 1)


def _advise(text: str, error: tomllib.TOMLDecodeError) -> str:
    """Return what to do about a syntax error, judging by the line at which the parser stopped."""
    # Before Python 3.14, the message is the only place where tomllib gives the position and the kind of an error.
    message = str(error)
    position = _POSITION.search(message)
    lines = text.split("\n")
    line = lines[int(position[1]) - 1] if position else lines[-1]
    offset = int(position[2]) - 1 if position else len(line)
    _, equals, value = (part.strip() for part in line.partition("="))

    if line.lstrip().startswith(("```", "~~~")):
        return f"remove the lines with {line.strip()[:3]}, which belong to Markdown"
    if pasted := PASTED.match(line, offset):
        return f"replace each {describe_character(pasted[0])} with plain ASCII"
    if message.startswith(("Cannot overwrite", "Cannot declare", "Duplicate")):
        return "this key or table is defined twice: remove one definition"
    if offset < len(line) and not line[offset].isprintable():
        return "remove the control character"
    if line[offset:].lstrip().startswith(("//", ";", "/*")):
        return "begin a comment with #"
    if not position or message.startswith(("Unclosed", "Illegal character", "Found invalid character", 'Expected "')):
        return "check that each quote and bracket is closed, and that commas separate the items of a list"
    if line.lstrip().startswith("[") and not equals:
        return "write the heading of a table as [name], or as [[name]] if there are several"
    if not equals or offset <= line.index("="):
        return "write each setting on one line, as key = value"
    if value.startswith('"') and ("\\" in value or value.count('"') > 2):
        return "put a text that contains \" or \\ into 'single quotes'"
    if value.startswith("'") and value.count("'") > 2:
        return "put a text that contains ' into '''three single quotes'''"
    if value in ("True", "False", "TRUE", "FALSE"):
        return f"write {value.lower()}"
    if value.startswith(("'", '"', "[", "{")):
        return "put each text into quotes, and write only one setting on a line"
    return 'give a number, true, false, or a text in quotes, such as "5ms"'
