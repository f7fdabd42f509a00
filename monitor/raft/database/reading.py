"""Opens a ``messages.sqlite`` for reading, and finds a recorded message with all its bytes in the captured packets.

An older database is read as if it had the current columns, through temporary views. Nothing is written, so a read-only
file or one of many gigabytes opens as quickly as any other. Reading a live one requests messages: the recorder then
decodes them at once, else when it has time.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import os
import sqlite3
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from raftmon.monitor.packets.headers import IPV4_HEADER_BYTES, address_pair, locate_transport
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.raft.database.schema import ENTRIES_VIEW, ENTRY_COLUMNS, TABLES
from raftmon.monitor.raft.database.times import convert_message_times
from raftmon.monitor.raft.fields import SCHEMA_VERSION
from raftmon.monitor.raft.message import RaftMessage
from raftmon.monitor.raft.treatment import parse_treatment
from raftmon.setup.errors import InputError
from raftmon.setup.util.format_versions import check_format

if TYPE_CHECKING:
    from raftmon.monitor.raft.codecs.base import Codec

WANTED = "messages.wanted"
"""A file next to ``messages.sqlite`` during the run. Its modification time is that of the last request."""
_REQUEST_INTERVAL_S = 0.3


def want(folder: Path) -> None:
    """Request messages. Does nothing if no recorder works in the folder."""
    with contextlib.suppress(OSError):
        os.utime(folder / WANTED)


def want_at_once(folder: Path, *, is_wanted: bool) -> None:
    """Have the recorder store each message as soon as it gets it, or end that. It notices within 0.1 s."""
    with contextlib.suppress(OSError):
        os.truncate(folder / WANTED, int(is_wanted))


class LiveConnection(sqlite3.Connection):
    """A connection whose queries request current messages from the recorder."""

    folder: Path | None = None
    schema_version = SCHEMA_VERSION
    _last_request_s = 0.0

    def execute(self, sql: str, parameters: Any = (), /) -> sqlite3.Cursor:
        """Run a query, and ask the recorder to store the messages that it still holds."""
        if self.folder is not None and (now_s := time.monotonic()) - self._last_request_s > _REQUEST_INTERVAL_S:
            self._last_request_s = now_s
            want(self.folder)
        return super().execute(sql, parameters)

    def __del__(self) -> None:
        # A reader has nothing to commit, so its owner need not close it.
        with contextlib.suppress(sqlite3.ProgrammingError):  # the file could not be opened
            self.close()


_COMPUTED_ACTION = "CASE WHEN verdict IS NOT NULL THEN action_of(verdict) END"  # for schema 1
_REWRITING_RULE = "CASE WHEN action IS NOT NULL THEN (SELECT rule FROM main.rewrites WHERE message = id) END"  # 4
_ENTRY_TABLES = ("distinct_entries", "entry_runs")
_HAS_UTC = """SELECT 1 FROM meta WHERE key = 'clock' AND value = '"utc"'"""


def open_messages(path: Path) -> contextlib.closing[sqlite3.Connection]:
    """Open a message database, or that of a recording's folder, for a ``with`` block. Raises as ``open_store`` does."""
    return contextlib.closing(open_store(locate_messages(path) if path.is_dir() else path))


def open_empty(wall_offset_ns: int = 0) -> sqlite3.Connection:
    """Return a finished database without messages, in memory. ``wall_offset_ns`` leads from its clock to UTC."""
    connection = _connect(":memory:")
    connection.executescript(TABLES)
    _set_meta(connection, schema_version=SCHEMA_VERSION, finished=True, wall_offset_ns=wall_offset_ns)
    return connection


def _connect(uri: str) -> LiveConnection:
    # The last reference to a connection may go in any thread.
    connection = sqlite3.connect(uri, uri=True, factory=LiveConnection, check_same_thread=False)
    connection.row_factory = sqlite3.Row
    return connection


def _set_meta(connection: sqlite3.Connection, **values: object) -> None:
    with connection:
        rows = [(key, orjson.dumps(value).decode()) for key, value in values.items()]
        connection.executemany("INSERT OR REPLACE INTO meta VALUES (?, ?)", rows)


def open_store(path: Path, wall_offset_ns: int = 0) -> LiveConnection:
    """Return a read-only connection to a ``messages.sqlite``, with access to columns by name.

    ``wall_offset_ns`` leads from a run's clock to UTC. With it, a database that has UTC is read on the run's clock.
    Raises InputError if the file is not such a database, or if a newer raftmon wrote it.
    """
    journal = Path(f"{path}-wal")
    # SQLite shares memory with writers through a file next to the database. If that could not be created, there is no
    # writer.
    has_no_writer = not os.access(path.parent, os.W_OK) and not (journal.exists() and journal.stat().st_size)
    options = "mode=ro&immutable=1" if has_no_writer else "mode=ro"
    try:
        connection = _connect(f"{path.absolute().as_uri()}?{options}")
        connection.folder = path.parent
        connection.execute("PRAGMA temp_store = MEMORY")  # to set this later would remove the temporary views
        row = connection.execute("SELECT value FROM meta WHERE key = 'schema_version'").fetchone()
    except sqlite3.Error as error:
        raise InputError(f"{path} is not a message database ({error}); make one with raftmon decode") from error

    text = "" if row is None else str(row[0])
    connection.schema_version = check_format(path, int(text) if text.isdecimal() else text, SCHEMA_VERSION)
    table = _adapt_or_find_foreign_table(connection)
    if table is not None:
        raise InputError(
            f"{path} is not a message database (its {table} is not raftmon's); make one with raftmon decode"
        )
    if wall_offset_ns and connection.execute(_HAS_UTC).fetchone():
        return _copy_to_run_clock(connection, wall_offset_ns)
    return connection


def _copy_to_run_clock(original: LiveConnection, wall_offset_ns: int) -> LiveConnection:
    """Return a temporary copy with the run's times. A view could subtract the offset, but could not use the indexes."""
    copy = _connect("")
    original.backup(copy)
    convert_message_times(copy, lambda time_ns: time_ns - wall_offset_ns)
    _set_meta(copy, clock="monotonic", wall_offset_ns=wall_offset_ns)
    copy.schema_version = original.schema_version
    _adapt_or_find_foreign_table(copy)
    return copy


@functools.cache
def _columns() -> dict[str, tuple[str, ...]]:
    """Return the columns of each table in the current schema."""
    with contextlib.closing(open_empty()) as empty:
        names = [name for (name,) in empty.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
        return {table: _columns_of(empty, table) for table in names}


def _columns_of(connection: sqlite3.Connection, table: str) -> tuple[str, ...]:
    return tuple(row[1] for row in connection.execute(f"PRAGMA main.table_info({table})"))


def _adapt_or_find_foreign_table(connection: LiveConnection) -> str | None:
    """Compare the tables with the current schema, and return the first that raftmon cannot have created, or None.

    If the database is older, temporary views supply missing columns, and missing tables as empty.
    """
    kinds = dict(connection.execute("SELECT name, type FROM sqlite_master").fetchall())
    has_entry_runs = "distinct_entries" in kinds or connection.schema_version == SCHEMA_VERSION
    for table, columns in _columns().items():
        present = _columns_of(connection, table) if kinds.get(table) == "table" else ()
        if set(columns) <= set(present) or (table in _ENTRY_TABLES and not has_entry_runs):
            continue
        is_not_a_table = table in kinds and not present  # such as a view, which may be endless
        if connection.schema_version == SCHEMA_VERSION or is_not_a_table:
            return table

        if not present:
            connection.execute(f"CREATE TEMP TABLE {table} ({', '.join(columns)})")
        else:
            supply_columns(connection, table)

    if has_entry_runs:
        is_ours = connection.execute("SELECT 1 FROM sqlite_master WHERE sql = ?", (ENTRIES_VIEW,)).fetchone()
    else:
        is_ours = kinds.get("entries", "table") == "table"
        _supply_distinct_entries(connection)
    return None if is_ours else "entries"


def _supply_distinct_entries(connection: sqlite3.Connection) -> None:
    """Show the table ``entries`` of the formats 1 to 4 as today's two tables, in which each copy counts as distinct."""
    columns = f"message, position, part, {ENTRY_COLUMNS}"
    if not _columns_of(connection, "entries"):
        connection.execute(f"CREATE TEMP TABLE entries ({columns})")
    number = "(message << 24) + position"
    connection.execute(f"CREATE TEMP VIEW distinct_entries AS SELECT {number} AS entry, {columns} FROM entries")
    connection.execute(
        f"CREATE TEMP VIEW entry_runs AS SELECT message, position, {number} AS first_entry, {number} AS last_entry "
        "FROM entries WHERE part = 0"
    )


def supply_columns(connection: sqlite3.Connection, table: str, **expressions: str) -> None:
    """Hide a table of an older database behind a view with today's columns, of which ``expressions`` compute some.

    Other missing columns are NULL, but a message's ``action`` follows from its ``verdict``, and its ``rules`` are
    known if they have rewritten it.
    """
    present = _columns_of(connection, table)
    if not present:
        return
    values = dict.fromkeys(_columns()[table], "NULL") | {column: f'"{column}"' for column in present} | expressions
    if table == "messages" and "rules" not in present and _columns_of(connection, "rewrites"):
        values["rules"] = _REWRITING_RULE
    if table == "messages" and "action" not in present and "verdict" in present:
        connection.create_function("action_of", 1, _compute_action, deterministic=True)
        values["action"] = _COMPUTED_ACTION
    if table not in ("meta", *_ENTRY_TABLES):  # they are WITHOUT ROWID
        values["rowid"] = "rowid"
    selected = ", ".join(f'{value} AS "{column}"' for column, value in values.items())
    connection.execute(f"DROP VIEW IF EXISTS temp.{table}")
    connection.execute(f"CREATE TEMP VIEW {table} AS SELECT {selected} FROM main.{table}")


def _compute_action(verdict: object) -> str | None:
    action = parse_treatment(str(verdict)).action
    return None if action is None else action.value


def find_last_id(connection: sqlite3.Connection) -> int:
    """Return the id of the newest message, or 0."""
    return int(connection.execute("SELECT MAX(id) FROM messages").fetchone()[0] or 0)


def read_message(connection: sqlite3.Connection, number: int) -> sqlite3.Row:
    """Return the row of ``messages`` with this id, which must exist."""
    row: sqlite3.Row = connection.execute("SELECT * FROM messages WHERE id = ?", (number,)).fetchone()
    return row


def find_recorded(record: Path, capture: Path, number: int, codecs: Sequence[Codec]) -> RaftMessage:
    """Return message ``number`` (``id`` in ``messages.sqlite``) with its entries and bytes.

    The names of its nodes are those of the database. Only the message's connection is decoded, up to its last packet.
    Raises InputError if there is no such message, or if its packets are not in the capture.
    """
    with open_messages(record) as connection:
        row = connection.execute(
            "SELECT m.*, c.source_address, c.target_address FROM messages m JOIN channels c ON c.id = m.channel "
            "WHERE m.id = ?",
            (number,),
        ).fetchone()
        if row is None:
            last = find_last_id(connection)
            raise InputError(f"there is no message {number}; the record has 1 to {last} (raftmon messages lists them)")

        # Several messages may share their packets. They are decoded in the order of their ids.
        to_skip = connection.execute(
            "SELECT COUNT(*) FROM messages WHERE id < ? AND channel = ? AND first_packet = ? AND last_packet = ?",
            (number, row["channel"], row["first_packet"], row["last_packet"]),
        ).fetchone()[0]

    for message in _decode_candidates(capture, row, codecs):
        if to_skip == 0:
            message.source = row["source"]
            message.target = row["target"]
            return message
        to_skip -= 1
    raise InputError(
        f"the packets of message {number} are not in {capture}: they were not recorded, or are not written yet"
    )


def _decode_candidates(capture: Path, row: sqlite3.Row, codecs: Sequence[Codec]) -> Iterator[RaftMessage]:
    """Yield the messages with the connection, direction, and first and last packet of the row."""
    from raftmon.monitor.packets.capture_reader import read_capture
    from raftmon.monitor.raft.decoder import Decoder

    decoder = Decoder(codecs=codecs, forgiving=True)
    ends = _ends(row)
    for packet in read_capture(capture):
        if packet.number > row["last_packet"]:
            return
        if ends is not None and not _may_be_between(packet.data, ends):
            continue
        for message in decoder.add_captured(packet):
            has_same_packets = (message.first_packet, message.last_packet) == (row["first_packet"], row["last_packet"])
            if has_same_packets and message.channel.source_address == row["source_address"]:
                yield message


def _ends(row: sqlite3.Row) -> frozenset[bytes] | None:
    """Return both ends of the connection, as address and port bytes. None if it is not IPv4."""
    ends = []
    for text in (row["source_address"], row["target_address"]):
        address, _, port = text.rpartition(":")
        try:
            ends.append(ipaddress.IPv4Address(address).packed + int(port).to_bytes(2, "big"))
        except ValueError:
            return None
    return frozenset(ends)


def _may_be_between(data: bytes, ends: frozenset[bytes]) -> bool:
    """Whether a packet may belong to the connection with these ends. True for all that is not IPv4."""
    if len(data) < IPV4_HEADER_BYTES + 4 or data[0] >> 4 != 4:  # too short for the ports, or another IP version
        return True
    addresses = address_pair(data)
    start, _ = locate_transport(data)
    ports = data[start : start + 4]
    source = addresses[:4] + ports[:2]
    target = addresses[4:] + ports[2:]
    return {source, target} == ends
