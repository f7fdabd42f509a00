"""List what is available, built in or from installed packages: name, description, options.

raftmon list
raftmon list faults
raftmon list actions
raftmon list examples
"""

from __future__ import annotations

import argparse
import inspect
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from raftmon.adapters.declarations import SystemKind
from raftmon.adapters.registry import system, system_kinds
from raftmon.driver.checkers.registry import checker_kinds
from raftmon.driver.cli.arguments import CommandParser, command
from raftmon.driver.cli.list_entries import checker_lines, format_entry, print_entries
from raftmon.driver.cli.pager import paged
from raftmon.driver.run.faults.base import SELECTORS, FaultKind
from raftmon.driver.run.faults.builtin import node_kinds
from raftmon.driver.run.faults.registry import fault_kinds
from raftmon.driver.run.topologies.registry import topology_kinds
from raftmon.driver.workloads.registry import workload_kinds
from raftmon.driver.wrapping import terminal_columns, wrap_line
from raftmon.monitor.message_rules.triggers import TRIGGERS
from raftmon.monitor.raft.codecs.table import all_codecs, load_named_codec
from raftmon.monitor.rules.language.action_words import PACKET_ACTIONS
from raftmon.monitor.rules.language.condition_words import PACKET_CONDITIONS
from raftmon.monitor.rules.language.cursor import RuleWord
from raftmon.monitor.rules.language.message_words import MESSAGE_ACTIONS, MESSAGE_CONDITIONS
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.registry import unknown
from raftmon.setup.shipped_files import describe_examples, locate, locate_pages

_FORM_WIDTH = 54  # words of rules come with their parameters
_PAGE_WIDTH = 100
_NODES = "NODES"  # stands for a selector in the name of a fault
_Listing = tuple[Callable[[], Iterable[str]], Callable[[], Iterator[str]]]
"""Two functions: one returns the names of a list, and the other its lines."""


def _format_option(name: str, default: object, help: str) -> str:
    return f"{name}={default}".ljust(20) + f" {help}".rstrip()


def _list_systems() -> Iterator[str]:
    yield "Give an option as --system-option NAME=VALUE."
    for name, kind in system_kinds().items():
        is_preset = bool(kind.fixed)  # it has the options of the system above it
        yield from format_entry(name, kind.summary, *([] if is_preset else _describe_options(name, kind)))


def _describe_options(name: str, kind: SystemKind) -> Iterator[str]:
    """Yield the paragraphs of an adapter's docstring that list its options, each as one line."""
    try:
        adapter: object = kind.load()
        if not inspect.isclass(adapter):  # a function that chooses the class
            adapter = system(name)
    except InputError as error:
        yield str(error)
        return

    for paragraph in (inspect.getdoc(adapter) or "").split("\n\n"):
        if paragraph.startswith("Options"):
            yield locate_pages(" ".join(paragraph.replace("``", "").split()))


def _find_example_folders() -> dict[str, Path]:
    folders = sorted(Path(locate("examples")).iterdir())
    return {folder.name: folder for folder in folders if folder.is_dir() and folder.name != "__pycache__"}


def _list_examples() -> Iterator[str]:
    for name, folder in _find_example_folders().items():
        files = sorted(file.name for file in folder.iterdir() if file.is_file())
        yield from format_entry(f"examples/{name}", ", ".join(files))
    yield describe_examples()


def fold_faults() -> dict[str, FaultKind]:
    """Return the faults, with one row for all that differ only in their nodes (kill-leader, kill-one, …)."""
    node_faults = node_kinds(())
    folded: dict[str, FaultKind] = {}
    for name, kind in fault_kinds().items():
        verb = name.partition("-")[0]
        row_name = f"{verb}-{_NODES}" if name in node_faults else name  # kill-leader becomes kill-NODES
        folded.setdefault(row_name, kind)
    return folded


def summarize_fault(name: str, kind: FaultKind) -> str:
    """Return the summary of a row of ``fold_faults``."""
    return kind.summary.rpartition(":")[0] if name.endswith(_NODES) else kind.summary


def list_fault_needs(kind: FaultKind) -> list[str]:
    """Return what a fault requires of a cluster."""
    needs = {
        f"{kind.least_nodes} nodes or more": kind.least_nodes > 2,
        "a host beyond the nodes": kind.spares,
        "clients' traffic through the monitor": kind.client_traffic,
        "disks that raftmon serves": kind.disks,
        f"a system whose messages can be edited ({locate('docs/reference/raft.md')})": kind.messages,
    }
    return [need for need, applies in needs.items() if applies]


def _list_faults() -> Iterator[str]:
    """Yield the lines of ``raftmon list faults``: each fault with its options and requirements."""
    yield f"{_NODES} is {', '.join(SELECTORS)} or a node's name: kill-leader, pause-n1"
    for name, kind in fold_faults().items():
        needs = list_fault_needs(kind)
        details = [_format_option(option, known.default, known.help) for option, known in kind.options.items()]
        if needs:
            details.append(f"needs {', '.join(needs)}")
        yield from format_entry(name, summarize_fault(name, kind), *details)


def _list_workloads() -> Iterator[str]:
    for name, kind in workload_kinds().items():
        options = [
            _format_option(option, parameter.default, kind.options.get(option, ""))
            for option, parameter in kind.parameters().items()
            if parameter.default is not parameter.empty
        ]
        yield from format_entry(name, kind.summary, *options)


def _list_topologies() -> Iterator[str]:
    for name, kind in topology_kinds().items():
        yield from format_entry(f"{name}[:{kind.argument}]" if kind.argument else name, kind.summary)
    yield from format_entry("FILE.toml", "sites and links of your own")


def _list_rule_words(on_packets: Sequence[RuleWord[object]], on_messages: Sequence[RuleWord[object]]) -> _Listing:
    """Return two functions for the keywords of rules: one lists their names, and the other their lines of help."""

    def lines() -> Iterator[str]:
        for note, rows in (("", on_packets), ("Raft messages: ", on_messages)):
            for row in rows:
                yield f"{row.form:<{_FORM_WIDTH - 1}}  {note}{row.help}"

    def names() -> Iterable[str]:
        return dict.fromkeys(word for row in (*on_packets, *on_messages) for word in row.words)

    return names, lines


LISTS: dict[str, _Listing] = {
    "systems": (system_kinds, _list_systems),
    "faults": (fold_faults, _list_faults),
    "checkers": (checker_kinds, checker_lines),
    "workloads": (workload_kinds, _list_workloads),
    "topologies": (topology_kinds, _list_topologies),
    "codecs": (
        lambda: [codec.name for codec in (*all_codecs(), load_named_codec())],
        lambda: (next(format_entry(codec.name, codec.summary)) for codec in (*all_codecs(), load_named_codec())),
    ),
    "actions": _list_rule_words(PACKET_ACTIONS, MESSAGE_ACTIONS),
    "conditions": _list_rule_words(PACKET_CONDITIONS, MESSAGE_CONDITIONS),
    "triggers": (
        lambda: [row.form for row in TRIGGERS],
        lambda: (f"when {row.form:<{_FORM_WIDTH - 6}}  {row.help}" for row in TRIGGERS),
    ),
    "examples": (_find_example_folders, _list_examples),
}
"""What can be listed."""


@command(__doc__)
def parser(options: CommandParser) -> None:
    options.add("what", f"{', '.join(LISTS)} (default: the names of all)", nargs="?", metavar="WHAT")


def main(arguments: argparse.Namespace) -> int:
    """Print one list with descriptions, or the names of all lists."""
    if arguments.what is None:
        _print_names()
        return 0
    if arguments.what not in LISTS:
        raise unknown("list", arguments.what, LISTS, where="raftmon list")
    _, list_lines = LISTS[arguments.what]
    print_entries(list_lines())
    return 0


@paged()
def _print_names() -> None:
    columns = min(terminal_columns() or _PAGE_WIDTH, _PAGE_WIDTH)
    for what, (names, _) in LISTS.items():
        print(f"{what}:")
        print("\n".join(wrap_line(f"  {', '.join(names())}", columns, indent=2)))
    print("\n`raftmon list faults` describes each fault and its options. The other lists work the same way.")
