"""Client for dqlite's wire protocol (dqlite.io, "Wire protocol"; little-endian words of 8 bytes).

PyPI's dqlite-client has no release for this Python version, and raftmon needs only ten of the protocol's requests.
"""

from __future__ import annotations

import contextlib
import struct
import time
from collections.abc import Sequence
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.clients.tcp import open_connection, receive_bytes
from raftmon.adapters.outcomes import Row, raise_outcome
from raftmon.setup.errors import RaftmonError

_VERSION = 1

_WORD_BYTES = 8
# Types of requests
_LEADER = 0
_CLIENT = 1
_OPEN = 3
_EXEC_SQL = 8
_QUERY_SQL = 9
_REMOVE = 14
_DUMP = 15
_CLUSTER = 16
_TRANSFER = 17

# Formats of the list of nodes
_WITHOUT_ROLES = 0
_WITH_ROLES = 1

# Types of responses
_FAILURE = 0
_NODE = 1
_NODES = 3
_RESULT = 6
_ROWS = 7
_EMPTY = 8
_FILES = 9

_VOTER = 0
_FLOAT = 2
_TEXT = 3
_NULL = 5
_ROWS_DONE = 0xFFFFFFFFFFFFFFFF
_ROWS_PART = 0xEEEEEEEEEEEEEEEE
_MAX_RESPONSE_BYTES = 64 << 20
_BUSY = 5  # SQLITE_BUSY
_BUSY_PAUSE_S = 0.002
_SESSION_S = 1.0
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


def _encode_parameters(values: tuple[str, ...]) -> bytes:
    """Encode a tuple of strings: count, types, then the values, each padded to words."""
    head = bytes([len(values)]) + bytes([_TEXT]) * len(values)
    return head + bytes(-len(head) % 8) + b"".join(map(text, values))


class DqliteConnection:
    """A connection to one node, registered as a client. ``open`` opens the database."""

    def __init__(self, address: Address, deadline: float) -> None:
        self._socket = open_connection(address, max(0.001, deadline - time.monotonic()))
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
            request = text(DATABASE) + struct.pack("<Q", 0) + text("volatile")  # name, flags, SQLite's VFS
            kind, body = self.ask(_OPEN, request, deadline)
            if kind == _FAILURE:
                code, reason = failure(body)
                raise Definite(f"cannot open the database at {self.address[0]}: {code} {reason}")
            self.database = int(struct.unpack_from("<I", body)[0])
        return self.database

    def ask(self, kind: int, body: bytes, deadline: float) -> tuple[int, bytes]:
        """Send a request, and return the type and body of its response. Raises OSError or ValueError (too long)."""
        self._socket.settimeout(max(0.001, deadline - time.monotonic()))
        # A header has the size of the body in words, its type, its schema, and two unused bytes.
        self._socket.sendall(struct.pack("<IBBH", len(body) // _WORD_BYTES, kind, 0, 0) + body)

        words, response_kind, _, _ = struct.unpack("<IBBH", self._receive_exactly(_WORD_BYTES, deadline))
        size = words * _WORD_BYTES
        if size > _MAX_RESPONSE_BYTES:
            raise ValueError(f"an answer of {size} bytes")
        return response_kind, self._receive_exactly(size, deadline)

    def _receive_exactly(self, size: int, deadline: float) -> bytes:
        while len(self._buffer) < size:
            self._buffer += receive_bytes(self._socket, deadline)
        taken = self._buffer[:size]
        self._buffer = self._buffer[size:]
        return taken

    def close(self) -> None:
        """Close the connection."""
        with contextlib.suppress(OSError):
            self._socket.close()


class DqliteClient:
    """Sends reads, writes and cas to the leader that a node reports. Only SQLITE_BUSY, a refusal, is repeated.

    ``members`` are asked for the leader if the node is a spare, which gets no log and so knows no other node.
    """

    def __init__(
        self, address: Address, timeout_s: float, *, leader_reads: bool = False, members: Sequence[Address] = ()
    ) -> None:
        self._address = address
        self._members = members
        self._timeout_s = timeout_s
        self._leader_reads = leader_reads
        self._connection: DqliteConnection | None = None
        self._stays_at_node = False

    def stay_at_node(self) -> None:
        """See ``OneNode``. The client connects at once, because a node that is paused later begins no session."""
        self.close()
        self._stays_at_node = True
        with contextlib.suppress(Definite):
            self._connection = DqliteConnection(self._address, time.monotonic() + min(self._timeout_s, _SESSION_S))

    def read(self, key: str) -> Any:
        deadline = time.monotonic() + self._timeout_s
        try:
            if not self._leader_reads:
                self.fence(deadline)  # a write that proves that the node still leads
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
            raise Definite(f"{key} was not {expected!r}", is_mismatch=self._confirm_lead(deadline), is_conflict=True)

    def _confirm_lead(self, deadline: float) -> bool:
        """Whether the node proves that it leads. A deposed leader also answers a statement that changes no row."""
        if self._leader_reads:
            return False
        try:
            self.fence(deadline)
        except (Definite, Indefinite):
            return False
        return True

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
        return _read_text(self._ask_own_node(_LEADER, 0, _NODE), 8)[0]

    def _ask_own_node(self, request: int, argument: int, response_type: int) -> bytes:
        try:
            return _ask(self._address, request, struct.pack("<Q", argument), response_type, self._timeout_s)
        except RaftmonError as error:
            raise Definite(str(error)) from error

    def execute(self, sql: str, values: tuple[str, ...], deadline: float) -> int:
        """Execute a statement, and return the number of changed rows."""
        kind, body = self._send_statement(_EXEC_SQL, sql, values, deadline, read=False)
        return int(struct.unpack_from("<QQ", body)[1]) if kind == _RESULT else 0

    def _select(self, key: str, deadline: float) -> Any:
        rows = self.query("SELECT value FROM kv WHERE key = ?", (key,), deadline)
        return orjson.loads(rows[0][0]) if rows and rows[0][0] is not None else None

    def query(self, sql: str, values: tuple[str, ...], deadline: float) -> list[list[Any]]:
        """Return the rows of a SELECT."""
        kind, body = self._send_statement(_QUERY_SQL, sql, values, deadline, read=True)
        if kind != _ROWS:
            raise Definite(f"a query was answered with {kind}")
        return rows_in(body)

    def _send_statement(
        self, request: int, sql: str, values: tuple[str, ...], deadline: float, *, read: bool
    ) -> tuple[int, bytes]:
        """Send SQL to the leader, and return the type and body of its response. Raises Definite or Indefinite."""
        connection = self._connect_to_leader(deadline)
        try:
            database = connection.open(deadline)
        except (OSError, ValueError, struct.error) as error:
            self.close()
            raise Definite(f"cannot open the database, nothing was asked: {error}") from error
        except Definite:
            self.close()
            raise

        parameters = _encode_parameters(values) if values else bytes(_WORD_BYTES)
        body = struct.pack("<Q", database) + text(sql) + parameters
        try:
            kind, response = connection.ask(request, body, deadline)
            # SQLITE_BUSY means that nothing was executed, so the statement may be sent again.
            while kind == _FAILURE and failure(response)[0] == _BUSY and time.monotonic() + _BUSY_PAUSE_S < deadline:
                time.sleep(_BUSY_PAUSE_S)
                kind, response = connection.ask(request, body, deadline)
        except (OSError, ValueError, struct.error) as error:
            self.close()  # a late response must not be taken for that of the next request
            kind_of_error = Definite if read else Indefinite
            raise kind_of_error(f"sent, but no answer from {connection.address[0]}: {error}") from error

        if kind == _FAILURE:
            self.close()  # the next request finds the leader again
            code, reason = failure(response)
            raise_outcome(OUTCOMES, str(code), reason, read=read, cause=OSError(str(code)))
        return kind, response

    def _connect_to_leader(self, deadline: float) -> DqliteConnection:
        if self._connection is None and self._stays_at_node:
            self._connection = DqliteConnection(self._address, deadline)
        elif self._connection is None:
            host, _, port = (self.leader() or self._leader_of_voters(deadline)).rpartition(":")
            if not host or not port.isdigit():
                raise Definite(f"{self._address[0]} knows no leader, nothing was asked")
            self._connection = DqliteConnection((host, int(port)), deadline)
        return self._connection

    def _leader_of_voters(self, deadline: float) -> str:
        """Return the leader's address as reported by the voters, if this node is a stand-by or a spare.

        dqlite reports the leader only to voters, of which there are three. If this node is a voter, the result is
        empty: it knows no leader, and other nodes are not asked instead.
        """
        roles = nodes_in(self._ask_own_node(_CLUSTER, _WITH_ROLES, _NODES), roles=True)
        names = [name.rpartition(":") for name, role in roles.items() if role == _VOTER]
        voters = [(host, int(port)) for host, _, port in names]
        if self._address in voters:
            return ""

        for address in voters or self._members:
            with contextlib.suppress(Definite):
                if leader := DqliteClient(address, max(0.001, deadline - time.monotonic())).leader():
                    return leader
        return ""

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None


def rows_in(body: bytes) -> list[list[Any]]:
    """Return the integers, floats, texts and nulls of a ROWS response.

    It has the number of columns, their names, and for each row the types, of 4 bits each, and the values. Every part is
    padded to words.
    """
    column_count = _read_word(body, 0)
    offset = _WORD_BYTES
    for _ in range(column_count):
        _name, offset = _read_text(body, offset)

    rows: list[list[Any]] = []
    while offset < len(body) and _read_word(body, offset) not in (_ROWS_DONE, _ROWS_PART):
        # A row begins with the types of its columns. Each has four bits, so a word holds 16.
        types = [(body[offset + column // 2] >> (column % 2 * 4)) & 0x0F for column in range(column_count)]
        offset += (column_count + 15) // 16 * _WORD_BYTES

        row = []
        for column_type in types:
            value, offset = _read_value(body, offset, column_type)
            row.append(value)
        rows.append(row)
    return rows


def _read_value(body: bytes, offset: int, column_type: int) -> tuple[Any, int]:
    """Return the value of a column, and the offset after it."""
    if column_type == _TEXT:
        return _read_text(body, offset)
    if column_type == _NULL:
        return None, offset + _WORD_BYTES
    (number,) = struct.unpack_from("<d" if column_type == _FLOAT else "<q", body, offset)
    return number, offset + _WORD_BYTES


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
    by_address = {}
    offset = _WORD_BYTES
    node_count = _read_word(body, 0)
    for _ in range(node_count):
        node_id = _read_word(body, offset)
        address, offset = _read_text(body, offset + _WORD_BYTES)
        if roles:
            by_address[address] = _read_word(body, offset)
            offset += _WORD_BYTES
        else:
            by_address[address] = node_id
    return by_address


def files_in(body: bytes) -> dict[str, bytes]:
    """Parse a FILES response: count, then name, size and content of each file. Raises RaftmonError if truncated."""
    files = {}
    offset = _WORD_BYTES
    for _ in range(_read_word(body, 0)):
        name, offset = _read_text(body, offset)
        size = _read_word(body, offset)
        offset += _WORD_BYTES
        files[name] = body[offset : offset + size]
        offset += size
        if offset > len(body):
            raise RaftmonError(f"dqlite's dump ends in the middle of {name}")
    return files


def _read_word(body: bytes, offset: int) -> int:
    if offset + 8 > len(body):
        raise RaftmonError(f"an answer of dqlite is cut short at byte {offset}")
    return int(struct.unpack_from("<Q", body, offset)[0])


def _read_text(body: bytes, offset: int) -> tuple[str, int]:
    """Return the string at ``offset``, and the offset of the next word."""
    end = body.find(b"\0", offset)
    if end < 0:
        raise RaftmonError(f"an answer of dqlite has a text without an end at byte {offset}")
    words = (end - offset) // _WORD_BYTES + 1
    return body[offset:end].decode("utf-8", "replace"), offset + words * _WORD_BYTES


def _ask(address: Address, kind: int, body: bytes, expected_type: int, timeout_s: float) -> bytes:
    """Send one request on a new connection, and return the body of a response of the expected type."""
    deadline = time.monotonic() + timeout_s
    connection = DqliteConnection(address, deadline)
    try:
        response_type, response = connection.ask(kind, body, deadline)
    except (OSError, ValueError, struct.error) as error:
        raise RaftmonError(f"dqlite at {address[0]} did not answer: {error}") from error
    finally:
        connection.close()

    if response_type == _FAILURE:
        code, reason = failure(response)
        raise RaftmonError(f"dqlite at {address[0]} refused: {reason} ({code})")
    if response_type != expected_type:
        raise RaftmonError(f"dqlite at {address[0]} answered with {response_type}, not {expected_type}")
    return response
