"""The argument parser of every command: its errors are one sentence and exit status 64."""

from __future__ import annotations

import argparse
import itertools
import re
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NoReturn

from raftmon.driver.cli.guesses import (
    correct_values,
    describe_foreign_login,
    hint_for_choice,
    hint_for_unrecognized,
    translate_options,
)
from raftmon.driver.cli.pager import paged
from raftmon.driver.quantities import duration_s
from raftmon.driver.storage.output_kinds import JUNIT, OutputKind
from raftmon.driver.wrapping import terminal_columns, wrap_line
from raftmon.setup.errors import EXIT_USAGE, InputError
from raftmon.setup.process.limits import START_S, check_start_timeout
from raftmon.setup.shipped_files import locate_pages
from raftmon.setup.util.durations import parse_duration


def duration_in(unit: str) -> Callable[[str], float]:
    """Return the type of an option whose value counts in ``unit``, unless the user gives another one."""

    def parse(text: str) -> float:
        value = parse_duration(text, unit, bare_unit=unit)
        if value is None:
            raise argparse.ArgumentTypeError(f"{text!r} is not a duration: write 20, 20s, 500ms or 2m")
        return float(value)

    return parse


_SHARED: Mapping[str, tuple[str, str, Callable[[str], Any] | None]] = {
    "dask": ("--dask ADDRESS", "run on Dask: tls://HOST:PORT, or local:N for N workers here", None),
    "jobs": ("--jobs N", "how many at a time, each in its own sandbox", int),
    "json": ("--json", "print the result as JSON", None),
    "junit": ("--junit FILE", "also write JUnit XML, with a test case per row of the result", JUNIT),
    "minutes": ("--minutes M", "approximate time limit", duration_in("m")),
    "options": ("options", "after --: options of raftmon run, for every run", None),
    "read": (
        "--read ROLE=FIELD,…",
        "correct the detected meaning of fields: 'value=payload.val, key=bucket+key, ignore=rack'; you can also put "
        "this into FILE.read next to the history",
        None,
    ),
    "repeat": ("--repeat N", "number of repetitions, each with a different seed", int),
    "seed": ("--seed N", "random seed; each repetition adds 1", int),
    "timeout": ("--timeout T", "how long one run may take: 90s, 10m", None),
    "workload": ("--workload NAME", "what clients do: raftmon list workloads", None),
}
"""Options that several commands have: usage, help text, type."""
_IMPLICIT_DEFAULTS = {"jobs": "one for every four cores", "repeat": "1", "seed": "1"}
"""The default of a command that has none of its own."""
_RUN_HELP = "a run's folder or a part of its name (default: the newest)"
_MAY_HAVE_SECRETS = ("--system-option", "--server-flag", "--server", "--rule-option")


def _start_timeout(text: str) -> float:
    """Parse the value of ``--start-timeout`` into seconds, as a ``type`` for argparse."""
    option = "--start-timeout"
    try:
        seconds = duration_s(text, option)
        check_start_timeout(seconds)
    except InputError as error:
        # argparse puts the option's name before the message itself.
        raise argparse.ArgumentTypeError(str(error).removeprefix(option).lstrip(": ")) from error
    return seconds


_LINE_END = re.compile(r"(?<!\\)\n")
_SHELL_WORD = re.compile(r"""#.*|(?:'[^']*'|"[^"]*"|\S)+""")


def _wrap_example(line: str) -> list[str]:
    """Fit an example to the terminal in a form that a shell still accepts: with backslashes, and its comment above."""
    columns = terminal_columns()
    if columns is None or max(map(len, line.splitlines())) <= columns:
        return line.splitlines()
    words = _SHELL_WORD.findall(line.replace("\\\n", ""))
    rows = wrap_line(f"  {words.pop()}", columns, 2) if words[-1].startswith("#") else []
    rows[1:] = [f"  # {row.strip()}" for row in rows[1:]]
    row = " "
    for word in words:
        if row.strip() and len(f"{row} {word} \\") > columns:
            rows.append(f"{row} \\")
            row = "   "
        row += f" {word}"
    return [*rows, row]


class _HelpFormatter(argparse.RawDescriptionHelpFormatter):
    """Wraps paragraphs and help texts between words, never at a hyphen. Examples are the indented lines."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        rows = []
        for line in _LINE_END.split(locate_pages(text)):
            rows += _wrap_example(line) if line.startswith(" ") else wrap_line(line, width, 0)
        return "\n".join(indent + row for row in rows)

    def _split_lines(self, text: str, width: int) -> list[str]:
        return wrap_line(locate_pages(" ".join(text.split())), width, 0)


class CommandParser(argparse.ArgumentParser):
    """An ArgumentParser with examples and raftmon's exit status. If ``intermixed``, options may follow any argument."""

    intermixed = False
    lists_given_options = False
    """Whether the result has ``given_options``: the long name of each option, as often as the user wrote it."""
    wrong_call = EXIT_USAGE
    """The exit status if the arguments are invalid."""

    def __init__(self, command: str, summary: str, example: str) -> None:
        super().__init__(
            prog=f"raftmon {command}",
            description="\n".join([summary, "", "example:", *(f"  {line}" for line in example.strip().splitlines())]),
            formatter_class=_HelpFormatter,
            allow_abbrev=False,
        )
        self._current_group: argparse._ActionsContainer = self
        self._run_argument = ""

    @property
    def _takes_command_line(self) -> bool:
        """Whether the last words are another program's command line, as in ``raftmon exec``."""
        return any(action.nargs == argparse.REMAINDER for action in self._actions)

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Parse the arguments. If wanted, also list the options that the user wrote, in ``given_options``."""
        if args is not None and not self._takes_command_line:
            if problem := describe_foreign_login(args, self._option_string_actions):
                self.error(problem)
            args = translate_options(args, self._option_string_actions)
            if any(word.partition("=")[0] in _MAY_HAVE_SECRETS for word in args):
                from raftmon.adapters.registry import hide_in_command  # most commands need no system

                args = hide_in_command(args)
        arguments, rest = super().parse_known_args(args, namespace)
        correct_values(arguments)
        self._fill_run_argument(arguments)
        self._list_given_options(args, arguments)
        return arguments, rest

    def parse_known_intermixed_args(self, args: Any = None, namespace: Any = None) -> Any:
        """Like ``parse_known_args``, which gets only a part of the words from this method, or is not called."""
        arguments, rest = super().parse_known_intermixed_args(args, namespace)
        self._list_given_options(args, arguments)
        return arguments, rest

    def _list_given_options(self, words: list[str] | None, arguments: argparse.Namespace) -> None:
        if not self.lists_given_options:
            return
        arguments.given_options = []
        for word in itertools.takewhile(lambda word: word != "--", words or ()):
            action = self._option_string_actions.get(word.partition("=")[0])
            if action is not None:
                long_name = action.option_strings[-1]
                arguments.given_options.append(long_name)

    def _fill_run_argument(self, arguments: argparse.Namespace) -> None:
        """Put the value of ``--run`` where the command looks for its run, if that is also its first argument."""
        if not self._run_argument or arguments.named_run is None:
            return
        given = getattr(arguments, self._run_argument)
        if given:
            self.error("the run is named twice: leave --run out")
        setattr(arguments, self._run_argument, [arguments.named_run] if given == [] else arguments.named_run)

    def check_outputs(self, arguments: argparse.Namespace) -> None:
        """Raise InputError if an argument whose type is an ``OutputKind`` names a file of another kind."""
        for action in self._actions:
            if isinstance(action.type, OutputKind) and (target := getattr(arguments, action.dest)) is not None:
                action.type.refuse_foreign(target)

    def print_help(self, file: Any = None) -> None:
        """Print the help, through the pager if it is long."""
        with paged():
            super().print_help(file)

    def group(self, title: str) -> None:
        """List what is added from now on under this title."""
        self._current_group = self.add_argument_group(title)

    def add(self, usage: str, help: str, type: Callable[[str], Any] | None = None, **more: Any) -> None:
        """Add an argument, or an option as its users write it: ``-o --output FILE``. One without a value is a flag.

        The help text shows a default that it does not mention. ``more`` is for ``add_argument``; with ``many=True`` the
        option can be repeated, and its value is a list.
        """
        names = [word for word in usage.split() if word.startswith("-")]
        if more.pop("many", False):
            more = {"action": "append", "default": [], **more}
        elif more.get("default") is not None and "default" not in help:
            conversion = "g" if isinstance(more["default"], float) else "s"
            help += f" (default: %(default){conversion})"

        if not names:  # a positional argument
            names = [usage]
        elif metavar := usage.rpartition(names[-1])[2].strip():  # the text after the last name, such as FILE
            more["metavar"] = metavar
        elif not more.keys() & {"action", "choices", "nargs"}:
            more["action"] = "store_true"

        if type is not None:
            more["type"] = type
        self._current_group.add_argument(*names, help=help, **more)

    def share(self, *names: str, **defaults: Any) -> None:
        """Add options that several commands have. ``share("json", jobs=2)`` adds --json, and --jobs with default 2."""
        for name in (*names, *defaults):
            usage, help, kind = _SHARED[name]
            more = {"default": defaults[name]} if name in defaults else {}
            if name in _IMPLICIT_DEFAULTS and name not in defaults:
                help += f" (default: {_IMPLICIT_DEFAULTS[name]})"
            if name == "options":  # all words after "--"
                more = {"nargs": "*", "metavar": "OPTION"}
            self.add(usage, help, kind, **more)

    def add_format(self, choices: Sequence[str], help: str) -> None:
        """Add ``--format`` for the output, whose default is a table, and ``--json`` for one of the choices."""
        self.add("--format", help, choices=choices, default="table")
        self.add("--json", "the same as --format json", action="store_const", const="json", dest="format")

    def add_run_choice(self) -> None:
        """Add ``--run`` and ``--store``, for a command whose arguments are something other than a run."""
        self.add("--run RUN", _RUN_HELP)
        self.add_store()

    def add_run_argument(self, name: str, help: str = _RUN_HELP, *, metavar: str = "RUN", nargs: str = "?") -> None:
        """Add the argument that names a run, and ``--run`` as another way to give it."""
        self._run_argument = name
        self.add(name, help, nargs=nargs, metavar=metavar)
        self.add("--run RUN", "the same as the argument RUN", dest="named_run")

    def add_store(self) -> None:
        """``--store``."""
        self.add("--store DIR", "where runs are kept (default: ./store)", Path, default=Path("store"))

    def add_trust(self, when: str = "") -> None:
        """Add ``--trust``, for commands that may execute code which a recorded run names (``driver.foreign_code``)."""
        self.add(
            "--trust", f"{when}run the code that the recorded run names (Python files, its server, some of its flags)"
        )

    def add_start_timeout(self, default: str | None = f"{START_S:g}") -> None:
        """``--start-timeout`` in seconds: of commands that start clusters."""
        usual = f"default: {START_S:g}, longer with load or latency"
        help = f"how long the nodes may take to start: 90s, 5m ({usual})"
        self.add("--start-timeout T", help, _start_timeout, default=default)

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        """Add a hint to argparse's error about a value that is not among the choices."""
        try:
            super()._check_value(action, value)
        except argparse.ArgumentError as error:
            if hint := hint_for_choice(self.prog.removeprefix("raftmon "), value):
                error.message += f"; {hint}"
            raise

    def error(self, message: str) -> NoReturn:
        """Print argparse's error, with a hint for a misspelled option, and exit."""
        unrecognized = message.partition("unrecognized arguments: ")[2].split()
        hint = hint_for_unrecognized(self.prog.removeprefix("raftmon "), unrecognized, self._option_string_actions)
        if message == "argument --server-flag: expected one argument":
            hint = "write --server-flag=--FLAG, with an equals sign"
        if unrecognized and not hint and any(action.dest == "options" for action in self._actions):
            hint = "options of raftmon run go after --"
        print(f"{self.prog}: {message}{'; ' + hint if hint else ''}\nsee {self.prog} --help", file=sys.stderr)
        raise SystemExit(self.wrong_call)


def command(description: str | None) -> Callable[[Callable[[CommandParser], None]], Callable[[], CommandParser]]:
    """Return a decorator for ``parser`` of a command's module, which adds the arguments to a new parser.

    ``description`` is the module's docstring: what the command does, in paragraphs, and at last examples.
    """
    summary, _, example = (description or "").rpartition("\n\n")
    paragraphs = "\n".join(paragraph.replace("\n", " ") for paragraph in summary.split("\n\n"))

    def decorate(add_arguments: Callable[[CommandParser], None]) -> Callable[[], CommandParser]:
        # The module change_check is the command change-check, and the module listing is the command list.
        name = add_arguments.__module__.rpartition(".")[2].replace("_", "-").replace("listing", "list")

        def parser() -> CommandParser:
            command_parser = CommandParser(name, paragraphs, example)
            add_arguments(command_parser)
            return command_parser

        return parser

    return decorate
