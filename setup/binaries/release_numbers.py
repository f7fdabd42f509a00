"""Compares the version numbers of releases."""

from __future__ import annotations

import re
from collections.abc import Sequence


def line_of(version: str) -> str:
    """Return the branch that a release was made from: ``2.12`` for ``2.12.6``."""
    return ".".join(version.split(".")[:2])


def has_fix(version: str, fixed_in: Sequence[str]) -> bool | None:
    """Whether a release has a fix that came with the releases ``fixed_in``. None if that is unknown.

    A line is the first two numbers. With a fix in 2.12.6 and 2.14.0, 2.11.9 lacks it, 2.15.1 has it, and for 2.13.0 it
    is unknown.
    """
    for fix in fixed_in:
        if line_of(fix) == line_of(version):
            return _parse(version) >= _parse(fix)

    line = _parse(line_of(version))
    fix_by_line = {_parse(line_of(fix)): _parse(fix) for fix in fixed_in}
    if line < min(fix_by_line):
        return False

    # A fix in a line's first release is in all later lines. A backport does not say which later releases have it.
    newest_line = max(fix_by_line)
    patch_numbers = fix_by_line[newest_line][len(newest_line) :]
    is_first_of_line = not any(patch_numbers)
    if line > newest_line and is_first_of_line:
        return True
    return None


def _parse(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", version))
