"""Writes arbitrary text, such as keys and values, into Markdown so that it is shown as it is."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from raftmon.driver.escaping import markdown_table

# An underscore inside a word is not markup, nor is a bracket without a link's target. These stay, for readability.
_MARKUP = re.compile(r"[\\`*<&~$]|\](?=\()|(?<![^\W_])_|_(?![^\W_])")
_MIN_FENCE = 3


def escape(text: str) -> str:
    """Return text as one line without inline markup."""
    return _MARKUP.sub(r"\\\g<0>", " ".join(text.splitlines()))


def code_span(text: str) -> str:
    """Return text as inline code."""
    delimiter = "`" * (_longest_backtick_run(text) + 1)
    padding = " " if "`" in text else ""
    return f"{delimiter}{padding}{text}{padding}{delimiter}"


def code_block(text: str, language: str) -> str:
    """Return text in a fence that none of its lines can close."""
    fence = "`" * max(_MIN_FENCE, _longest_backtick_run(text) + 1)
    return f"{fence}{language}\n{text}\n{fence}"


def table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table whose cells are Markdown."""
    columns, *body = ([cell.replace("|", "\\|") for cell in row] for row in (header, *rows))
    return "\n".join(markdown_table(columns, body))


def _longest_backtick_run(text: str) -> int:
    return max(map(len, re.findall("`+", text)), default=0)
