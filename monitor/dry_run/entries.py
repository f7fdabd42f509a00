"""Gives the operations in each recorded message whole, as a live rule has seen them.

The database cuts long values, and before format 5 it has only the first 16 copies of an entry. The capture has
everything, but decoding it again takes longer than all the rest of a dry run. So the packets are decoded only as far as
a message needs them.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from functools import lru_cache, partial
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.database.captured_entries import CapturedEntries
from raftmon.monitor.raft.database.schema import KEPT_VALUE, RUN_ALIGNMENT
from raftmon.monitor.raft.message import LoggedOperation, restore_key
from raftmon.monitor.rules.message_view import with_text_bytes

_MAX_REMEMBERED = 1 << 16  # entries
_CONTENT = f"value_size > {KEPT_VALUE}, operation, key, value, request_id, detail"
_OF_MESSAGE = f"SELECT position, {_CONTENT} FROM entries WHERE message = ? ORDER BY position, part"
_OF_RUN = f"SELECT entry, {_CONTENT} FROM distinct_entries WHERE entry BETWEEN ? AND ? ORDER BY entry, part"
_RUNS = "SELECT first_entry, last_entry FROM entry_runs WHERE message = ? ORDER BY position"


class _Stored(NamedTuple):
    """The operations of some entries. Only ``whole`` of these entries have all their values."""

    operations: list[LoggedOperation]
    whole: int


class RecordedEntries:
    """Reads the operations of a database's messages. ``incomplete`` counts the messages that lack some of them."""

    def __init__(self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec]) -> None:
        self.incomplete = 0
        self._database = database
        self._captured = CapturedEntries(database, capture, codecs)
        self._restore = lru_cache(_MAX_REMEMBERED)(_restore_operation)  # every follower gets the same entries
        self._has_runs = bool(database.execute("SELECT 1 FROM sqlite_master WHERE name = 'entry_runs'").fetchone())
        self._recall_run = lru_cache(_MAX_REMEMBERED // RUN_ALIGNMENT)(partial(self._select, _OF_RUN))

    def read_operations(self, message: sqlite3.Row) -> list[LoggedOperation]:
        """Return the operations in a row of ``messages``. Call it for rows that have entries, in their order."""
        if self._has_runs and message["entries"] > RUN_ALIGNMENT:  # a leader may repeat these in each append
            parts = [self._recall_run(*run) for run in self._database.execute(_RUNS, (message["id"],))]
        else:
            parts = [self._select(_OF_MESSAGE, message["id"])]
        stored = list(chain.from_iterable(part.operations for part in parts))
        if sum(part.whole for part in parts) >= message["entries"]:
            return stored

        if entries := self._captured.find_entries(message["id"]):
            return [with_text_bytes(operation) for entry in entries for operation in entry.operations]
        self.incomplete += 1
        return stored

    def _select(self, query: str, *parameters: int) -> _Stored:
        rows = self._database.execute(query, parameters).fetchall()
        whole = {row[0] for row in rows} - {row[0] for row in rows if row[1]}
        return _Stored([self._restore(row[2:]) for row in rows], len(whole))


def _restore_operation(content: tuple[Any, ...]) -> LoggedOperation:
    name, key, value, request_id, detail = content
    operation = LoggedOperation(name, restore_key(key or ""), value or b"", int(request_id or "0", 16), detail or "")
    return with_text_bytes(operation)
