"""Writes files completely or not at all, and never over the file that is being read."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftmon.setup.errors import InputError


def refuse_source(target: Path, source: Path | None) -> None:
    """Raise InputError if ``target`` is the same file as ``source``, even by another name."""
    if source is not None and source.exists() and target.exists() and target.samefile(source):
        raise InputError(f"{target} is the file that is read: write to another one")


@contextmanager
def written_whole(target: Path) -> Iterator[Path]:
    """Yield a temporary path to write to. It replaces ``target`` after the block, or is deleted if the block fails."""
    partial = target.with_name(target.name + ".partial")
    try:
        yield partial
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)
