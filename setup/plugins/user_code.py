"""Finds the line of a user's file (an adapter, codec, fault, workload or checker) that raised an exception.

Raftmon calls users' code, so both are in the traceback. The result is the innermost line of a file that belongs neither
to raftmon, nor to Python, nor to a library.
"""

from __future__ import annotations

import functools
import importlib.metadata
import os
import sys
import sysconfig
import traceback
from pathlib import Path
from typing import Any

from raftmon.setup.errors import EXIT_USAGE, RaftmonError
from raftmon.setup.redaction import redact

_OWN = Path(__file__).parents[2]
_PYTHON = {Path(sysconfig.get_path(name)) for name in ("stdlib", "platstdlib")}
_LIBRARIES = ("site-packages", "dist-packages")
_Places = tuple[tuple[str, int], ...]
_GROUPS = tuple(f"raftmon.{kind}" for kind in ("systems", "codecs", "faults", "workloads", "checkers", "topologies"))


def added(group: str) -> importlib.metadata.EntryPoints:
    """Return the entry points of a group. They are cached until a folder of the module path changes."""
    return _of_group(tuple((place, _changed_ns(place)) for place in sys.path), group)


@functools.lru_cache(32)
def _of_group(places: _Places, group: str) -> importlib.metadata.EntryPoints:
    selected: importlib.metadata.EntryPoints = _everything(places).select(group=group)
    return selected


@functools.lru_cache(1)
def _everything(_places: _Places) -> Any:
    """Return all entry points. Their class differs between Python 3.11 and 3.12."""
    return importlib.metadata.entry_points()


def _changed_ns(place: str) -> int:
    """Return when a folder of modules was last changed, or 0 if it does not exist."""
    try:
        return os.stat(place or ".").st_mtime_ns
    except OSError:
        return 0


class UserCodeFailed(RaftmonError):
    """A user's adapter or other file raised an unexpected exception. Exit status 64; the run's folder is kept."""

    exit_status = EXIT_USAGE


def place_in_user_code(error: BaseException) -> str | None:
    """Return ``/home/me/my_system.py, line 12, in ready``, or None if no user's file is in the traceback."""
    lines = [(frame.f_code, number) for frame, number in traceback.walk_tb(error.__traceback__)]
    for code, number in reversed(lines):
        if is_users_file(code.co_filename):
            return f"{code.co_filename}, line {number}, in {code.co_name}"
    return None


def short_place(error: BaseException) -> str:
    """Return ``my_codec.py:12``, the innermost line of a user's file in the traceback, or else of any file."""
    lines = [(frame.f_code.co_filename, number) for frame, number in traceback.walk_tb(error.__traceback__)]
    file, number = next((line for line in reversed(lines) if is_users_file(line[0])), lines[-1])
    return f"{Path(file).name}:{number}"


def with_place(error: BaseException) -> str:
    """Format as ``TypeError: 'x' is no y (/home/me/my_system.py, line 12, in ready)``, if a user's file is involved."""
    place = place_in_user_code(error)
    text = f"{type(error).__name__}: {redact(str(error))}" if str(error) else type(error).__name__
    return text if place is None else f"{text} ({place})"


def is_users_file(filename: str) -> bool:
    """Whether a file is a user's: neither raftmon's, nor Python's, nor a library's."""
    path = Path(filename)
    if not path.is_absolute() or path.is_relative_to(_OWN):  # a relative one is compiled, or no file at all
        return False
    for index, part in enumerate(path.parts):
        if part in _LIBRARIES:
            # An installed package counts as the user's only if it is a plugin of raftmon.
            package = path.parts[index + 1].removesuffix(".py")
            return package in list_extensions()
    return not any(path.is_relative_to(folder) for folder in _PYTHON)


def list_extensions() -> set[str]:
    """Return the top-level names of installed packages that add something to raftmon."""
    points = (point for group in _GROUPS for point in added(group))
    return {point.module.partition(".")[0] for point in points}
