"""Turns help texts and docstrings into Markdown."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

from raftmon.setup.shipped_files import locate

_MIN_SUMMARY_WORDS = 6
_CODE = re.compile(r"(`[^`]+`)")
_DEFINITION = re.compile(r"^(`.*)\n((?: {4}.*(?:\n|$))+)", re.MULTILINE)
_PAGE = re.compile(r"\bdocs/([\w/-]+\.md)")


def format_prose(text: str) -> str:
    """Return the text with links to the pages that it names. Characters that Markdown would swallow are escaped."""
    pieces = _CODE.split(text.replace("``", "`").replace(locate("docs"), "docs"))
    for index in range(0, len(pieces), 2):
        escaped = re.sub(r"<(?=[A-Za-z/])|(?<![\w*])\*(?![\w*])", r"\\\g<0>", pieces[index])
        pieces[index] = _PAGE.sub(r"[\1](../\1)", escaped)
    return "".join(pieces)


def format_docstring(docstring: str) -> str:
    """Return a docstring as Markdown. Definition lists become bullets, and indented paragraphs become code."""
    paragraphs = []
    for paragraph in re.split(r"\n\n+(?! )|(?<=:)\n\n(?= )", docstring):
        if paragraph.startswith("    "):
            paragraphs.append(format_code(textwrap.dedent(paragraph), "text"))
            continue

        with_bullets = _DEFINITION.sub(lambda entry: f"- {entry[1]}: {' '.join(entry[2].split())}\n", paragraph)
        paragraphs.append(format_prose(re.sub("::$", ":", with_bullets.rstrip())))
    return "\n\n".join(paragraphs)


def format_code(text: str, language: str) -> str:
    """Return a fenced block."""
    return f"```{language}\n{text}\n```"


def format_names(names: Iterable[str]) -> str:
    """Return the names as code, separated by commas."""
    return ", ".join(f"`{name}`" for name in names)


def format_summary(docstring: str) -> str:
    """Return a docstring's first sentence as one line of Markdown, with the second if the first is very short."""
    paragraph = " ".join(docstring.partition("\n\n")[0].split())
    sentences = re.split(r"(?<=\.) ", paragraph)
    count = 2 if len(sentences[0].split()) < _MIN_SUMMARY_WORDS else 1
    return format_prose(" ".join(sentences[:count]))


def format_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table. A line break in a cell is kept."""
    lines = [_format_row(headings), "|---" * len(headings) + "|"]
    lines += map(_format_row, rows)
    return "\n".join(lines)


def _format_row(cells: Sequence[str]) -> str:
    escaped = (format_prose(cell).replace("|", r"\|").replace("\n", "<br>") for cell in cells)
    return f"| {' | '.join(escaped)} |"
