"""Bounds the runs that ``raftmon test`` keeps: a run in which nothing was found stays until the next invocation."""

from __future__ import annotations

import contextlib
from pathlib import Path

from raftmon.driver.storage.run_folder import RunFolder, list_runs

_MARK = ".until-next-test"


def mark_replaceable(folder: RunFolder) -> None:
    """Let the next ``raftmon test`` remove this run."""
    (folder.path / _MARK).write_text("the next raftmon test removes this run, unless you delete this file\n")


def remove_replaceable(store: Path) -> None:
    """Remove the marked runs of a store."""
    for folder in list_runs(store):
        if (folder.path / _MARK).exists() and not folder.is_held:
            with contextlib.suppress(OSError):  # another invocation is removing it, too
                folder.remove()
