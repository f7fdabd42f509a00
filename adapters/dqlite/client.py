"""Client for dqlite's wire protocol (dqlite.io, "Wire protocol"; little-endian words of 8 bytes).

PyPI's dqlite-client has no release for this Python version, and raftmon needs only ten of the protocol's requests.
"""

from __future__ import annotations

import contextlib
import struct
import time
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.tcp import connected, received
from raftmon.adapters.outcomes import Row, raise_outcome
from raftmon.setup.errors import RaftmonError

_VERSION = 1
_LEADER, _CLIENT, _OPEN, _EXEC_SQL, _QUERY_SQL = 0, 1, 3, 8, 9
_REMOVE, _DUMP, _CLUSTER, _TRANSFER = 14, 15, 16, 17
_WITHOUT_ROLES, _WITH_ROLES = 0, 1
_FAILURE, _NODE, _NODES, _RESULT, _ROWS, _EMPTY, _FILES = 0, 1, 3, 6, 7, 8, 9
_VOTER = 0
_FLOAT, _TEXT, _NULL = 2, 3, 5
_ROWS_DONE, _ROWS_PART = 0xFFFFFFFFFFFFFFFF, 0xEEEEEEEEEEEEEEEE
_MAX_ANSWER = 64 << 20
_BUSY = 5  # SQLITE_BUSY
_BUSY_PAUSE_S = 0.002
DATABASE = "raftmon"
Address = tuple[str, int]

OUTCOMES = (
    Row("5", "", True, "SQLITE_BUSY: another transaction holds the lock, nothing was written"),
    Row("10250", "", True, "SQLITE_IOERR_NOT_LEADER: refused before it entered the log"),
    Row("1", "no such table", True, "the statement was not carried out"),
    Row("10506", "", False, "SQLITE_IOERR_LEADERSHIP_LOST: it may have entered the log"),
)


def text(value: str) -> bytes:
    """Encode a string for dqlite: terminated by a zero byte, and padded to words."""
    data = value.encode() + b"\0"
    return data + bytes(-len(data) % 8)


def _parameters(values: tuple[str, ...]) -> bytes:
    """Encode a tuple of strings: count, types, then the values, each padded to words."""
    head = bytes([len(values)]) + bytes([_TEXT]) * len(values)
    return head + bytes(-len(head) % 8) + b"".join(map(text, values))


class DqliteConnection:
    """A connection to one node, registered as a client. ``open`` opens the database."""

    def __init__(self, address: Address, deadline: float) -> None:
        self._socket = connected(address, max(0.001, deadline - time.monotonic()))
        self.address = address
        self.database: int | None = None
        self._buffer = b""
        try:
            self._socket.sendall(struct.pack("<Q", _VERSION))
            self.ask(_CLIENT, struct.pack("<Q", 0), deadline)
        except (OSError, ValueError, Indefinite) as error:
            self.close()
            raise Definite(f"no session with {address[0]}, nothing was asked: {error}") from error

    def open(self, deadline: float) -> int:
        """Return the number of the database. The first call opens it."""
        if self.database is None:
            kind, body = self.ask(_OPEN, text(DATABASE) + struct.pack("<Q", 0) + text("volatile"), deadline)
            if kind == _FAILURE:
                code, why = failure(body)
                raise Definite(f"cannot open the database at {self.address[0]}: {code} {why}")
            self.database = int(struct.unpack_from("<I", body)[0])
        return self.database

    def ask(self, kind: int, body: bytes, deadline: float) -> tuple[int, bytes]:
        """Send a request, and return the type and body of its response. Raises OSError or ValueError (too long)."""
        self._socket.settimeout(max(0.001, deadline - time.monotonic()))
        self._socket.sendall(struct.pack("<IBBH", len(body) // 8, kind, 0, 0) + body)
        words, kind, _, _ = struct.unpack("<IBBH", self._take(8, deadline))
        if words * 8 > _MAX_ANSWER:
            raise ValueError(f"an answer of {words * 8} bytes")
        return kind, self._take(words * 8, deadline)

    def _take(self, size: int, deadline: float) -> bytes:
        while len(self._buffer) < size:
            self._buffer += received(self._socket, deadline)
        taken, self._buffer = self._buffer[:size], self._buffer[size:]
        return taken

    def close(self) -> None:
        """Close the connection."""
        with contextlib.suppress(OSError):
            self._socket.close()


class DqliteClient:
    """Sends reads, writes and cas to the leader that a node reports. Only SQLITE_BUSY, a refusal, is repeated."""

    def __init__(self, address: Address, timeout_s: float, *, leader_reads: bool = False) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._leader_reads = leader_reads
        self._kept: DqliteConnection | None = None

    def read(self, key: str) -> Any:
        deadline = time.monotonic() + self._timeout_s
        try:
            if not self._leader_reads:
                self.fence(deadline)
            return self._select(key, deadline)
        except Indefinite as error:
            raise Definite(str(error)) from error  # a failed read changed only the counter

    def fence(self, deadline: float) -> None:
        """Change a counter. Its success proves that this node leads, so that a later query is not stale."""
        self.execute("UPDATE fence SET n = n + 1", (), deadline)

    def write(self, key: str, value: Any) -> None:
        text = orjson.dumps(value).decode()
        sql = "INSERT OR REPLACE INTO kv (key, value) VALUES (?, ?)"
        self.execute(sql, (key, text), time.monotonic() + self._timeout_s)

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. Update the row if it has the expected value, or insert it if None is expected."""
        deadline = time.monotonic() + self._timeout_s
        text = orjson.dumps(new).decode()
        if expected is None:
            changed = self.execute("INSERT OR IGNORE INTO kv (key, value) VALUES (?, ?)", (key, text), deadline)
        else:
            sql = "UPDATE kv SET value = ? WHERE key = ? AND value = ?"
            changed = self.execute(sql, (text, key, orjson.dumps(expected).decode()), deadline)
        if not changed:
            raise Definite(f"{key} was not {expected!r}")

    def make_tables(self) -> None:
        """Create the table of keys, and the counter for linearizable reads, unless they exist."""
        deadline = time.monotonic() + self._timeout_s
        for sql in (
            "CREATE TABLE IF NOT EXISTS kv (key TEXT PRIMARY KEY, value TEXT)",
            "CREATE TABLE IF NOT EXISTS fence (id INTEGER PRIMARY KEY, n INTEGER)",
            "INSERT OR IGNORE INTO fence (id, n) VALUES (1, 0)",
        ):
            self.execute(sql, (), deadline)

    def leader(self) -> str:
        """Return the leader's address as known to the node, or an empty string. Raises Definite without an answer."""
        return _text_at(self._asked(_LEADER, 0, _NODE), 8)[0]

    def _asked(self, request: int, word: int, wanted: int) -> bytes:
        try:
            return _ask(self._address, request, struct.pack("<Q", word), wanted, self._timeout_s)
        except RaftmonError as error:
            raise Definite(str(error)) from error

    def execute(self, sql: str, values: tuple[str, ...], deadline: float) -> int:
        """Execute a statement, and return the number of changed rows."""
        kind, body = self._do(_EXEC_SQL, sql, values, deadline, read=False)
        return int(struct.unpack_from("<QQ", body)[1]) if kind == _RESULT else 0

    def _select(self, key: str, deadline: float) -> Any:
        rows = self.query("SELECT value FROM kv WHERE key = ?", (key,), deadline)
        return orjson.loads(rows[0][0]) if rows and rows[0][0] is not None else None

    def query(self, sql: str, values: tuple[str, ...], deadline: float) -> list[list[Any]]:
        """Return the rows of a SELECT."""
        kind, body = self._do(_QUERY_SQL, sql, values, deadline, read=True)
        if kind != _ROWS:
            raise Definite(f"a query was answered with {kind}")
        return rows_in(body)

    def _do(self, request: int, sql: str, values: tuple[str, ...], deadline: float, *, read: bool) -> tuple[int, bytes]:
        connection = self._leading(deadline)
        try:
            database = connection.open(deadline)
        except (OSError, ValueError, struct.error) as error:
            self.close()
            raise Definite(f"cannot open the database, nothing was asked: {error}") from error
        except Definite:
            self.close()
            raise
        body = struct.pack("<Q", database) + text(sql) + (_parameters(values) if values else bytes(8))
        try:
            kind, answer = connection.ask(request, body, deadline)
            while kind == _FAILURE and failure(answer)[0] == _BUSY and time.monotonic() + _BUSY_PAUSE_S < deadline:
                time.sleep(_BUSY_PAUSE_S)
                kind, answer = connection.ask(request, body, deadline)
        except (OSError, ValueError, struct.error) as error:
            self.close()  # a late response must not be taken for that of the next request
            kind_of_error = Definite if read else Indefinite
            raise kind_of_error(f"sent, but no answer from {connection.address[0]}: {error}") from error
        if kind == _FAILURE:
            self.close()  # the next request finds the leader again
            code, why = failure(answer)
            raise_outcome(OUTCOMES, str(code), why, read=read, cause=OSError(str(code)))
        return kind, answer

    def _leading(self, deadline: float) -> DqliteConnection:
        if self._kept is None:
            host, _, port = (self.leader() or self._leader_of_voters(deadline)).rpartition(":")
            if not host or not port.isdigit():
                raise Definite(f"{self._address[0]} knows no leader, nothing was asked")
            self._kept = DqliteConnection((host, int(port)), deadline)
        return self._kept

    def _leader_of_voters(self, deadline: float) -> str:
        """Return the leader's address as reported by the voters, if this node is a stand-by.

        dqlite reports the leader only to voters, of which there are three. If this node is a voter, the result is
        empty: it knows no leader, and other nodes are not asked instead.
        """
        roles = nodes_in(self._asked(_CLUSTER, _WITH_ROLES, _NODES), roles=True)
        names = [name.rpartition(":") for name, role in roles.items() if role == _VOTER]
        voters = [(host, int(port)) for host, _, port in names]
        for address in voters if self._address not in voters else ():
            with contextlib.suppress(Definite):
                if named := DqliteClient(address, max(0.001, deadline - time.monotonic())).leader():
                    return named
        return ""

    def close(self) -> None:
        if self._kept is not None:
            self._kept.close()
            self._kept = None


def rows_in(body: bytes) -> list[list[Any]]:
    """Return the integers, floats, texts and nulls of a ROWS response.

    It has the number of columns, their names, and for each row the types, of 4 bits each, and the values. Every part is
    padded to words.
    """
    count, place = _word(body, 0), 8
    for _ in range(count):
        _, place = _text_at(body, place)
    rows: list[list[Any]] = []
    while place < len(body) and _word(body, place) not in (_ROWS_DONE, _ROWS_PART):
        types = [body[place + column // 2] >> column % 2 * 4 & 15 for column in range(count)]
        place += (count + 15) // 16 * 8
        row: list[Any] = []
        for kind in types:
            if kind == _TEXT:
                value, place = _text_at(body, place)
                row.append(value)
                continue
            row.append(None if kind == _NULL else struct.unpack_from("<d" if kind == _FLOAT else "<q", body, place)[0])
            place += 8
        rows.append(row)
    return rows


def failure(body: bytes) -> tuple[int, str]:
    """Return the code and message of a FAILURE response."""
    return int(struct.unpack_from("<Q", body)[0]), body[8:].split(b"\0", 1)[0].decode("utf-8", "replace")


def nodes(address: Address, timeout_s: float) -> dict[str, int]:
    """Return ``host:port`` -> id of every node of the cluster, as known to the node at ``address``."""
    return nodes_in(_ask(address, _CLUSTER, struct.pack("<Q", _WITHOUT_ROLES), _NODES, timeout_s))


def remove(leader: Address, node: int, timeout_s: float) -> None:
    """Ask the leader to remove the node with this id from the cluster. Raises RaftmonError if it refuses."""
    _ask(leader, _REMOVE, struct.pack("<Q", node), _EMPTY, timeout_s)


def transfer(leader: Address, to: int, timeout_s: float) -> None:
    """Ask the leader to transfer its leadership to the node with this id. Raises RaftmonError if it refuses."""
    _ask(leader, _TRANSFER, struct.pack("<Q", to), _EMPTY, timeout_s)


def dump(address: Address, timeout_s: float) -> dict[str, bytes]:
    """Return the files of the node's own database. Raises RaftmonError."""
    return files_in(_ask(address, _DUMP, text(DATABASE), _FILES, timeout_s))


def nodes_in(body: bytes, *, roles: bool = False) -> dict[str, int]:
    """Return address -> id of each node in a NODES response, or -> role if it has these too. Raises RaftmonError."""
    found, place = {}, 8
    for _ in range(_word(body, 0)):
        identity = _word(body, place)
        name, place = _text_at(body, place + 8)
        found[name] = _word(body, place) if roles else identity
        place += 8 * roles
    return found


def files_in(body: bytes) -> dict[str, bytes]:
    """Parse a FILES response: count, then name, size and content of each file. Raises RaftmonError if truncated."""
    found, place = {}, 8
    for _ in range(_word(body, 0)):
        name, place = _text_at(body, place)
        size, place = _word(body, place), place + 8
        found[name] = body[place : place + size]
        place += size
        if place > len(body):
            raise RaftmonError(f"dqlite's dump ends in the middle of {name}")
    return found


def _word(body: bytes, place: int) -> int:
    if place + 8 > len(body):
        raise RaftmonError(f"an answer of dqlite is cut short at byte {place}")
    return int(struct.unpack_from("<Q", body, place)[0])


def _text_at(body: bytes, place: int) -> tuple[str, int]:
    """Return the string at offset ``place``, and the offset of the next word."""
    end = body.find(b"\0", place)
    if end < 0:
        raise RaftmonError(f"an answer of dqlite has a text without an end at byte {place}")
    return body[place:end].decode("utf-8", "replace"), place + (end - place) // 8 * 8 + 8


def _ask(address: Address, kind: int, body: bytes, wanted: int, timeout_s: float) -> bytes:
    deadline = time.monotonic() + timeout_s
    connection = DqliteConnection(address, deadline)
    try:
        answered, response = connection.ask(kind, body, deadline)
    except (OSError, ValueError, struct.error) as error:
        raise RaftmonError(f"dqlite at {address[0]} did not answer: {error}") from error
    finally:
        connection.close()
    if answered == _FAILURE:
        code, why = failure(response)
        raise RaftmonError(f"dqlite at {address[0]} refused: {why} ({code})")
    if answered != wanted:
        raise RaftmonError(f"dqlite at {address[0]} answered with {answered}, not {wanted}")
    return response
