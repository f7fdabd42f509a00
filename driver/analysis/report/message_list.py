"""Packs recorded messages and their entries for the message list of a page. ``web/messages.js`` unpacks them.

A table is a list of blocks. A block is base64 of zlib of the JSON ``{"length": N, "columns": {NAME: COLUMN}}``. A
column is ``{"values": [...]}``, ``{"same": VALUE}``, or ``{"steps": [...]}`` with the differences between neighbours.
"""

from __future__ import annotations

import base64
import math
import sqlite3
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from functools import lru_cache
from itertools import islice
from typing import Any, TypedDict

import numpy as np
import orjson

from raftmon.driver.analysis.messages.arrivals import find_arrival, list_copies_ms, may_be_stopped
from raftmon.driver.analysis.messages.formatting import format_context, format_copies, format_operation
from raftmon.driver.analysis.messages.recorded_names import RecordedNames
from raftmon.driver.analysis.messages.snapshots import format_snapshot, measure_snapshot
from raftmon.driver.analysis.messages.whole_entries import WholeEntries
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import count_messages, read_member_names
from raftmon.monitor.raft.database.query import MESSAGE_COLUMNS, MESSAGE_TABLES, Filter, merge_by_time, select_forged
from raftmon.monitor.raft.database.store import text_of
from raftmon.monitor.raft.database.where import SqlCondition, parse_where
from raftmon.monitor.raft.message import STEADY_KINDS
from raftmon.setup.errors import InputError
from raftmon.setup.process.limits import uncollected

MAX_MESSAGES = 600_000  # browsers limit the height of a list
MAX_LIVE_MESSAGES = 20_000
BLOCK_ROWS = 10_000
_LISTED_RUNS = "FROM entry_runs WHERE message IN (SELECT id FROM listed)"
_LISTED_ENTRIES = f"""
    WITH RECURSIVE carried (entry, last_entry) AS (
        SELECT first_entry, MAX(last_entry) {_LISTED_RUNS} GROUP BY 1
        UNION ALL SELECT entry + 1, last_entry FROM carried WHERE entry < last_entry
    )
    SELECT entry, log_index, term, operation, key, value, detail FROM distinct_entries
    WHERE entry IN (SELECT entry FROM carried) ORDER BY entry, part
"""
_RISING = frozenset(
    {"id", "microseconds", "first_packet", "last_packet", "message", "entry", "first_entry", "last_entry"}
)


class MessageList(TypedDict):
    """The packed tables. They hold ``listed`` of the ``count`` messages that match the filter ``where``.

    ``entries`` has each entry once, and ``runs`` says which of them each message carries, as in the database.
    If the list ``is_excerpt`` of a live run, more messages may match. Counting them would take ever longer.
    Of ``undecided`` further messages, only the missing packets could show whether they match.
    """

    count: int
    listed: int
    where: str
    messages: list[str]
    entries: list[str]
    runs: list[str]
    is_excerpt: bool
    undecided: int


def pack_all_messages(recording: Recording, zero_ns: int) -> MessageList | None:
    """Return ``pack_messages``, or None if the messages cannot be read, or are so many that excerpts must be chosen."""
    try:
        return pack_messages(recording, zero_ns) if count_messages(recording.messages) <= MAX_MESSAGES else None
    except (InputError, sqlite3.Error):
        return None


def pack_messages(
    recording: Recording,
    zero_ns: int,
    moments: Sequence[float] = (),
    *,
    where: str = "",
    live: bool = False,
) -> MessageList:
    """Return the messages that match ``where`` (docs/reference/filters.md), with times that count from ``zero_ns``.

    If there are too many, the list has those around ``moments`` (in s). A ``live`` run has those around the first
    moment, or else the newest. Raises InputError for an invalid filter or an unreadable recording.
    """
    path = recording.database
    if not path.is_file():
        return MessageList(
            count=0, listed=0, where=where, messages=[], entries=[], runs=[], is_excerpt=False, undecided=0
        )

    try:
        with DamageGuard("the list of messages"), closing(recording.open_messages()) as record, uncollected():
            if where:
                names = RecordedNames(recording, lambda _note: None)
                parse_where(where, check_name=names.check)
                wanted, undecided = WholeEntries(recording).decide(Filter(where), zero_ns)
            else:
                wanted, undecided = Filter(), []
            condition = wanted.condition(zero_ns)
            moments_ns = [zero_ns + int(at_s * 1e9) for at_s in moments]
            record.execute("CREATE TEMP TABLE listed (id INTEGER PRIMARY KEY)")
            count = _list_excerpt(record, condition, moments_ns) if live else _list_matching(record, condition)
            if count > MAX_MESSAGES:
                _keep_excerpts(record, moments_ns)

            forged = select_forged(record, wanted, zero_ns)[-MAX_LIVE_MESSAGES:]
            return MessageList(
                count=count + len(forged),
                listed=record.execute("SELECT COUNT(*) FROM listed").fetchone()[0] + len(forged),
                where=where,
                messages=list(_pack_message_blocks(record, forged, zero_ns)),
                entries=list(_pack_entry_blocks(record)),
                runs=list(_pack_run_blocks(record)),
                is_excerpt=live and count == MAX_LIVE_MESSAGES,
                undecided=len(undecided),
            )
    except sqlite3.Error as error:
        raise InputError(f"{path} cannot be read ({error}); decode its capture again") from error
    raise InputError(f"{path} cannot be read; decode its capture again")


def _list_matching(record: sqlite3.Connection, condition: SqlCondition, clauses: str = "") -> int:
    """Put the ids of the matches into the table ``listed``, and count them. ``clauses`` is SQL that narrows them."""
    query = f"INSERT INTO listed SELECT m.id FROM {MESSAGE_TABLES} WHERE ({condition.sql}) {clauses}"
    return record.execute(query, condition.parameters).rowcount


def _list_excerpt(record: sqlite3.Connection, condition: SqlCondition, moments_ns: Sequence[int]) -> int:
    """List the matches around the first of some times, or else the newest matches, and count them."""
    centre = _find_message_at(record, moments_ns[0]) if moments_ns else None
    if centre is None:
        return _list_matching(record, condition, f"ORDER BY m.id DESC LIMIT {MAX_LIVE_MESSAGES}")
    count = _list_matching(record, condition, f"AND m.id >= {centre} ORDER BY m.id LIMIT {MAX_LIVE_MESSAGES // 2}")
    count += _list_matching(
        record, condition, f"AND m.id < {centre} ORDER BY m.id DESC LIMIT {MAX_LIVE_MESSAGES - count}"
    )
    # Near the run's start, the later messages get the room that is left.
    later = f"AND m.id > (SELECT MAX(id) FROM listed) ORDER BY m.id LIMIT {MAX_LIVE_MESSAGES - count}"
    return count + _list_matching(record, condition, later)


def _find_message_at(record: sqlite3.Connection, time_ns: int) -> int | None:
    """Return the id of the first message at or after a time, or None."""
    row = record.execute("SELECT id FROM messages WHERE time_ns >= ? ORDER BY time_ns LIMIT 1", (time_ns,)).fetchone()
    return None if row is None else int(row[0])


def _keep_excerpts(record: sqlite3.Connection, moments_ns: Sequence[int]) -> None:
    """Reduce ``listed`` to unusual messages, and to unbroken excerpts at both ends and around the given times."""
    query = (
        f"SELECT id FROM listed JOIN messages USING (id) WHERE kind NOT IN ({', '.join('?' * len(STEADY_KINDS))}) "
        "OR delivered = 0 OR reject = 1 OR action IS NOT NULL"
    )
    unusual = [number for (number,) in record.execute(query, STEADY_KINDS)]
    kept = set(unusual[:: math.ceil(len(unusual) / (MAX_MESSAGES // 3)) or 1])

    centres = set(record.execute("SELECT MIN(id), MAX(id) FROM listed").fetchone())
    for time_ns in moments_ns:
        if (centre := _find_message_at(record, time_ns)) is not None:
            centres.add(centre)

    reach = (MAX_MESSAGES - len(kept)) // (2 * len(centres))
    for centre in centres:
        for side in ("id < ? ORDER BY id DESC", "id >= ? ORDER BY id"):
            query = f"SELECT id FROM listed WHERE {side} LIMIT ?"
            kept.update(number for (number,) in record.execute(query, (centre, reach)))

    record.execute("DELETE FROM listed")
    record.executemany("INSERT INTO listed VALUES (?)", zip(kept))


def _pack_message_blocks(record: sqlite3.Connection, forged: Sequence[sqlite3.Row], zero_ns: int) -> Iterator[str]:
    cursor = record.execute(
        f"SELECT {MESSAGE_COLUMNS} FROM {MESSAGE_TABLES} WHERE m.id IN (SELECT id FROM listed) ORDER BY m.id"
    )
    names = [name for name, *_ in cursor.description]
    merged = merge_by_time(cursor, forged)
    while rows := list(islice(merged, BLOCK_ROWS)):
        columns: dict[str, Sequence[Any]] = dict(zip(names, zip(*rows, strict=True), strict=True))
        columns["stream"] = columns.pop("channel")
        columns["microseconds"] = [(time_ns - zero_ns + 500) // 1000 for time_ns in columns.pop("time_ns")]

        contexts = {context: format_context(context.hex()) for context in set(columns["context"]) if context}
        columns["context"] = list(map(contexts.get, columns["context"]))
        columns["snapshot"] = [
            index and format_snapshot(index, measure_snapshot(record, row))
            for index, row in zip(columns.pop("snapshot_index"), rows, strict=True)
        ]

        candidates = map(may_be_stopped, columns["arrival"], columns["delivered"], columns["action"])
        fates = [find_arrival(row) if may_be else None for row, may_be in zip(rows, candidates, strict=True)]
        columns["arrival"] = [arrival and arrival.fate for arrival in fates]
        columns["late_ms"] = [arrival and round(arrival.late_ns / 1e6) for arrival in fates]
        columns["copies"] = [
            format_copies(list_copies_ms(row)) if copies else ""
            for copies, row in zip(columns.pop("copies_ns"), rows, strict=True)
        ]
        del columns["late_ns"]
        yield pack_block(columns, len(rows))


def _pack_entry_blocks(record: sqlite3.Connection) -> Iterator[str]:
    """Yield a row for each operation in the entries of the listed messages."""
    members = read_member_names(record)

    @lru_cache(maxsize=BLOCK_ROWS)  # an older database has several copies of an entry
    def describe(operation: str, key: str | None, value: bytes | None, detail: str | None) -> str:
        text = text_of(value) if key is not None and value else None
        member = key and members.get(key, key)
        return format_operation({"op": operation, "key": key, "value": text, "detail": detail, "member": member})

    cursor = record.execute(_LISTED_ENTRIES)
    cursor.row_factory = None
    while rows := cursor.fetchmany(BLOCK_ROWS):
        numbers, indexes, terms, operations, keys, values, details = zip(*rows, strict=True)
        texts = list(map(describe, operations, keys, values, details))
        yield pack_block({"entry": numbers, "index": indexes, "term": terms, "key": keys, "text": texts}, len(rows))


def _pack_run_blocks(record: sqlite3.Connection) -> Iterator[str]:
    cursor = record.execute(f"SELECT message, first_entry, last_entry {_LISTED_RUNS} ORDER BY message, position")
    cursor.row_factory = None
    while rows := cursor.fetchmany(BLOCK_ROWS):
        columns = zip(("message", "first_entry", "last_entry"), zip(*rows, strict=True), strict=True)
        yield pack_block(dict(columns), len(rows))


def pack_block(columns: Mapping[str, Sequence[Any]], length: int) -> str:
    """Return a block of a table, whose columns have this length."""
    packed: dict[str, Any] = {}
    for name, values in columns.items():
        if name in _RISING:
            packed[name] = {"steps": np.diff(np.array(values, dtype=np.int64), prepend=0)}
        elif values.count(values[0]) == length:
            packed[name] = {"same": values[0]}
        else:
            packed[name] = {"values": values}

    text = orjson.dumps({"length": length, "columns": packed}, option=orjson.OPT_SERIALIZE_NUMPY)
    return base64.b64encode(zlib.compress(text, 3)).decode()
