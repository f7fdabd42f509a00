"""Finds the line of the user's code that has called a fixture."""

from __future__ import annotations

import contextlib
import dis
import functools
import sys
from collections.abc import Iterator
from pathlib import Path
from types import FrameType
from typing import NamedTuple

from raftmon.setup.util.shell_commands import shorten_path

_DRIVER = Path(__file__).resolve().parents[2]
_OWN_FOLDERS = (_DRIVER, _DRIVER.with_name("adapters"))


class Place(NamedTuple):
    """A line of a file, counted from 1."""

    file: str
    line: int

    def __str__(self) -> str:
        return f"{shorten_path(Path(self.file))}:{self.line}"


@functools.cache
def is_own_file(file: str) -> bool:
    """Whether a file is raftmon's, as the fixtures and the shipped test scripts are."""
    return any(map(Path(file).resolve().is_relative_to, _OWN_FOLDERS))


def _walk_user_frames() -> Iterator[FrameType]:
    """Yield the frames of the user's code on the stack, the innermost first."""
    frame: FrameType | None = sys._getframe(1)
    while frame is not None and not frame.f_globals.get("__name__", "").startswith(("_pytest.", "threading")):
        file = frame.f_code.co_filename
        if file != contextlib.contextmanager.__code__.co_filename and not is_own_file(file):
            yield frame
        frame = frame.f_back


def find_caller() -> Place | None:
    """Return the innermost line of the user's code on the stack, or None in a shipped test."""
    return next((Place(frame.f_code.co_filename, frame.f_lineno) for frame in _walk_user_frames()), None)


def is_result_used() -> bool:
    """Whether the user's code does anything with the result of its current call, unlike a bare ``call()``."""
    for frame in _walk_user_frames():
        following = next(
            (step.opname for step in dis.get_instructions(frame.f_code) if step.offset > frame.f_lasti), ""
        )
        if following != "RETURN_VALUE":  # a helper leaves the decision to its caller
            return following != "POP_TOP"
    return False
