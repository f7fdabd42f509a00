"""Checks the command of an application before anything is started."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path

from raftmon.setup.errors import InputError
from raftmon.setup.util.pasted_text import check_command
from raftmon.setup.util.secret_variables import name_program, reveal_in_argument

_FIRST_LINE_BYTES = 256
_SCRIPT_SUFFIXES = {"python": ".py", "sh": ".sh", "bash": ".sh", "node": ".js", "ruby": ".rb", "perl": ".pl"}


def parse_command(command: str | Sequence[str | Path], where: str, search_path: str | None = None) -> list[str]:
    """Return the arguments of a command. A text is split as by a shell.

    Raises InputError, which begins with ``where``, if the program cannot be executed. ``search_path`` replaces PATH.
    """
    try:
        if isinstance(command, str):
            check_command(command)
        argv = shlex.split(command) if isinstance(command, str) else [str(word) for word in command]
    except InputError as error:
        raise InputError(f"{where}: {error}") from error
    except ValueError as error:
        raise InputError(f"{where} {name_program(str(command))}: {error}; give a command as for a shell") from error
    if not argv:
        raise InputError(f"{where} needs a command, such as './my-load-test'")

    if reason := _why_not_executable(argv[0], search_path) or _why_no_script(argv):
        raise InputError(f"{where}: {reason}")
    return argv


def path_with_tools(server: object) -> str:
    """Return PATH, followed by the folder of the ``server``'s binary, which has its tools, such as etcdctl."""
    path = os.environ.get("PATH", os.defpath)
    has_folder = isinstance(server, str | Path) and os.path.isfile(server)
    return os.pathsep.join([path, os.path.dirname(os.path.abspath(str(server)))]) if has_folder else path


def _why_not_executable(program: str, search_path: str | None) -> str:
    if path := shutil.which(program, path=search_path):
        return _why_no_interpreter(path)
    if os.path.isfile(program) and os.access(program, os.X_OK):
        return f"{program} is not on PATH: write ./{program}"
    if os.path.isfile(program):
        return f"{program} is not executable: run chmod +x on it, or put its interpreter before it"
    if "=" in program:
        return f"there is no program {program.partition('=')[0]}=...: to set a variable, begin the command with env"
    return f"there is no program {program}: give its path, or install it"


def _why_no_interpreter(path: str) -> str:
    """Return why the kernel cannot run this file by its ``#!`` line. Empty if it can, or if the file is a binary."""
    try:
        with open(path, "rb") as file:
            first_line = file.readline(_FIRST_LINE_BYTES)
    except OSError:
        return ""  # a binary need not be readable

    if not first_line.startswith(b"#!"):
        is_binary = first_line.startswith(b"\x7fELF") or b"\0" in first_line
        return "" if is_binary else f"{path} does not begin with #!: add that line, or put its interpreter before it"
    if first_line.endswith(b"\r\n"):
        return f"{path} has Windows line ends: save it with Unix line ends"

    words = first_line.removeprefix(b"#!").split()
    interpreter = os.fsdecode(words[0]) if words else ""
    if not shutil.which(interpreter):
        return f"the interpreter {interpreter} of {path} does not exist: install it, or correct the first line"
    return ""


def _why_no_script(argv: Sequence[str]) -> str:
    """Return a message if a command such as ``python3 app.py`` names a missing script, else an empty text."""
    interpreter = Path(argv[0]).name.rstrip("0123456789.")  # without its version
    suffix = _SCRIPT_SUFFIXES.get(interpreter)
    if suffix is None or len(argv) == 1:
        return ""

    script = reveal_in_argument(argv[1])
    is_script = script.endswith(suffix) and not script.startswith("-")
    if is_script and not os.path.exists(script) and not shutil.which(script):
        return f"there is no file {script}: give its path from the current folder"
    return ""
