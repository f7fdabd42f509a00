"""Writes entries into a message database by hand."""

import sqlite3
from collections.abc import Sequence

from raftmon.monitor.raft.database.schema import RUN_ALIGNMENT


def insert_operation(database: sqlite3.Connection, row: Sequence[object]) -> None:
    """Let the view ``entries`` have a row. The message and the position identify its entry."""
    message, position, part, *content = row
    assert isinstance(message, int)
    assert isinstance(position, int)
    entry = message * RUN_ALIGNMENT + position
    database.execute("INSERT OR IGNORE INTO entry_runs VALUES (?, ?, ?, ?)", (message, position, entry, entry))
    values = (entry, part, message, position, *content)
    database.execute(f"INSERT INTO distinct_entries VALUES ({', '.join('?' * len(values))})", values)
