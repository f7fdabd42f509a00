"""Starts a user's program as a node, in the node's data folder."""

from __future__ import annotations

import os
import re
import shlex
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from raftmon.adapters.base import NodeCommand
from raftmon.setup.errors import InputError
from raftmon.setup.util.pasted_text import check_command

_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_SHELL_OPERATORS = ("|", "||", "&", "&&", ";", "<", ">", ">>", "2>&1")
SCRIPT_SUFFIXES = (".py", ".js", ".mjs", ".ts", ".rb", ".jar", ".java", ".sh", ".pl", ".exs", ".clj", ".dll", ".php")

# Faults may replace or empty the data folder, so every start prepares it.
_START_SCRIPT = """\
folder=$(dirname "$0")
mkdir -p "$folder/data" && cd "$folder/data" && cp -R "$folder/files/." . && {preparations}exec env "$@"
"""


def split_words(text: str) -> list[str]:
    """Return the words of a command, or of a part of it. Raises InputError."""
    check_command(text)
    if "\0" in text:
        raise InputError("the command has a null character, which no program can be given: remove it")
    try:
        return shlex.split(text)
    except ValueError as error:
        raise InputError(f"the command cannot be split into words ({error}): check its quotes") from error


def check_no_comment(text: str) -> None:
    """Raise InputError if a command has a word that begins with ``#``, which only a shell takes for a comment."""
    without_quoted = re.sub(r"""'[^']*'|"[^"]*\"""", "_", text)
    if re.search(r"(^|\s)#", without_quoted):
        raise InputError("a comment inside the quotes would become arguments: move it behind the closing quote")


def split_command(text: str) -> list[str]:
    """Return the words of a command. Raises InputError if it is empty, or needs a shell."""
    words = split_words(text)
    if all(_ASSIGNMENT.match(word) for word in words):
        raise InputError("the command has no program: give the program and its arguments")
    for word in words:
        if word in _SHELL_OPERATORS:
            raise InputError(f"the command has {word}, but no shell runs it: write sh -c '...', or a script")
    return words


def locate_program(words: Sequence[str], folder: Path) -> list[str]:
    """Return a command whose program and scripts have absolute paths, if they are relative to ``folder``.

    Raises InputError if the program cannot be executed.
    """
    located = list(words)
    # Assignments such as LEVEL=debug may precede the program.
    program_index = next((index for index, word in enumerate(words) if not _ASSIGNMENT.match(word)), 0)
    for index, word in enumerate(words):
        if (index == program_index or word.endswith(SCRIPT_SUFFIXES)) and os.path.isfile(folder / word):
            located[index] = os.path.abspath(folder / word)

    program = located[program_index]
    has_placeholder = "{" in program  # it is filled in later, so the program cannot be checked yet
    if has_placeholder or shutil.which(program):
        return located
    if os.path.isfile(program):
        raise InputError(f"{program} is not executable: use chmod +x, or put its interpreter before it")
    raise InputError(f"there is no program {program} in {folder} or on PATH: build it, or give its path")


def locate_server(server: str, *, may_be_script: bool = False) -> list[str]:
    """Return the words of ``--server``, which is a path or a command. Raises InputError if it cannot be executed.

    With ``may_be_script``, any file is accepted, because a TOML file may put an interpreter before it.
    """
    words = [server] if os.path.isfile(server) else split_command(server)
    if may_be_script and len(words) == 1 and os.path.isfile(words[0]):
        return [os.path.abspath(words[0])]
    return locate_program(words, Path.cwd())


def start_in_data_folder(
    argv: Sequence[str], folder: Path, files: Mapping[str, str], preparations: Sequence[Sequence[str]] = ()
) -> NodeCommand:
    """Return the command that runs ``argv`` in ``folder/data``, with these files, after the ``preparations``."""
    folder = folder.absolute()
    (folder / "files").mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        path = folder / "files" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content, "utf-8")

    script = folder / "start.sh"
    commands = "".join(f"env {shlex.join(command)} && " for command in preparations)
    script.write_bytes(os.fsencode(_START_SCRIPT.format(preparations=commands)))
    return NodeCommand(["sh", str(script), *argv], folder / "data", {"PYTHONUNBUFFERED": "1"})
