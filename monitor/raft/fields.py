"""The fields of a Raft message, each declared once.

The table ``messages`` of the database, filters, JSON, CSV, data frames, tests' messages and the pages all derive from
``RECORDED_FIELDS``. A new field needs a row there, and one in docs/reference/filters.md.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import KW_ONLY, dataclass, field, replace
from decimal import Decimal
from operator import attrgetter
from typing import Any

from raftmon.monitor.raft.message import MessageHead
from raftmon.setup.util.durations import SECONDS_PER_UNIT

SCHEMA_VERSION = 5
"""The format of ``messages.sqlite``. Raise it with each new column, which older databases then show as NULL."""

Value = int | float | bytes
"""A value in a filter. Text is UTF-8, and a flag is 0 or 1."""

BYTES = {"": 1, "B": 1, "kB": 1000, "MB": 1_000_000, "KiB": 1024, "MiB": 1024 * 1024}
TC_BYTES = {"b": 1, "k": 1 << 10, "kb": 1 << 10, "m": 1 << 20, "mb": 1 << 20, "kbit": 1 << 7, "mbit": 1 << 17}
"""The units of tc(8), in any case."""

CONTEXT_BYTES = 8
HEXADECIMAL = re.compile(rb"0x((?:[0-9a-fA-F]{2})*)")


@dataclass(frozen=True, slots=True)
class FilterField:
    """A field as filters compare it.

    - ``type``: ``number``, ``flag``, ``text``, or ``bytes`` for text that can also be written as ``0x00a1``
    - ``sql``: its value in ``messages m``, ``channels c`` or ``entries e``
    - ``read``: returns it from a passing message: a number (None if unknown), or a list of bytes. None if the header of
      a message does not have the field
    - ``of_entries``: whether a message has one value per operation. A comparison holds if it holds for any of them
    - ``units``: the factor of each unit that may follow a number
    - ``ignores_case``: whether it holds names and not data, so that ``op = PUT`` means ``op = put``
    - ``is_list``: whether it holds several names, joined by ``+``. ``=`` holds for any of them
    """

    type: str
    sql: str = ""
    read: Callable[[MessageHead], Any] | None = None
    of_entries: bool = False
    units: Mapping[str, int | Decimal] = field(default_factory=dict)
    ignores_case: bool = False
    is_list: bool = False


@dataclass(frozen=True, slots=True)
class RecordedField:
    """A field of a recorded message. ``name`` is its name in JSON, CSV, data frames and tests.

    - ``definition``: the SQL type of its column in ``messages``. Empty for a column of ``channels``
    - ``filter``: how filters compare it, if they can. Its ``sql`` is needed only if that is more than the column
    - ``column``, ``filter_name``: its names in the database and in filters, if they differ from ``name``
    - ``attribute``: the attribute of a ``RaftMessage`` that the column stores as it is. The store computes the others
    - ``forged``: its value in a row of the table ``forged``, as SQL
    - ``is_listed``: whether listings have it. They show the other fields in a derived form
    """

    name: str
    definition: str
    filter: FilterField | None = None
    _: KW_ONLY
    column: str = ""
    filter_name: str = ""
    attribute: str = ""
    forged: str = "NULL"
    is_listed: bool = True

    @property
    def stored_name(self) -> str:
        """Its name in a row of a query."""
        return self.column or self.name

    @property
    def sql(self) -> str:
        """Its value in ``messages m JOIN channels c``."""
        if self.definition:
            return f"m.{self.stored_name}"
        return "c.name" if self.name == "channel" else f"c.{self.name}"


def _encode(texts: Iterable[str]) -> list[bytes]:
    return [text.encode(errors="surrogateescape") for text in texts]


def _read_values(head: MessageHead) -> list[bytes]:
    return [operation.value for operation in head.logged if operation.value]


def _read_requests(head: MessageHead) -> list[bytes]:
    return [b"%x" % operation.request_id for operation in head.logged if operation.request_id]


def _read_details(head: MessageHead) -> list[bytes]:
    return _encode(operation.detail for operation in head.logged if operation.detail)


def _number(attribute: str) -> FilterField:
    return FilterField("number", read=attrgetter(attribute))


def _name(read: Callable[[MessageHead], str]) -> FilterField:
    return FilterField("text", read=lambda head: _encode([read(head)]), ignores_case=True)


_INTEGER = "INTEGER NOT NULL"

RECORDED_FIELDS: tuple[RecordedField, ...] = (
    RecordedField("id", "INTEGER PRIMARY KEY", forged="-id"),
    RecordedField("time_ns", _INTEGER, attribute="time_ns", forged="time_ns"),
    RecordedField("kind", "TEXT NOT NULL", FilterField("text"), attribute="kind", forged="kind"),
    RecordedField("from", "TEXT", FilterField("text"), column="source", attribute="source", forged="source"),
    RecordedField("to", "TEXT", FilterField("text"), column="target", attribute="target", forged="target"),
    RecordedField("term", _INTEGER, _number("term"), attribute="term", forged="term"),
    RecordedField("log_term", _INTEGER, _number("log_term"), attribute="log_term", forged="log_term"),
    RecordedField("index", _INTEGER, _number("index"), column="log_index", attribute="index", forged="log_index"),
    RecordedField(
        "commit", _INTEGER, _number("commit"), column="commit_index", attribute="commit", forged="commit_index"
    ),
    RecordedField("entries", _INTEGER, _number("entries"), forged="0"),
    RecordedField("first_index", "INTEGER", _number("first_index")),
    RecordedField("last_index", "INTEGER", _number("last_index")),
    RecordedField("reject", _INTEGER, FilterField("flag", read=lambda head: bool(head.reject)), forged="reject"),
    RecordedField(
        "reject_hint",
        _INTEGER,
        FilterField("number", read=lambda head: head.reject_hint or 0),
        filter_name="hint",
        attribute="reject_hint",
        forged="0",
    ),
    RecordedField(
        "context", "BLOB", FilterField("bytes", "COALESCE(m.context, '')", lambda head: [head.context or b""])
    ),
    RecordedField(
        "snapshot_index",
        "INTEGER",
        FilterField("number", "COALESCE(m.snapshot_index, 0)", lambda head: head.snapshot_index or 0),
        filter_name="snapshot",
    ),
    RecordedField("snapshot_term", "INTEGER", FilterField("number", "COALESCE(m.snapshot_term, 0)")),
    RecordedField("group", "TEXT NOT NULL", _name(attrgetter("group")), column="grp", attribute="group", forged="''"),
    RecordedField("channel", "", _name(lambda head: head.channel or head.carrier), forged="'monitor'"),
    RecordedField("system", "", _name(attrgetter("system")), forged="(SELECT system FROM channels LIMIT 1)"),
    RecordedField("first_packet", _INTEGER, attribute="first_packet", forged="packet"),
    RecordedField(
        "last_packet", _INTEGER, FilterField("number"), filter_name="packet", attribute="last_packet", forged="packet"
    ),
    RecordedField(
        "size",
        _INTEGER,
        FilterField("number", read=attrgetter("size"), units=BYTES | TC_BYTES),
        attribute="size",
        forged="0",
    ),
    RecordedField(
        "verdict",
        "TEXT",
        FilterField("text", "COALESCE(m.verdict, '')", ignores_case=True),
        forged="'forged by the monitor'",
    ),
    RecordedField("delivered", "INTEGER", FilterField("flag"), forged="delivered"),
    RecordedField("action", "TEXT", FilterField("text", "COALESCE(m.action, '')"), forged="'forge'"),
    RecordedField("arrival", "TEXT", forged="CASE WHEN NOT delivered THEN 'lost' END"),
    RecordedField("late_ns", "INTEGER", is_listed=False),
    RecordedField("copies_ns", "TEXT", is_listed=False),
    RecordedField(
        "rule", "TEXT", FilterField("text", "COALESCE(m.rules, '')", is_list=True), column="rules", forged="rule"
    ),
)

LISTED_FIELDS = tuple(recorded.name for recorded in RECORDED_FIELDS if recorded.is_listed)

MESSAGE_FIELDS: Mapping[str, FilterField] = {
    **{
        recorded.filter_name or recorded.name: replace(recorded.filter, sql=recorded.filter.sql or recorded.sql)
        for recorded in RECORDED_FIELDS
        if recorded.filter is not None
    },
    "time": FilterField("number", "(m.time_ns - :start_ns) / 1e9", units=SECONDS_PER_UNIT),
    "op": FilterField("text", "e.operation", lambda head: _encode(head.operations), of_entries=True, ignores_case=True),
    "key": FilterField("bytes", "e.key", attrgetter("keys"), of_entries=True),
    "value": FilterField("bytes", "e.value", _read_values, of_entries=True),
    "request": FilterField("text", "e.request_id", _read_requests, of_entries=True, ignores_case=True),
    "detail": FilterField("text", "e.detail", _read_details, of_entries=True),
}
"""The fields of filters: the recorded ones, and those that are computed or belong to entries."""

OTHER_NAMES = {"source": "from", "target": "to", "seconds": "time"} | {
    recorded.name: recorded.filter_name for recorded in RECORDED_FIELDS if recorded.filter_name
}
"""The names that fields have in Python rules and in the output of ``raftmon messages``."""


def expand_values(compared: FilterField, values: Iterable[Value]) -> list[bytes]:
    """Return all byte strings that these values of a text field can mean.

    A number is a context. It means its eight bytes in either order: etcd 3.4 to 3.6 write the id of a read big-endian,
    and the counter of raft 3.7 is little-endian.
    """
    meanings = []
    for value in values:
        if not isinstance(value, bytes):
            big_endian = int(value).to_bytes(CONTEXT_BYTES, "big")
            meanings += [big_endian, big_endian[::-1]]
            continue
        meanings.append(value)
        if compared.type == "bytes" and (match := HEXADECIMAL.fullmatch(value)):
            data = bytes.fromhex(match[1].decode())
            # Keys and values are shown in hexadecimal only if they are not printable, so "0x41" is not the key "A".
            if not compared.of_entries or not data.decode(errors="surrogateescape").isprintable():
                meanings.append(data)
    return meanings
