"""Formats the entries that several commands list."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from raftmon.driver.checkers.registry import checker_kinds
from raftmon.driver.cli.pager import paged
from raftmon.driver.wrapping import print_wrapped, terminal_columns

NAME_WIDTH = 28
_ENTRY = re.compile(r"(?P<name> {0,2}\S.*?|) {2,}(?P<text>\S.*)")
_TEXT_WIDTH = 60  # with less room than this, a text goes below its name
_TEXT_INDENT = 4


def print_entries(lines: Iterable[str]) -> None:
    """Print lines of a name, two or more spaces and a text. On a narrow terminal, the texts go below the names."""
    entries = [(line, _ENTRY.fullmatch(line)) for line in lines]
    text_start = max((entry.start("text") for _, entry in entries if entry), default=0)
    columns = terminal_columns()
    with paged():
        for line, entry in entries:
            if entry is None or columns is None or text_start + _TEXT_WIDTH <= columns:
                print(line)
                continue
            if entry["name"]:
                print(entry["name"])
            print_wrapped(" " * _TEXT_INDENT + entry["text"], indent=_TEXT_INDENT + 2)


def format_entry(name: str, summary: str, *more: str) -> Iterator[str]:
    """Yield a name with its summary, and further lines below the summary."""
    yield f"{name:<{NAME_WIDTH - 1}}  {summary}".rstrip()
    for line in more:
        yield f"{'':<{NAME_WIDTH}} {line}"


def checker_lines() -> Iterator[str]:
    """Yield the list of all checkers, with their functions and options."""
    for name, kind in checker_kinds().items():
        functions = ", ".join(sorted([*(kind.functions or ()), *kind.aliases])) or "what it finds: it decides by itself"
        options = [f"option {option}: {help}" for option, help in kind.options.items()]
        yield from format_entry(name, kind.summary, f"understands {functions}", *options)
