"""The fields of a Raft message that filters compare, with their locations in a recording and in a passing message."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from decimal import Decimal
from operator import attrgetter
from typing import Any

from raftmon.monitor.raft.message import MessageHead
from raftmon.setup.util.durations import SECONDS_PER_UNIT

Value = int | float | bytes
"""A value in a filter. Text is UTF-8, and a flag is 0 or 1."""

BYTES = {"": 1, "B": 1, "kB": 1000, "MB": 1_000_000, "KiB": 1024, "MiB": 1024 * 1024}
TC_BYTES = {"b": 1, "k": 1 << 10, "kb": 1 << 10, "m": 1 << 20, "mb": 1 << 20, "kbit": 1 << 7, "mbit": 1 << 17}
"""The units of tc(8), in any case."""

CONTEXT_BYTES = 8
HEXADECIMAL = re.compile(rb"0x((?:[0-9a-fA-F]{2})*)")


@dataclass(frozen=True, slots=True)
class FilterField:
    """One field.

    - ``type``: ``number``, ``flag``, ``text``, or ``bytes`` for text that can also be written as ``0x00a1``
    - ``sql``: its value in ``messages m``, ``channels c`` or ``entries e``
    - ``read``: returns it from a passing message: a number (None if unknown), or a list of bytes. None if the header of
      a message does not have the field
    - ``of_entries``: whether a message has one value per operation. A comparison holds if it holds for any of them
    - ``units``: the factor of each unit that may follow a number
    - ``ignores_case``: whether it holds names and not data, so that ``op = PUT`` means ``op = put``
    """

    type: str
    sql: str
    read: Callable[[MessageHead], Any] | None = None
    of_entries: bool = False
    units: Mapping[str, int | Decimal] = field(default_factory=dict)
    ignores_case: bool = False


def _encode(texts: Iterable[str]) -> list[bytes]:
    return [text.encode(errors="surrogateescape") for text in texts]


def _read_values(head: MessageHead) -> list[bytes]:
    return [operation.value for operation in head.logged if operation.value]


def _read_requests(head: MessageHead) -> list[bytes]:
    return [b"%x" % operation.request_id for operation in head.logged if operation.request_id]


def _read_details(head: MessageHead) -> list[bytes]:
    return _encode(operation.detail for operation in head.logged if operation.detail)


MESSAGE_FIELDS: Mapping[str, FilterField] = {
    "kind": FilterField("text", "m.kind"),
    "from": FilterField("text", "m.source"),
    "to": FilterField("text", "m.target"),
    "term": FilterField("number", "m.term", attrgetter("term")),
    "log_term": FilterField("number", "m.log_term", attrgetter("log_term")),
    "index": FilterField("number", "m.log_index", attrgetter("index")),
    "commit": FilterField("number", "m.commit_index", attrgetter("commit")),
    "entries": FilterField("number", "m.entries", attrgetter("entries")),
    "first_index": FilterField("number", "m.first_index", attrgetter("first_index")),
    "last_index": FilterField("number", "m.last_index", attrgetter("last_index")),
    "reject": FilterField("flag", "m.reject", lambda head: bool(head.reject)),
    "hint": FilterField("number", "m.reject_hint", lambda head: head.reject_hint or 0),
    "group": FilterField("text", "m.grp", lambda head: _encode([head.group]), ignores_case=True),
    "channel": FilterField("text", "c.name", lambda head: _encode([head.channel or head.carrier]), ignores_case=True),
    "system": FilterField("text", "c.system", lambda head: _encode([head.system]), ignores_case=True),
    "packet": FilterField("number", "m.last_packet"),
    "size": FilterField("number", "m.size", attrgetter("size"), units=BYTES | TC_BYTES),
    "verdict": FilterField("text", "COALESCE(m.verdict, '')", ignores_case=True),
    "action": FilterField("text", "COALESCE(m.action, '')"),
    "delivered": FilterField("flag", "m.delivered"),
    "context": FilterField("bytes", "COALESCE(m.context, '')", lambda head: [head.context or b""]),
    "snapshot": FilterField("number", "COALESCE(m.snapshot_index, 0)", lambda head: head.snapshot_index or 0),
    "time": FilterField("number", "(m.time_ns - :start_ns) / 1e9", units=SECONDS_PER_UNIT),
    "op": FilterField("text", "e.operation", lambda head: _encode(head.operations), of_entries=True, ignores_case=True),
    "key": FilterField("bytes", "e.key", attrgetter("keys"), of_entries=True),
    "value": FilterField("bytes", "e.value", _read_values, of_entries=True),
    "request": FilterField("text", "e.request_id", _read_requests, of_entries=True, ignores_case=True),
    "detail": FilterField("text", "e.detail", _read_details, of_entries=True),
}

OTHER_NAMES = {"source": "from", "target": "to", "seconds": "time", "reject_hint": "hint", "snapshot_index": "snapshot"}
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
