"""Gives the operations in each recorded message whole, as a live rule has seen them.

The database does not have them whole. It cuts long values, and it stores an entry only with the first messages that
carry it. The capture has everything, but decoding it again takes longer than all the rest of a dry run. So an entry
that was left out is taken from its stored copies, and the packets are decoded only as far as a message needs them.
"""

from __future__ import annotations

import sqlite3
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from functools import cached_property, lru_cache
from itertools import chain, groupby
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.database.store import KEPT_VALUE
from raftmon.monitor.raft.message import Entry, LoggedOperation, restore_key
from raftmon.monitor.rules.message_view import with_text_bytes
from raftmon.setup.util.deferred_imports import deferred_imports
from raftmon.setup.util.grouping import group_pairs

with deferred_imports():
    from raftmon.monitor.raft.decoder import Decoder

_MOST_PACKETS = 256  # whose messages wait for their rows
_MOST_REMEMBERED = 1 << 16  # entries. A leader may repeat all that a follower has missed, in each append
_CONTENT = "operation, key, value, request_id, detail"
_STORED = f"SELECT message, position, value_size > {KEPT_VALUE}, {_CONTENT} FROM entries ORDER BY 1, 2, part"
_COPIES = f"""
    SELECT DISTINCT part, e.term, value_size > {KEPT_VALUE}, {_CONTENT}
    FROM entries e CROSS JOIN messages m ON m.id = e.message WHERE e.log_index = ? AND m.grp = ? ORDER BY part
"""

_Row = tuple[Any, ...]
"""Two columns that depend on the query, whether the value is cut, and ``_CONTENT``."""


class _Beginning(NamedTuple):
    """The first ``entries`` of an append, which were all left out."""

    group: str
    first_index: int
    entries: int
    operations: list[LoggedOperation]


class RecordedEntries:
    """Reads the operations of a database's messages. ``incomplete`` counts the messages that lack some of them."""

    def __init__(self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec]) -> None:
        self.incomplete = 0
        self._database = database
        self._packets = _DecodedPackets(capture, codecs)
        self._stored = groupby(self._select(_STORED), key=itemgetter(0))
        self._next_stored = next(self._stored, None)
        self._restore = lru_cache(_MOST_REMEMBERED)(_restore_operation)  # every follower gets the same entries
        self._recall = lru_cache(_MOST_REMEMBERED)(self._read_copies)
        self._beginning: _Beginning | None = None

    def read_operations(self, message: sqlite3.Row) -> list[LoggedOperation]:
        """Return the operations in a row of ``messages``. Call it for each row that has entries, in their order."""
        ordinal = self._packets.count_message(message["last_packet"])
        rows = self._take_rows(message["id"])
        stored = [self._restore(row[3:]) for row in rows]

        if not any(row[2] for row in rows):
            if len({row[1] for row in rows}) >= message["entries"]:
                return stored
            if (completed := self._complete(message, rows, stored)) is not None:
                return completed

        if entries := self._packets.find_entries(message["last_packet"], ordinal):
            return [with_text_bytes(operation) for entry in entries for operation in entry.operations]
        self.incomplete += 1
        return stored

    def _select(self, query: str, *parameters: object) -> sqlite3.Cursor:
        cursor = self._database.execute(query, parameters)
        cursor.row_factory = None
        return cursor

    def _take_rows(self, message_id: int) -> list[_Row]:
        rows: list[_Row] = []
        while self._next_stored is not None and self._next_stored[0] <= message_id:
            if self._next_stored[0] == message_id:
                rows = list(self._next_stored[1])
            self._next_stored = next(self._stored, None)
        return rows

    def _complete(
        self, message: sqlite3.Row, rows: list[_Row], stored: list[LoggedOperation]
    ) -> list[LoggedOperation] | None:
        """Return the stored operations together with those that were left out, or None if one of these is in doubt."""
        first_index, last_index, group = message["first_index"], message["last_index"], message["grp"]
        if not first_index or last_index - first_index + 1 != message["entries"] or self._has_conflicts:
            return None

        by_position = group_pairs((row[1], operation) for row, operation in zip(rows, stored, strict=True))
        left_out = min(by_position, default=message["entries"])
        operations = self._recall_beginning(group, first_index, left_out)
        if operations is None:
            return None
        for position in range(left_out, message["entries"]):
            of_entry = by_position.get(position) or self._recall(group, first_index + position)
            if not of_entry:
                return None
            operations += of_entry
        return operations

    def _recall_beginning(self, group: str, first_index: int, count: int) -> list[LoggedOperation] | None:
        """Return the operations of so many entries. A leader repeats the same beginning, and it grows each time."""
        if self._beginning is None or self._beginning[:2] != (group, first_index) or self._beginning.entries > count:
            self._beginning = _Beginning(group, first_index, 0, [])
        added = [self._recall(group, first_index + position) for position in range(self._beginning.entries, count)]
        if not all(added):
            return None
        operations = [*self._beginning.operations, *chain.from_iterable(added)]
        self._beginning = _Beginning(group, first_index, count, operations)
        return operations.copy()

    @cached_property
    def _has_conflicts(self) -> bool:
        """Whether some entry was sent with two contents. Then one that was left out may differ from all its copies."""
        return self._select("SELECT 1 FROM violations WHERE invariant = 'log_matching'").fetchone() is not None

    def _read_copies(self, group: str, index: int) -> list[LoggedOperation]:
        """Return the operations at an index of the log. Empty if they are cut, or if several entries had that index."""
        rows = self._select(_COPIES, index, group).fetchall()
        if len({row[0] for row in rows}) < len(rows) or any(row[2] for row in rows):
            return []
        return [self._restore(row[3:]) for row in rows]


class _DecodedPackets:
    """The entries in a capture's messages, by their last packets. It decodes no further than it is asked."""

    def __init__(self, capture: Path | None, codecs: Sequence[Codec]) -> None:
        self._entries: OrderedDict[int, list[tuple[Entry, ...]]] = OrderedDict()
        self._counts: OrderedDict[int, int] = OrderedDict()
        self._steps = iter(()) if capture is None else self._decode(capture, codecs)
        self._last_decoded = 0
        self._last_counted = 0

    def count_message(self, packet: int) -> int:
        """Count a message with entries, and return how many before it have ended in the same packet."""
        ordinal = self._counts.get(packet, 0)
        self._counts[packet] = ordinal + 1
        self._last_counted = max(self._last_counted, packet)
        if len(self._counts) > _MOST_PACKETS:
            self._counts.popitem(last=False)
        return ordinal

    def find_entries(self, packet: int, ordinal: int) -> tuple[Entry, ...]:
        """Return the entries of the message that was counted last. Empty if the capture lacks it."""
        while self._last_decoded < self._last_counted and (number := next(self._steps, None)) is not None:
            self._last_decoded = number
        messages = self._entries.get(packet, ())
        return messages[ordinal] if ordinal < len(messages) else ()

    def _decode(self, capture: Path, codecs: Sequence[Codec]) -> Iterator[int]:
        """Decode one packet at each step, and yield its number."""
        decoder = Decoder(codecs=codecs, forgiving=True)
        for packet in read_capture(capture):
            for message in decoder.add_captured(packet):
                if message.entries:
                    self._entries.setdefault(message.last_packet, []).append(message.entries)
            while len(self._entries) > _MOST_PACKETS:
                self._entries.popitem(last=False)
            yield packet.number


def _restore_operation(content: _Row) -> LoggedOperation:
    name, key, value, request_id, detail = content
    operation = LoggedOperation(name, restore_key(key or ""), value or b"", int(request_id or "0", 16), detail or "")
    return with_text_bytes(operation)
