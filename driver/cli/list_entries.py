"""Formats the entries that several commands list."""

from __future__ import annotations

from collections.abc import Iterator

from raftmon.driver.checkers.registry import checker_kinds

NAME_WIDTH = 28


def format_entry(name: str, summary: str, *more: str) -> Iterator[str]:
    """Yield a name with its summary, and further lines below the summary."""
    yield f"{name:<{NAME_WIDTH}} {summary}".rstrip()
    for line in more:
        yield f"{'':<{NAME_WIDTH}} {line}"


def checker_lines() -> Iterator[str]:
    """Yield the list of all checkers, with their functions and options."""
    for name, kind in checker_kinds().items():
        functions = ", ".join(sorted([*(kind.functions or ()), *kind.aliases])) or "what it finds: it decides by itself"
        options = [f"option {option}: {help}" for option, help in kind.options.items()]
        yield from format_entry(name, kind.summary, f"understands {functions}", *options)
