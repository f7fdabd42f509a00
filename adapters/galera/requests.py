"""Galera's API for ``raftmon search``: SQL on one table per object."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import pymysql

from raftmon.adapters.api_spec import ApiScript
from raftmon.adapters.clients.sql_tables import SqlTables
from raftmon.adapters.galera.client import open_connection
from raftmon.search import ANY, ApiObject, NotDone, RequestKind
from raftmon.setup.topology import Host

_ASK_S = 5.0
_WAITS_FOR_ALL = 7
_DATABASE = "raftmon_search"
_EXISTS = 1062
_NOT_TRUNCATED = 4137
_REFUSED = (_EXISTS, 4119, 4135, _NOT_TRUNCATED)
"""The row exists. A table with versions cannot be altered, cannot get them again, and cannot be truncated."""
_ROLLED_BACK = (1213, 1205, 1047)
"""Deadlock, waited in vain, not in the primary component: the statement had no effect."""
_STATEMENTS = {
    "insert": "INSERT INTO {} (id, v) VALUES (%(row)s, %(value)s)",
    "put": "INSERT INTO {} (id, v) VALUES (%(row)s, %(value)s) ON DUPLICATE KEY UPDATE v = %(value)s, n = n + 1",
    "update": "UPDATE {} SET v = %(value)s WHERE id = %(row)s",
    "count": "UPDATE {} SET n = n + 1",
    "delete": "DELETE FROM {} WHERE id = %(row)s",
    "truncate": "TRUNCATE {}",
    "select": "SELECT id, v, n FROM {}",
    "add_column": "ALTER TABLE {} ADD COLUMN IF NOT EXISTS more ",
    "drop_column": "ALTER TABLE {} DROP PRIMARY KEY, ADD PRIMARY KEY (id), DROP COLUMN IF EXISTS more",
    "add_index": "ALTER TABLE {} ADD INDEX IF NOT EXISTS of_v (v)",
    "add_versions": "ALTER TABLE {} ADD SYSTEM VERSIONING",
}
_TABLE = (
    "CREATE TABLE IF NOT EXISTS {} (id INT PRIMARY KEY, v VARCHAR(40), n INT NOT NULL DEFAULT 0, UNIQUE KEY one (id))"
)
_COLUMNS = ["INT NOT NULL DEFAULT 5", "DATETIME(6) NOT NULL DEFAULT NOW(6)"]
_IN_KEY = ", DROP PRIMARY KEY, ADD PRIMARY KEY (id, more)"


class GaleraRequests:
    """Connection to one node, for one table."""

    def __init__(self, host: Host, table: str, sync_wait: int = _WAITS_FOR_ALL) -> None:
        self._connection = open_connection(host.address, _ASK_S, sync_wait)
        self.table = f"{_DATABASE}.{table}"

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    def run(self, statement: str, values: Mapping[str, Any] | None = None) -> tuple[int, Sequence[Any]]:
        """Execute a statement, and return (number of changed rows, result). Raises NotDone if it was rolled back."""
        with self._connection.cursor() as cursor:
            try:
                cursor.execute(statement.format(self.table), values)
            except pymysql.MySQLError as error:
                if error.args[0] in _ROLLED_BACK:
                    raise NotDone(str(error)) from error
                raise
            return cursor.rowcount, cursor.fetchall()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the rows of a select, else the number of changed rows, or ``["no", error]`` if it was refused."""
        if request == "select":
            _, rows = self.run(_STATEMENTS[request])
            return {str(row_id): [value, counter] for row_id, value, counter in rows}
        try:
            changed_rows, _ = self.run(_statement(request, arguments), arguments)
            return changed_rows
        except pymysql.MySQLError as error:
            if error.args[0] not in _REFUSED:
                raise
            return ["no", error.args[0]]


def _statement(request: str, arguments: Mapping[str, Any]) -> str:
    """Return the SQL of a request. A new column gets its type, and with ``key`` joins the primary key."""
    statement = _STATEMENTS[request]
    if request == "add_column":
        statement += arguments["column"]
        if arguments["key"]:
            statement += _IN_KEY
    return statement


def _read_cells(client: GaleraRequests) -> dict[str, tuple[Any, Any]]:
    """Return a table's rows by id, each as (what the model predicts, what only has to be equal on all nodes)."""
    _, columns = client.run("SHOW COLUMNS FROM {}")  # the client puts in its table's name
    _, definitions = client.run("SHOW CREATE TABLE {}")
    has_versions = "SYSTEM VERSIONING" in definitions[0][1]
    _, rows = client.run("SELECT *, ROW_START FROM {}" if has_versions else "SELECT * FROM {}")

    cells: dict[str, tuple[Any, Any]] = {}
    for row_id, value, counter, *other_columns in rows:
        cells[str(row_id)] = ([value, counter], str(other_columns))
    cells["columns"] = (sorted(name for name, *_ in columns), None)
    return cells


def _line(request: str, arguments: Mapping[str, Any], _times: int) -> str:
    return f"sql({_statement(request, arguments) % {name: repr(value) for name, value in arguments.items()}!r}, s)"


class GaleraDeclaration(SqlTables):
    """A state also has whether the table keeps the versions of its rows."""

    exists = _EXISTS
    replaced = 2
    requests = {
        **SqlTables.requests,
        "add_column": RequestKind(1, {"column": _COLUMNS, "key": [False, True]}, private=True),
        "add_versions": RequestKind(0.5),
    }
    faults = {"kill": 4, "stop": 2, "pause": 2, "cut": 3, "restart": 3, "roll": 1}  # not most nodes
    alarming = r"Inconsistency detected|signal 11|Assertion"
    patience_s = 10.0
    script = ApiScript(
        "pymysql",
        "mariadb-server with Galera as Debian installs them, and PyMySQL; it uses the ports 339x and 45xx of 127.0.0.1",
        _line,
        lambda _shape: f"sql({_TABLE!r}, s)",
        lambda state: state["rows"],
    )

    def connect(self, host: Host, target: ApiObject) -> GaleraRequests:
        """Return a connection to one node, which waits for the others' earlier changes."""
        return GaleraRequests(host, target.name)

    def alarms(self, host: Host) -> list[str]:
        """Return whether the node has left the cluster. It then stays away until it is restarted."""
        with contextlib.closing(GaleraRequests(host, "", sync_wait=0)) as client:
            status = dict(client.run("SHOW STATUS LIKE 'wsrep_connected'")[1])
        return ["it has left the cluster until a restart"] if status.get("wsrep_connected") == "OFF" else []

    def create(self, client: GaleraRequests, target: ApiObject) -> None:
        """Create the table."""
        client.run(f"CREATE DATABASE IF NOT EXISTS {_DATABASE}")
        client.run(_TABLE)

    def remove(self, client: GaleraRequests, target: ApiObject) -> None:
        """Drop the table."""
        client.run("DROP TABLE IF EXISTS {}")

    def contents(self, host: Host, names: Sequence[str]) -> dict[str, dict[str, tuple[Any, Any]] | None]:
        """Return the rows and the columns of one node's tables."""
        with contextlib.closing(GaleraRequests(host, "", sync_wait=0)) as client:
            _, table_rows = client.run(f"SHOW TABLES IN {_DATABASE}")
            existing = {row[0] for row in table_rows}
            tables: dict[str, dict[str, tuple[Any, Any]] | None] = dict.fromkeys(names)
            for name in existing & set(names):
                client.table = f"{_DATABASE}.{name}"
                tables[name] = _read_cells(client)
            return tables

    def model(self, state: dict[str, Any], request: str, arguments: Mapping[str, Any], response: Any) -> Any:
        """Apply a statement to the state, and return the documented response."""
        if request == "add_versions":  # from here on, the table keeps old versions of its rows (SYSTEM VERSIONING)
            state["versions"] = True
        if request == "truncate" and "versions" in state:
            return ["no", _NOT_TRUNCATED]
        documented = super().model(state, request, arguments, response)
        replaces_row = request == "put" and documented == self.replaced
        if replaces_row and "versions" in state:
            return ANY  # versions count as changed rows, too
        return documented


API = GaleraDeclaration()
