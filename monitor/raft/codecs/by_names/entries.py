"""Finds the operations of clients in log entries of an unknown format."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

from raftmon.monitor.raft.message import CONDITIONAL, NO_EFFECT, WRITE, LoggedOperation
from raftmon.setup.util.marked_values import find_marked
from raftmon.setup.util.numbered_keys import name_key

_EXPECTED = re.compile(rb'(?i)"(expect|from|old|prev|compare)\w*\\*": ?\\*"rm[0-9a-f]*x[0-9a-f]+z')
_MAX_VALUES = 100_000
_CACHED_ENTRIES = 1024
_MAELSTROM_EFFECTS = {"write": WRITE, "cas": CONDITIONAL}


def encode_entry(entry: object) -> bytes:
    """Return an entry as JSON that is the same on every node."""
    return json.dumps(entry, sort_keys=True, separators=(",", ":"), default=_format_bytes).encode()


def _format_bytes(value: object) -> str:
    return value.decode("latin-1") if isinstance(value, bytes) else repr(value)


class EntryReader:
    """``read`` is the ``Entry.reader`` for the results of ``encode_entry``."""

    def __init__(self) -> None:
        self._first_entries: dict[tuple[bytes, bytes], int] = {}  # a marked value -> the hash of its first entry
        self.read = lru_cache(maxsize=_CACHED_ENTRIES)(self._read)

    def _read(self, _type: int, data: bytes) -> tuple[LoggedOperation, ...]:
        try:
            return self.read_marked(_type, data) or (_read_unmarked(data),)
        except RecursionError:  # entries are read after their message, where the stack may be deeper
            return (LoggedOperation("opaque", value=data),)

    def read_marked(self, _type: int, data: bytes) -> tuple[LoggedOperation, ...] | None:
        """Return the operations of an entry in any format by its marked values, or None if it has none."""
        # Remove the values in fields such as "expect" or "old", which a compare-and-set does not write.
        without_expected, expected_count = _EXPECTED.subn(b"", data)
        values = list(dict.fromkeys(find_marked(without_expected)))  # distinct (key, value) pairs
        if not values:
            return None

        # The value that a compare-and-set expects was written by an earlier entry.
        entry_hash = hash(data)
        new_values = []
        for pair in values:
            first_entry_hash = self._first_entries.setdefault(pair, entry_hash)
            if first_entry_hash == entry_hash:
                new_values.append(pair)
        while len(self._first_entries) > _MAX_VALUES:
            del self._first_entries[next(iter(self._first_entries))]

        has_one_value_per_key = len({key for key, _ in values}) == len(values)
        if not expected_count and has_one_value_per_key:
            return tuple(LoggedOperation("put", key, value, effect=WRITE) for key, value in values)
        return tuple(LoggedOperation("cas", key, value, effect=CONDITIONAL) for key, value in new_values or values[-1:])


def _read_unmarked(data: bytes) -> LoggedOperation:
    """Return the operation of the first JSON object with a ``key``. Only Maelstrom's write and cas have an effect."""
    for command in _nested_objects(json.loads(data)):
        key = command.get("key")
        if key is None or key == "":
            continue

        name = (name_key(key) if isinstance(key, int) else str(key)).encode(errors="replace")
        function = str(command.get("type"))
        if function in _MAELSTROM_EFFECTS:
            value = command.get("to" if function == "cas" else "value")
            return LoggedOperation(function, name, json.dumps(value).encode(), effect=_MAELSTROM_EFFECTS[function])
        return LoggedOperation("other", name, effect=NO_EFFECT)
    return LoggedOperation("other", effect=NO_EFFECT)


def _nested_objects(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, dict):
        yield {name.lower(): part for name, part in value.items()}
        for part in value.values():
            yield from _nested_objects(part)
