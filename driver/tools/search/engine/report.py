"""What all searches report in the same way: the verdict on a finding, its scenario file, and the exit status."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

from raftmon.setup.errors import EXIT_INVALID, EXIT_UNKNOWN, EXIT_VALID, InputError, is_full

NOT_REPEATABLE = "not repeatable"


def verdict_of(repeatable: bool, bug: str | None) -> str:
    """Return ``not repeatable``, ``known as BUG`` or ``new``."""
    if not repeatable:
        return NOT_REPEATABLE
    return "new" if bug is None else f"known as {bug}"


def exit_status(*, has_bug: bool, is_inconclusive: bool) -> int:
    """Return the exit status of a search. It is inconclusive if it ended early, or could not confirm a failure."""
    if has_bug:
        return EXIT_INVALID
    return EXIT_UNKNOWN if is_inconclusive else EXIT_VALID


def check_scenario_file(target: Path) -> None:
    """Raise InputError unless ``target`` is a new file whose name ends in .py."""
    if target.suffix != ".py" or target.exists():
        reason = "it exists already" if target.exists() else "its name does not end in .py"
        raise InputError(f"{target} cannot be the scenario file: {reason}; name another with -o")


def unused_path(wanted: Path) -> Path:
    """Return ``wanted``, or if that exists, the first free one of ``NAME-2``, ``NAME-3`` and so on."""
    path = wanted
    number = 2
    while path.exists():
        path = wanted.with_stem(f"{wanted.stem}-{number}")
        number += 1
    return path


@contextlib.contextmanager
def written_if_room(target: Path, say: Callable[[str], None]) -> Iterator[None]:
    """Only report it if a full disk keeps ``target`` from being written, so that the finding can still be printed."""
    try:
        yield
    except OSError as error:
        if not is_full(error):
            raise
        say(f"{target} is not written: {error.strerror}")
