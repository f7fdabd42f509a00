"""The reference of commands, from their argument parsers.

It does not use argparse's own layout, which differs between versions of Python.
"""

from __future__ import annotations

import argparse
import textwrap
from collections.abc import Iterator
from importlib import import_module

from raftmon.driver.cli.commands import COMMANDS, GROUPS, command_module
from tests.tools.reference.markdown import format_code, format_prose, format_table


def describe_commands() -> Iterator[str]:
    """Yield the paragraphs of the page on commands."""
    yield "# Commands and their options"
    yield "`raftmon COMMAND --help` prints the same text. [Which command when](../which-command.md) helps to choose."

    for group in GROUPS:
        rows = [(f"[{name}](#raftmon-{name})", summary) for name, summary in group.commands.items()]
        yield format_table((f"to {group.purpose}", ""), rows)

    for name in COMMANDS:
        yield from describe_command(import_module(command_module(name)).parser())


def describe_command(parser: argparse.ArgumentParser) -> Iterator[str]:
    """Yield the description, the examples and the options of one command."""
    summary, _, examples = (parser.description or "").partition("\n\nexample:\n")
    yield f"## {parser.prog}"
    yield from map(format_prose, summary.splitlines())
    yield format_code(textwrap.dedent(examples), "text")

    for group in parser._action_groups:
        actions = [action for action in group._group_actions if _is_listed(action)]
        if actions:
            rows = [(f"`{_format_usage(action)}`", (action.help or "") % vars(action)) for action in actions]
            yield format_table((group.title or "options", "meaning"), rows)

    if parser.epilog:
        yield format_code(parser.epilog.strip(), "text")


def _is_listed(action: argparse.Action) -> bool:
    return action.dest != "help" and action.help != argparse.SUPPRESS


def _format_usage(action: argparse.Action) -> str:
    names = ", ".join(action.option_strings)
    if action.nargs == 0:
        return names

    value = action.metavar or "|".join(map(str, action.choices or ())) or action.dest.upper()
    if action.nargs in ("*", "+", argparse.REMAINDER):
        value = f"{value} …"
    if action.nargs in ("*", "?"):
        value = f"[{value}]"
    return f"{names} {value}".strip()
