"""What users type who know another tool, or guess. A certain meaning is carried out, and any other gets a hint."""

from __future__ import annotations

import argparse
import itertools
import os
import re
from collections.abc import Collection, Sequence

from raftmon.setup.errors import suggestion
from raftmon.setup.redaction import PASSWORD_VARIABLE
from raftmon.setup.util.file_names import has_suffix

_RULES_FILE = re.compile(r"\.py( ?@[\w.]*)?$", re.IGNORECASE)  # with or without a window

SCRIPT_NAMES = (
    "sanity",
    "multi-client",
    "restart",
    "partition",
    "pairs",
    "features",
    "raft",
    "requests",
    "operations",
    "regressions",
    "all",
)
_SAME_OPTIONS = {"--time-limit": "--duration", "--test-count": "--repeat"}
"""Jepsen's options that have the same meaning and unit as one of ours."""
_SIMILAR_OPTIONS = {
    "--concurrency": "--clients",
    "--nemesis": "--fault",
    "--nemesis-interval": "--mtbf",
    "--node-count": "--nodes",
    "--bin": "--server",
    "--version": "--server",
    "--type": "--kind",
    "--filter": "--where",
    "--count": "--stats",
    "--operations": "--ops",
    "--history": "--ops",
}
"""Options of Jepsen, Maelstrom and other tools whose values differ from those of ours."""
_OPTION_HINTS = {
    ("messages", "--tail"): "--since S lists the end of a run, and --follow waits for new messages",
    ("messages", "--no-heartbeats"): "write --where 'not (MsgHeartbeat or MsgHeartbeatResp)'",
}
_LOGIN_OPTIONS = ("--user", "--password")
"""Options of etcdctl whose values no error may repeat."""
_COMMAND_HINTS = {
    "report": "each run writes its report, the newest to store/latest/report.html; `raftmon serve` shows them all",
    "completion": "write `raftmon --completion bash`, or zsh or fish",
    "analyze": "write `raftmon check` for the verdict, or `raftmon explain` for the causes",
    **dict.fromkeys(("log", "logs"), "write `raftmon timeline --logs`; the files are in store/latest/nodes/"),
    **dict.fromkeys(("history", "ops"), "`raftmon timeline --ops` lists a run's operations"),
    **dict.fromkeys(("show", "summary"), "`raftmon check` prints a run's verdict again"),
    **{kind: f"write `raftmon list {kind}`" for kind in ("systems", "faults", "checkers", "workloads", "topologies")},
    "ls": "`raftmon runs` lists the recorded runs",
    "open": "`raftmon serve` shows the runs in a browser",
    "diff": "`raftmon serve` compares two runs in a browser",
    "install": "write `raftmon servers install etcd@VERSION`",
    **{script: f"write `raftmon test {script}`" for script in SCRIPT_NAMES},
}


def hint_for_command(name: str) -> str | None:
    """Return what to do instead of a command that does not exist, or None."""
    return _COMMAND_HINTS.get(name)


def translate_options(words: Sequence[str], known: Collection[str]) -> list[str]:
    """Return a command line with our names for other tools' options. Words after ``--`` stay as they are."""
    own_words = list(itertools.takewhile(lambda word: word != "--", words))
    translated = []
    for word in own_words:
        name, sign, value = word.partition("=")
        is_foreign = name not in known and _SAME_OPTIONS.get(name) in known
        translated.append(f"{_SAME_OPTIONS[name]}{sign}{value}" if is_foreign else word)
    return [*translated, *words[len(own_words) :]]


def describe_foreign_login(words: Sequence[str], known: Collection[str]) -> str:
    """Return the error for a login in etcdctl's form, without its password, or an empty text."""
    own_words = itertools.takewhile(lambda word: word != "--", words)
    names = (word.partition("=")[0] for word in own_words)
    option = next((name for name in names if name in _LOGIN_OPTIONS), None)
    if option is None:
        return ""
    if "--system-option" not in known:
        return f"there is no option {option}: leave it out"
    return f"there is no option {option}: write --system-option user=NAME, and set {PASSWORD_VARIABLE}"


def hint_for_unrecognized(command: str, words: Sequence[str], known: Collection[str]) -> str:
    """Return a hint for the words that a command does not take, or an empty text. ``known`` are its options."""
    option = next((word.partition("=")[0] for word in words if word.startswith("--")), None)
    if option is None:
        is_script = command == "run" and words and words[0] in SCRIPT_NAMES
        return f"{words[0]} is a test script: write `raftmon test {words[0]}`" if is_script else ""
    if option == "--":
        return "give each flag of the server as --server-flag=--FLAG" if "--server-flag" in known else ""
    if hint := _OPTION_HINTS.get((command, option)):
        return hint
    if _SIMILAR_OPTIONS.get(option) in known:
        return f"here it is {_SIMILAR_OPTIONS[option]}"
    if option == "--json":
        return "this command has no result as JSON"
    return suggestion(option, known).strip()


def hint_for_choice(command: str, value: object) -> str:
    """Return a hint for a value that is not among an argument's choices, or an empty text."""
    from raftmon.setup.util.shell_commands import format_command

    is_test_file = command == "test" and (str(value).partition("::")[0].endswith(".py") or os.path.isdir(str(value)))
    return f"run your own tests with `{format_command('pytest', value)}`" if is_test_file else ""


def correct_values(arguments: argparse.Namespace) -> None:
    """Move values that were given to the wrong one of two related options."""
    lines = getattr(arguments, "rule", None)
    files = getattr(arguments, "rules", None)
    if isinstance(lines, list) and isinstance(files, list):
        misplaced_files = [text for text in lines if _RULES_FILE.search(text) and _is_path(text)]
        misplaced_lines = [text for text in files if not _RULES_FILE.search(text) and not _is_path(text)]
        arguments.rule = [text for text in lines if text not in misplaced_files] + misplaced_lines
        arguments.rules = [text for text in files if text not in misplaced_lines] + misplaced_files

    system = getattr(arguments, "system", None)
    if isinstance(system, str) and getattr(arguments, "server", "") is None and (meant := _find_system_of(system)):
        arguments.system = meant
        arguments.server = system


def _is_path(text: str) -> bool:
    """Whether a text is no rule. A rule has at least a space or an arrow, unless it is a single action."""
    return os.path.exists(text) or (" " not in text and "->" not in text)


def _find_system_of(server: str) -> str | None:
    """Return the system of a server such as ``valkey`` or ``nats@2.10.27``. None if it is no server's name."""
    name, at, _ = server.partition("@")
    if name == "valkey":
        return "redis"
    if not at or "/" in server or has_suffix(server, ".py", ".toml"):
        return None

    from raftmon.adapters.registry import SYSTEMS  # only commands with --server get here

    return next((system for system, kind in SYSTEMS.items() if kind.server == name), None)
