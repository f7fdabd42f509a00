"""dqlite's API for ``raftmon search``: SQL on one table per object."""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from raftmon.adapters.api_spec import ApiObject, RequestKind
from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.sql_tables import SqlTables
from raftmon.adapters.dqlite.adapter import PEER_PORT
from raftmon.adapters.dqlite.client import DATABASE, DqliteClient, dump
from raftmon.setup.topology import Host
from raftmon.setup.util.temporary_folder import temporary_folder

_ASK_S = 4.0
_EXISTS = "1555"  # SQLITE_CONSTRAINT_PRIMARYKEY
_REFUSED = (_EXISTS, "1")
"""The row exists, or the column exists or does not."""
_STATEMENTS = {
    "insert": "INSERT INTO {} (id, v) VALUES (?, ?)",
    "put": "INSERT INTO {} (id, v) VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET v = excluded.v, n = n + 1",
    "update": "UPDATE {} SET v = ?2 WHERE id = ?1",
    "count": "UPDATE {} SET n = n + 1",
    "delete": "DELETE FROM {} WHERE id = ?",
    "truncate": "DELETE FROM {}",
    "add_column": "ALTER TABLE {} ADD COLUMN more INTEGER NOT NULL DEFAULT 5",
    "drop_column": "ALTER TABLE {} DROP COLUMN more",
    "add_index": "CREATE INDEX IF NOT EXISTS {0}v ON {0} (v)",
    "grow": "INSERT INTO {}more (data) VALUES (hex(zeroblob(?)))",
}


class DqliteRequests:
    """A connection to the leader, for one table."""

    def __init__(self, host: Host, table: str) -> None:
        self._client = DqliteClient((host.address, PEER_PORT), _ASK_S)
        self._table = table

    def close(self) -> None:
        """Close the connection."""
        self._client.close()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the rows of a select, else the number of changed rows, or ``["no", error]`` if it was refused."""
        deadline = time.monotonic() + _ASK_S
        values = tuple(str(arguments[name]) for name in ("row", "value", "bytes") if name in arguments)
        try:
            if request == "select":
                return self._select_rows(deadline)
            statement = _STATEMENTS[request].format(self._table)
            return self._client.execute(statement, values[: statement.count("?")], deadline)
        except (Definite, Indefinite) as error:
            code = str(error.__cause__)  # the client passes SQLite's error code as the cause
            if code not in _REFUSED or "no such table" in str(error):
                raise  # a node that has just started may not know the table yet
            return ["no", code]

    def run(self, statement: str) -> None:
        """Execute a statement without values."""
        self._client.execute(statement, (), time.monotonic() + _ASK_S)

    def _select_rows(self, deadline: float) -> dict[str, Any]:
        self._client.fence(deadline)
        rows = self._client.query(f"SELECT id, v, n FROM {self._table}", (), deadline)
        return {str(row): [value, n] for row, value, n in rows}


class DqliteDeclaration(SqlTables):
    """Only the leader answers queries. So a node's own rows are read from a dump of its database."""

    exists = _EXISTS
    requests = {
        **SqlTables.requests,
        "add_column": RequestKind(1),
        "grow": RequestKind(1, {"bytes": [100, 5000, 200_000]}, times=(1, 1, 5)),
    }
    operations = {"transfer": 1}

    def connect(self, host: Host, target: ApiObject) -> DqliteRequests:
        """Return a connection that finds the leader through this node."""
        return DqliteRequests(host, target.name)

    def create(self, client: DqliteRequests, target: ApiObject) -> None:
        """Create the table, and one for data of any size."""
        for statement in (
            f"CREATE TABLE IF NOT EXISTS {target.name} (id INTEGER PRIMARY KEY, v TEXT, n INTEGER NOT NULL DEFAULT 0)",
            f"CREATE TABLE IF NOT EXISTS {target.name}more (data TEXT)",
        ):
            client.run(statement)

    def remove(self, client: DqliteRequests, target: ApiObject) -> None:
        """Drop the tables."""
        for table in (target.name, f"{target.name}more"):
            client.run(f"DROP TABLE IF EXISTS {table}")

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]] | None]:
        """Return the rows and the columns in the node's own files."""
        with temporary_folder("raftmon-dqlite-") as folder:
            for file, data in dump((host.address, PEER_PORT), _ASK_S).items():
                Path(folder, file).write_bytes(data)
            with contextlib.closing(sqlite3.connect(Path(folder, DATABASE))) as database:
                tables = {row[0] for row in database.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")}
                return {name: _read_cells(database, name) if name in tables else None for name in names}


def _read_cells(database: sqlite3.Connection, name: str) -> dict[str, tuple[Any, Any]]:
    """Return a table's rows by id, each as (what the model predicts, what only has to be equal on all nodes).

    The cell ``columns`` has the columns' names, and the size of the companion table for large data.
    """
    cursor = database.execute(f"SELECT * FROM {name}")
    columns = sorted(column[0] for column in cursor.description)
    size = database.execute(f"SELECT count(*), sum(length(data)) FROM {name}more").fetchone()

    cells: dict[str, tuple[Any, Any]] = {}
    for row_id, value, counter, *other_columns in cursor:
        cells[str(row_id)] = ([value, counter], other_columns)
    cells["columns"] = (columns, list(size))
    return cells


API = DqliteDeclaration()
