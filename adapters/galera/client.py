"""One thread's SQL connection to one MariaDB node (PyMySQL). Registers are rows, and each statement is sent once.

A row counts its values (``n``), so every response identifies the value that it saw or wrote. The count after a write is
returned as the statement's insert id.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

import orjson
import pymysql
from pymysql.cursors import Cursor

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.outcomes import Row, raise_outcome

CLIENT_PORT = 3306
_TABLE = "raftmon.registers"
_OUTCOMES = (
    Row("1213", "", True, "deadlock: it lost against a concurrent transaction, and was rolled back"),
    Row("1205", "", True, "timed out waiting for a lock or the cluster: the statement was rolled back"),
    Row("1047", "", True, "the node does not belong to the primary component"),
    Row("1049", "", True, "there is no database yet"),
    Row("1146", "", True, "there is no table yet"),
)
_DUPLICATE = 1062
_SYNCED_UPDATES = 2  # a bit of wsrep_sync_wait
_PUT = (
    f"INSERT INTO {_TABLE} VALUES (%s, %s, LAST_INSERT_ID(1)) "
    "ON DUPLICATE KEY UPDATE v = VALUES(v), n = LAST_INSERT_ID(n + 1)"
)
_T = TypeVar("_T")


def open_connection(address: str, timeout_s: float, sync_wait: int = 0) -> pymysql.Connection[Cursor]:
    """Return a new connection. Raises pymysql.Error or OSError."""
    return pymysql.connect(
        host=address,
        port=CLIENT_PORT,
        user="root",
        autocommit=True,
        connect_timeout=max(1, round(timeout_s)),
        read_timeout=timeout_s,
        write_timeout=timeout_s,
        init_command=f"SET SESSION wsrep_sync_wait={sync_wait}",
        ssl_disabled=True,  # reading certificates takes 0.1 s per connection
    )


def rows(address: str, timeout_s: float, query: str, values: Sequence[Any] | None = None) -> Sequence[Any]:
    """Return the rows of one query, on a separate connection. Raises pymysql.Error or OSError."""
    with contextlib.closing(open_connection(address, timeout_s)) as connection, connection.cursor() as cursor:
        cursor.execute(query, values)
        return cursor.fetchall()


def make_table(address: str, timeout_s: float) -> None:
    """Create the table of registers if it is missing. Raises pymysql.Error or OSError."""
    with contextlib.closing(open_connection(address, timeout_s)) as connection, connection.cursor() as cursor:
        try:
            cursor.execute(f"SELECT n FROM {_TABLE} LIMIT 1")
        except pymysql.Error:
            cursor.execute("CREATE DATABASE IF NOT EXISTS raftmon COLLATE utf8mb4_bin")
            columns = "k VARCHAR(191) PRIMARY KEY, v LONGTEXT NOT NULL, n BIGINT NOT NULL"
            cursor.execute(f"CREATE TABLE IF NOT EXISTS {_TABLE} ({columns})")


class GaleraClient:
    """Registers and transactions through one node. Unless ``sync_wait`` is set, it reads its own data.

    ``key_version`` is the number of values that the key of the last operation had had by then (see ``KeyVersion``).
    """

    def __init__(self, address: str, timeout_s: float, *, sync_wait: int = 0) -> None:
        self.key_version = 0
        self.synced = bool(sync_wait & 1)
        self._address = address
        self._timeout_s = timeout_s
        self._sync_wait = sync_wait
        self._connection: pymysql.Connection[Cursor] | None = None

    def read(self, key: str) -> Any:
        def work(cursor: Cursor) -> Any:
            cursor.execute(f"SELECT v, n FROM {_TABLE} WHERE k = %s", (key,))
            return cursor.fetchone()

        row = self._run_with_cursor(work, read=True)
        if row is None:
            self.key_version = 0
            return None
        value, version = row
        self.key_version = int(version)
        return orjson.loads(value)

    def write(self, key: str, value: Any) -> None:
        """See ``Client``. Insert the row, or update it."""
        self._run_with_cursor(lambda cursor: self._execute_change(cursor, _PUT, (key, _encode(value))))

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. This is an ``UPDATE`` that depends on the value, or an ``INSERT`` if None is expected."""

        def work(cursor: Cursor) -> bool:
            """Return whether the row was changed. LAST_INSERT_ID puts its new version into the response."""
            if expected is not None:
                query = f"UPDATE {_TABLE} SET v = %s, n = LAST_INSERT_ID(n + 1) WHERE k = %s AND v = %s"
                return self._execute_change(cursor, query, (_encode(new), key, _encode(expected)))
            try:
                return self._execute_change(
                    cursor, f"INSERT INTO {_TABLE} VALUES (%s, %s, LAST_INSERT_ID(1))", (key, _encode(new))
                )
            except pymysql.IntegrityError as error:
                if error.args[0] != _DUPLICATE:
                    raise
                return False

        if not self._run_with_cursor(work):
            is_current = bool(self._sync_wait & _SYNCED_UPDATES)  # or the node has compared its own, older value
            raise Definite(f"{key} was not {expected!r}", is_mismatch=is_current, is_conflict=True)

    def read_many(self, keys: Sequence[str]) -> dict[str, Any]:
        """See ``Transactions``. A single ``SELECT`` sees one snapshot."""
        return self._run_with_cursor(lambda cursor: _select_values(cursor, keys), read=True)

    def transact(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        """See ``Transactions``. Lock and compare the rows, write, and commit."""

        def work(cursor: Cursor) -> str:
            """Run the transaction. Return the first key that lacks its expected value, or "" after the commit."""
            try:
                cursor.execute("BEGIN")
                current = _select_values(cursor, sorted({*expected, *writes}), " FOR UPDATE")
                mismatched_key = next((key for key, value in expected.items() if current[key] != value), "")
                if mismatched_key:
                    cursor.execute("ROLLBACK")
                    return mismatched_key
                for key, value in writes.items():
                    cursor.execute(_PUT, (key, _encode(value)))
            except (pymysql.Error, OSError) as error:
                self.close()  # this rolls back
                raise Definite(f"before the commit: {error}") from error
            cursor.execute("COMMIT")
            return ""

        if mismatched_key := self._run_with_cursor(work):
            raise Definite(f"{mismatched_key} was not {expected[mismatched_key]!r}", is_conflict=True)

    def close(self) -> None:
        connection = self._connection
        self._connection = None
        if connection is not None:
            connection._force_close()  # type: ignore[attr-defined]  # a normal close may wait for a node that is gone

    def _execute_change(self, cursor: Cursor, query: str, values: Sequence[Any]) -> bool:
        """Execute a statement, and return whether it changed a row. Store the row's count in ``key_version``."""
        changed = cursor.execute(query, values) > 0
        self.key_version = int(cursor.lastrowid or 0) if changed else 0
        return changed

    def _run_with_cursor(self, work: Callable[[Cursor], _T], *, read: bool = False) -> _T:
        """Return ``work(cursor)``. Raises Definite if certainly nothing was changed, else Indefinite."""
        if self._connection is None:
            try:
                self._connection = open_connection(self._address, self._timeout_s, self._sync_wait)
            except (pymysql.Error, OSError) as error:
                raise Definite(f"not connected, nothing was sent: {error}") from error

        try:
            with self._connection.cursor() as cursor:
                return work(cursor)
        except pymysql.Error as error:
            code = str(error.args[0]) if error.args else ""
            self.close()
            raise_outcome(_OUTCOMES, code, str(error.args[-1] if error.args else error), read=read, cause=error)
        except OSError as error:
            self.close()
            raise (Definite if read else Indefinite)(f"{type(error).__name__}: {error}") from error


def _encode(value: Any) -> str:
    return orjson.dumps(value).decode()


def _select_values(cursor: Cursor, keys: Sequence[str], lock_clause: str = "") -> dict[str, Any]:
    cursor.execute(f"SELECT k, v FROM {_TABLE} WHERE k IN %s{lock_clause}", (tuple(keys),))
    rows = dict(cursor.fetchall())
    return {key: orjson.loads(rows[key]) if key in rows else None for key in keys}
