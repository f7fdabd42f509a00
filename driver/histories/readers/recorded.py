"""Reads the histories that raftmon has recorded itself.

Their values are exactly what the servers answered, so nothing about them is guessed: a read that succeeded with the
text "error" has returned that text. Runs import none of the readers for other people's files.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import BinaryIO, cast

from raftmon.driver.histories.history import History
from raftmon.driver.histories.readers.building import build_history
from raftmon.driver.histories.readers.jsonl import read_jsonl
from raftmon.driver.histories.readers.memory_limit import bounded_memory
from raftmon.driver.histories.readers.source import PACKED_SUFFIXES, HistorySource
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import uncollected

_RECORDED_LINE = re.compile(r'\{"index":\d+,"time_ns":-?\d+,"process"')
"""A line as ``EventWriter`` writes it."""
_FIELDS = ("index", "time_ns", "process", "type", "f")


def read_recorded(path: Path) -> History:
    """Return the history in a run's folder, or in another file of its events. Raises InputError if it is unreadable."""
    if path.is_dir():
        folder = path
        path = next((file for suffix in PACKED_SUFFIXES if (file := folder / f"history.jsonl{suffix}").exists()), path)
        if path is folder:
            raise InputError(f"{folder} holds no history.jsonl; name a run's folder or a history")
    try:
        with uncollected(), bounded_memory(None, path), HistorySource(path) as source:
            return parse_recorded(source, path)
    except OSError as error:
        raise InputError(f"{path} cannot be read: {error.strerror or error}") from error


def parse_recorded(source: HistorySource, path: Path) -> History:
    """Return the history in an open file that raftmon has recorded."""
    events = read_jsonl(cast(BinaryIO, source))
    events.own = True
    return build_history(events, path, path.parent, "jsonl", source.damage, is_recorded=True)


def is_recorded(head: str, folder: Path) -> bool:
    """Whether raftmon has recorded the file in ``folder`` that begins so. That of a run may be reformatted."""
    if _RECORDED_LINE.match(head):
        return True
    first_line = head.partition("\n")[0]
    has_own_fields = first_line.startswith("{") and all(f'"{name}":' in first_line for name in _FIELDS)
    return has_own_fields and (folder / "config.json").is_file()
