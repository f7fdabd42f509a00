"""Compares the names in a query with those in the recording, so that a typo does not look like an empty result."""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from functools import cached_property

from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import (
    is_finished,
    list_connected_nodes,
    list_entry_operations,
    list_message_nodes,
    list_systems,
    read_member_names,
    select_values,
)
from raftmon.monitor.raft.directory import MEMBER_ID
from raftmon.setup.errors import InputError
from raftmon.setup.util.numeric_order import sort_numerically

_READERS: dict[str, Callable[[sqlite3.Connection], list[str]]] = {
    "op": list_entry_operations,
    "channel": lambda wire: select_values(wire, "SELECT DISTINCT name FROM channels"),
    "system": list_systems,
    "group": lambda wire: select_values(wire, "SELECT DISTINCT grp FROM messages"),
    "rule": lambda wire: "+".join(select_values(wire, "SELECT DISTINCT rules FROM messages")).split("+"),
    "verdict": lambda wire: select_values(wire, "SELECT DISTINCT verdict FROM messages"),
}
_LISTED_VALUES = 20


def describe_absent_value(field: str, value: str, recorded: list[str], noun: str) -> str | None:
    """Return a sentence if a value is not among the ``recorded`` ones in any letter case. ``noun`` has that field."""
    if not value or value.lower() in map(str.lower, recorded):
        return None
    listed = ", ".join(recorded[:_LISTED_VALUES]) + (", …" if len(recorded) > _LISTED_VALUES else "")
    return f"no {noun} has {field} = {value!r} (recorded: {listed or 'none'})"


class RecordedNames:
    """The nodes, operations and other names of a recording. Each list is read when it is first needed.

    More names may appear in a recording that is not finished, unless the caller says that it ``is_complete``.
    """

    def __init__(self, recording: Recording, note: Callable[[str], None], *, is_complete: bool = False) -> None:
        self._recording = recording
        self._note = note
        self._is_finished = is_complete or is_finished(recording.messages)
        self._values: dict[str, list[str]] = {}
        self._noted_fields: set[str] = set()

    def check(self, field: str, value: str) -> None:
        """Raise InputError for an unknown node. Of another field, note the first value that does not occur.

        That is no error, because a run may simply have had no such operation.
        """
        if field in ("from", "to"):
            self._check_node(value)
        elif field in _READERS and self._is_finished and field not in self._noted_fields:
            if field not in self._values:
                self._values[field] = self._select(_READERS[field])
            if sentence := describe_absent_value(field, value, self._values[field], "message"):
                self._noted_fields.add(field)
                self._note(sentence)

    def _check_node(self, name: str) -> None:
        if name in self._connected_nodes or name in self._configured_hosts:
            return
        if MEMBER_ID.fullmatch(name) and name in read_member_names(self._recording.messages):
            return
        # Messages can name nodes that their connections do not identify.
        nodes = self._select(list_message_nodes)
        if name in nodes or not (self._is_finished or self._configured_hosts):  # more nodes may appear
            return
        known = sort_numerically({*nodes, *self._connected_nodes}) or self._configured_hosts
        if known:
            raise InputError(f"unknown node {name!r} in this record (available: {', '.join(known)})")

    @cached_property
    def _connected_nodes(self) -> list[str]:
        return self._select(list_connected_nodes)

    @cached_property
    def _configured_hosts(self) -> list[str]:
        return sort_numerically({host.name for host in self._recording.monitor_config.hosts})

    def _select(self, read: Callable[[sqlite3.Connection], list[str]]) -> list[str]:
        return sorted(str(value) for value in read(self._recording.messages) if value)
