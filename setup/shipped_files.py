"""Finds the manual and the examples, which lie beside the code in a checkout and in an installed package alike."""

import re
import shlex
from collections.abc import Iterable
from pathlib import Path

_HOME = Path(__file__).resolve().parents[1]
_PAGE = re.compile(r"(?<![\w./-])docs/[\w/-]+\.md")
_EXAMPLE = re.compile(r"(?<![\w./-])(?:\./)?examples/[\w./-]+")


def locate(name: str) -> str:
    """Return the path under which the user can open a shipped file or folder, such as ``docs/faults.md``."""
    try:
        is_at_home = Path.cwd() == _HOME
    except OSError:  # the current folder was removed
        is_at_home = False
    return name if is_at_home else str(_HOME / name)


def locate_pages(text: str) -> str:
    """Return one of raftmon's own texts, such as a docstring, with ``locate`` applied to each page that it names."""
    return _PAGE.sub(lambda page: locate(page.group()), text)


def lacks_example(arguments: Iterable[str]) -> bool:
    """Whether a command's arguments name one of raftmon's examples, and the current folder does not have it."""
    names = (name for argument in arguments for name in _EXAMPLE.findall(argument))
    return any((_HOME / name).exists() and not Path(name).exists() for name in names)


def describe_examples() -> str:
    """Return a sentence that says how the manual's commands come to find the examples."""
    folder = locate("examples")
    if folder == "examples":
        return "raftmon's examples are in the folder examples."
    return f"To use raftmon's examples in this folder, copy them: `cp -r {shlex.quote(folder)} .`"
