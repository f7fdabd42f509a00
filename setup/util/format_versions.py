"""Format numbers of stored files. Newer formats are refused. Files of older formats are copied before they are changed.

docs/reference/formats.md lists the files that have a number, and what happens to older ones.
"""

from __future__ import annotations

import contextlib
import sqlite3
from pathlib import Path
from typing import Any

import orjson

from raftmon.setup.errors import InputError

RUN_FORMAT = 4
"""The format of a run's folder: ``format`` in its ``config.json``."""
PRIVATE_RUN_FORMAT = 2
"""The first format whose programs may be only names. A reader of format 1 would start them without their arguments."""


def check_format(path: Path, found: object, known: int) -> int:
    """Return ``found`` as the format number of a file. Raises InputError if it is invalid or greater than ``known``."""
    if not isinstance(found, int) or isinstance(found, bool) or found < 0:
        raise InputError(f"{path} says that its format is {str(found)[:40]!r}, which no raftmon writes")
    if found > known:
        raise InputError(
            f"{path} is of format {found}, and this raftmon reads formats up to {known}: "
            "use the raftmon that wrote it, or a newer one"
        )
    return found


def run_config(path: Path, value: Any) -> Any:
    """Return ``value``, read from a ``config.json``. Raises InputError if a newer raftmon wrote it.

    A configuration without a number has format 1. Earlier runs of tests and explorations have none.
    """
    if isinstance(value, dict):
        check_format(path, value.get("format", 1), RUN_FORMAT)
    return value


def is_run_config(path: Path) -> bool:
    """Whether a file is the ``config.json`` of a run of format 1, whose folder has no mark."""
    try:
        value = orjson.loads(path.read_bytes()) if path.is_file() else None
    except (OSError, orjson.JSONDecodeError):
        return False
    if not isinstance(value, dict) or value.get("format") != 1:  # later ones bear the mark
        return False
    config = value.get("config")
    if not isinstance(config, dict):
        return False
    texts = all(isinstance(config.get(name), str) for name in ("system", "workload", "seed", "faults"))
    return texts and all(isinstance(value.get(name), int) for name in ("monotonic_ns", "wall_ns"))


def keep_copy(database: sqlite3.Connection, path: Path, found: int) -> None:
    """Copy a SQLite file to ``NAME.format-FOUND`` next to it. An existing copy is kept."""
    copy = path.with_name(f"{path.name}.format-{found}")
    if not copy.exists():
        partial = copy.with_name(f"{copy.name}.partial")
        partial.unlink(missing_ok=True)
        with contextlib.closing(sqlite3.connect(partial)) as target:
            database.backup(target)
        partial.replace(copy)
