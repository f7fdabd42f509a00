"""Matches the keys and values of a history with those of log entries.

A key is recorded in hexadecimal unless it is printable. Of a long value, only the first bytes and the size are.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

from raftmon.driver.checkers.wire.checker import same_text, written_value
from raftmon.driver.histories.byte_text import RECORDED_BYTES, recorded_text
from raftmon.driver.histories.history import History, is_pair
from raftmon.driver.histories.operation import Operation
from raftmon.monitor.raft.message import spell_as_recorded


class _RecordedValue(NamedTuple):
    """What the message database has of a long value."""

    beginning: bytes
    size: int


def _encode_as_json(value: Any) -> set[bytes]:
    """Return a value in each common spelling of JSON, because clients and codecs use different libraries."""
    return {
        json.dumps(value, separators=separators, ensure_ascii=escapes, default=str).encode(errors="replace")
        for separators in ((",", ":"), (", ", ": "))
        for escapes in (True, False)
    }


class LongValues:
    """Gives each long value that raftmon's clients wrote one name, in the history and in the log.

    ``pack`` returns what a workload writes for a value of the history, and ``unpack`` is its inverse. Values that have
    the same beginning and size get the same name, so they are compared like one value that was written twice.
    """

    def __init__(self, history: History, pack: Callable[[Any], Any], unpack: Callable[[Any], Any]) -> None:
        self._unpack = unpack
        self._name_of_recorded: dict[tuple[Any, _RecordedValue], Any] = {}  # by key and recorded value
        self._name_of_written: dict[tuple[Any, Any], Any] = {}  # by key and the value's text
        self._keys_with_other_spellings: set[Any] = set()
        self.has_unmatched_spelling = False
        """Whether an entry matches no write, but may be one in a spelling of JSON that is not known here."""

        writes_by_name: dict[tuple[Any, Any], list[Operation]] = defaultdict(list)
        for operation in history:
            if operation.f in ("write", "cas"):
                key = same_text(operation.key)
                value = written_value(operation)
                if (name := self._add(key, value, pack(value))) is not None:
                    writes_by_name[key, name].append(operation)
        self.has_indistinct_failure = any(
            len({same_text(written_value(write)) for write in writes}) > 1 and not all(write.ok for write in writes)
            for writes in writes_by_name.values()
        )
        """Whether a write that did not succeed looks like another one, so that their entries cannot be told apart."""

    def _add(self, key: Any, value: Any, written: Any) -> Any:
        """Note a value of the history and what was ``written`` for it. Return its name, or None if it is short."""
        spellings = _encode_as_json(written)
        has_other_spellings = len(spellings) > 1
        if isinstance(written, str):  # a client may store a text as it is
            spellings.add(written.encode(errors="replace"))
        recorded = [
            _RecordedValue(data[:RECORDED_BYTES], len(data)) for data in sorted(spellings) if len(data) > RECORDED_BYTES
        ]
        if not recorded:
            return None

        if has_other_spellings:
            self._keys_with_other_spellings.add(key)
        name = same_text(value) if written != value else recorded_text(*recorded[0])
        for spelling in recorded:
            name = self._name_of_recorded.setdefault((key, spelling), name)
        self._name_of_written[key, same_text(value)] = name
        return name

    def name_entry(self, key: Any, beginning: bytes, size: int) -> Any:
        """Return the name of an entry's long value. If no client wrote it, no value of the history has this name."""
        name = self._name_of_recorded.get((key, _RecordedValue(beginning, size)))
        if name is not None:
            return name
        self.has_unmatched_spelling |= key in self._keys_with_other_spellings

        # A test does not record the options of its workload, so a padded value is recognized by its beginning alone.
        text = beginning.removeprefix(b'"').decode(errors="replace")
        if not self._name_of_recorded and (unpacked := self._unpack(text)) != text:
            return same_text(unpacked)
        return recorded_text(beginning, size)

    def name_written(self, key: Any, value: Any) -> Any:
        """Return the name of a long value that was written to a key. Other values are returned unchanged."""
        return self._name_of_written.get((same_text(key), same_text(value)), value)

    def rename(self, history: History) -> History:
        """Return the history with the names of long values in place of these values."""

        def rename_values(operation: Operation) -> Operation:
            key = operation.key
            if operation.f == "cas" and is_pair(operation.value):
                value = [self.name_written(key, part) for part in operation.value]
            else:
                value = self.name_written(key, operation.value)
            return replace(operation, value=value, seen=self.name_written(key, operation.seen))

        return history.with_operations(list(map(rename_values, history))) if self._name_of_written else history


class RespelledKeys:
    """The recorded spellings of those keys of a history that are not recorded as they are."""

    def __init__(self, history: History) -> None:
        keys = {same_text(operation.key) for operation in history} - {None}
        self._originals = {recorded: key for key in keys if (recorded := spell_as_recorded(key)) != key}

        # A client may also use a key such as "0x00", which only the values distinguish from a null byte.
        self._twins = keys & self._originals.keys()
        writes = (operation for operation in history if operation.f in ("write", "cas")) if self._twins else ()
        self._written = {(same_text(write.key), same_text(written_value(write))) for write in writes}

    def __contains__(self, recorded: object) -> bool:
        return recorded in self._originals

    def find(self, recorded: str, value: Any) -> str:
        """Return the history's key for an entry that writes ``value``."""
        is_twin = recorded in self._twins and (recorded, value) in self._written
        return recorded if is_twin else self._originals[recorded]
