"""The reference of commands, from their argument parsers.

It does not use argparse's own layout, which differs between versions of Python.
"""

from __future__ import annotations

import argparse
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from importlib import import_module

from raftmon.driver.cli.commands import COMMANDS, command_module
from tests.tools.reference.markdown import format_code, format_names, format_prose, format_table

Row = tuple[str, str]
"""An option's usage and its help text."""

_MIN_SHARED_OPTIONS = 5
"""A command refers to another one only if they share this many options. Fewer are quicker to read in place."""
_MIN_COMMANDS = 3
"""An option is *common* if this many commands describe it in the same words."""
_COMMON = "[the common options](#common-options)"
_DEFAULT_TITLES = ("positional arguments", "options")
WITH_OPTIONS = ("run", "test", "ctl", "explain", "timeline", "messages", "check")
"""The commands of the three jobs. The others are only named."""


def describe_commands() -> Iterator[str]:
    """Yield the paragraphs of the page on commands."""
    yield "# Commands and their options"
    yield "This page has the options of the main commands. `raftmon COMMAND --help` also has more examples."

    yield ", ".join(f"[{name}](#raftmon-{name})" for name in WITH_OPTIONS) + ", [other commands](#other-commands)"

    parsers = {name: import_module(command_module(name)).parser() for name in WITH_OPTIONS}
    common = _find_common_options(parsers.values())
    described: dict[str, set[Row]] = {}
    for name, parser in parsers.items():
        options = _list_options(parser)
        shared = _find_shared_options([row for row in options if row not in common], described)
        shared[_COMMON] = [row for row in options if row in common]
        yield from describe_command(parser, shared)
        described[f"[`raftmon {name}`](#raftmon-{name})"] = set(options).difference(*shared.values())

    yield "## Common options"
    yield _format_rows("option", common)

    yield "## Other commands"
    others = ", ".join(f"`{name}`" for name in COMMANDS if name not in WITH_OPTIONS)
    yield f"`raftmon --help` says what these do, and `raftmon COMMAND --help` has their options: {others}."


def describe_command(parser: argparse.ArgumentParser, shared: Mapping[str, Sequence[Row]]) -> Iterator[str]:
    """Yield the description, the main examples and the options of one command.

    ``shared`` has the options that are described elsewhere, by the link to that section. They are only named here.
    """
    summary, (first, *others) = _split_description(parser)
    yield f"## {parser.prog}"
    yield from summary
    explained = [example for example in others if " # " in example]
    if first != parser.prog or explained:
        yield format_code("\n".join([first, *explained]), "text")

    elsewhere = {row for rows in shared.values() for row in rows}
    tables: dict[str, list[Row]] = {}
    for group in parser._action_groups:
        title = "argument" if group.title in _DEFAULT_TITLES else group.title
        for row in _list_rows(group._group_actions):
            if row not in elsewhere:
                tables.setdefault(title, []).append(row)
    yield from (_format_rows(title, rows) for title, rows in tables.items())

    for link, options in shared.items():
        if options:
            yield f"See {link} for {format_names(map(_name_option, options))}."

    if parser.epilog:
        yield format_code(textwrap.dedent(parser.epilog).strip(), "text")


def _split_description(parser: argparse.ArgumentParser) -> tuple[list[str], list[str]]:
    """Return the paragraphs of a command's summary, and its examples."""
    summary, _, examples = (parser.description or "").partition("\n\nexample:\n")
    return [format_prose(line) for line in summary.splitlines()], textwrap.dedent(examples).splitlines()


def _format_rows(title: str, rows: Iterable[Row]) -> str:
    return format_table((title, "meaning"), [(f"`{usage}`", meaning) for usage, meaning in rows])


def _name_option(row: Row) -> str:
    return row[0].split()[0].rstrip(",")


def _find_common_options(parsers: Iterable[argparse.ArgumentParser]) -> list[Row]:
    """Return the common options. If one name has several descriptions, only the most frequent is common."""
    by_name: dict[str, Row] = {}
    for row, count in Counter(row for parser in parsers for row in _list_options(parser)).most_common():
        if count >= _MIN_COMMANDS:
            by_name.setdefault(_name_option(row), row)
    return sorted(by_name.values())


def _find_shared_options(options: list[Row], described: Mapping[str, set[Row]]) -> dict[str, list[Row]]:
    """Return the options that earlier commands describe in the same words, by the link to that command."""
    remaining = options
    shared = {}
    for command in sorted(described, key=lambda name: -len(described[name].intersection(remaining))):
        common = [row for row in remaining if row in described[command]]
        if len(common) >= _MIN_SHARED_OPTIONS:
            shared[command] = common
            remaining = [row for row in remaining if row not in common]
    return shared


def _list_options(parser: argparse.ArgumentParser) -> list[Row]:
    return _list_rows(action for action in parser._actions if action.option_strings)


def _list_rows(actions: Iterable[argparse.Action]) -> list[Row]:
    return [(_format_usage(action), (action.help or "") % vars(action)) for action in actions if _is_listed(action)]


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
