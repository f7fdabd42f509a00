"""Moves the times of a ``messages.sqlite`` to another clock."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable

import orjson

_TIME_COLUMNS = {
    "messages": ("time_ns",),
    "forged": ("time_ns",),
    "events": ("time_ns",),
    "changes": ("time_ns",),
    "states": ("time_ns",),
    "elections": ("start_ns", "end_ns", "pre_vote_ns"),
    "violations": ("time_ns",),
}


def convert_message_times(connection: sqlite3.Connection, convert: Callable[[int], int]) -> None:
    """Apply ``convert`` to each point in time in a writable database. Durations, such as ``late_ns``, stay."""

    def convert_witnesses(text: str) -> str:
        witnesses = orjson.loads(text)
        for witness in witnesses:
            if "time_ns" in witness:
                witness["time_ns"] = convert(witness["time_ns"])
        return orjson.dumps(witnesses).decode()

    connection.create_function("convert_time", 1, lambda time_ns: None if time_ns is None else convert(time_ns))
    connection.create_function("convert_witnesses", 1, convert_witnesses)
    for table, time_columns in _TIME_COLUMNS.items():
        present = [row[1] for row in connection.execute(f"PRAGMA main.table_info({table})")]
        changes = [f"{column} = convert_time({column})" for column in time_columns if column in present]
        if "witnesses" in present:
            changes.append("witnesses = convert_witnesses(witnesses)")
        if changes:
            connection.execute(f"UPDATE main.{table} SET {', '.join(changes)}")
