"""Gives the operations in each recorded message whole, as a live rule has seen them.

The database cuts long values, and before format 5 it has only the first 16 copies of an entry. The capture has
everything, but decoding it again takes longer than all the rest of a dry run. So the packets are decoded only as far as
a message needs them.
"""

from __future__ import annotations

import sqlite3
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any

from raftmon.monitor.packets.capture_reader import read_capture
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.database.store import KEPT_VALUE
from raftmon.monitor.raft.message import Entry, LoggedOperation, restore_key
from raftmon.monitor.rules.message_view import with_text_bytes
from raftmon.setup.util.deferred_imports import deferred_imports

with deferred_imports():
    from raftmon.monitor.raft.decoder import Decoder

_MOST_PACKETS = 256  # whose messages wait for their rows
_MOST_REMEMBERED = 1 << 16  # entries. A leader may repeat all that a follower has missed, in each append
_OPERATIONS = f"""
    SELECT position, value_size > {KEPT_VALUE}, operation, key, value, request_id, detail FROM entries
    WHERE message = ? ORDER BY position, part
"""


class RecordedEntries:
    """Reads the operations of a database's messages. ``incomplete`` counts the messages that lack some of them."""

    def __init__(self, database: sqlite3.Connection, capture: Path | None, codecs: Sequence[Codec]) -> None:
        self.incomplete = 0
        self._database = database
        self._packets = _DecodedPackets(capture, codecs)
        self._restore = lru_cache(_MOST_REMEMBERED)(_restore_operation)  # every follower gets the same entries

    def read_operations(self, message: sqlite3.Row) -> list[LoggedOperation]:
        """Return the operations in a row of ``messages``. Call it for each row that has entries, in their order."""
        ordinal = self._packets.count_message(message["last_packet"])
        rows = self._database.execute(_OPERATIONS, (message["id"],)).fetchall()
        stored = [self._restore(row[2:]) for row in rows]
        if not any(row[1] for row in rows) and len({row[0] for row in rows}) >= message["entries"]:
            return stored

        if entries := self._packets.find_entries(message["last_packet"], ordinal):
            return [with_text_bytes(operation) for entry in entries for operation in entry.operations]
        self.incomplete += 1
        return stored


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


def _restore_operation(content: tuple[Any, ...]) -> LoggedOperation:
    name, key, value, request_id, detail = content
    operation = LoggedOperation(name, restore_key(key or ""), value or b"", int(request_id or "0", 16), detail or "")
    return with_text_bytes(operation)
