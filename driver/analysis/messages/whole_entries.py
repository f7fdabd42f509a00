"""Answers questions about entries of which the database has only a part, from the recording's packets.

The database has only the beginning of a long value, and before format 5 only the first 16 copies of an entry.
"""

from __future__ import annotations

from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from raftmon.driver.quantities import counted
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.query import MESSAGE_TABLES, Filter, first_time, select_forged
from raftmon.monitor.raft.database.where import OpenCondition, parse_open_condition
from raftmon.monitor.raft.filters.parser import FieldComparison
from raftmon.monitor.raft.message import LoggedOperation, MessageHead, restore_key

if TYPE_CHECKING:
    from raftmon.monitor.raft.database.captured_entries import CapturedEntries

_STORED = """
    SELECT position, part, value_size, operation, key, value, request_id, detail FROM entries WHERE message = ?
    ORDER BY position, part
"""

Operations = dict[tuple[int, int], LoggedOperation]
"""The operations of a message, by the ``position`` of their entry and their ``part`` in it."""


class Decision(NamedTuple):
    """A filter that the database can evaluate alone, and the ids of the messages that it may wrongly leave out."""

    filter: Filter
    undecided: list[int]


def describe_undecided(count: int) -> str:
    """Return the sentence for messages of which it is unknown whether they match."""
    return (
        f"{counted(count, 'message')} may match too: that depends on parts of entries which only the packets have, "
        "and these are missing or need --codec"
    )


class WholeEntries:
    """The entries of a recording, which may still grow. Its packets are decoded only if the database cannot tell."""

    def __init__(self, recording: Recording) -> None:
        self._recording = recording
        self._database = recording.messages
        self._lacks_copies = not self._database.execute(
            "SELECT 1 FROM sqlite_master WHERE name = 'entry_runs'"
        ).fetchone()
        self._results: dict[tuple[str, int], dict[str, bool | None]] = {}  # by filter and message; a test polls

    @cached_property
    def _captured(self) -> CapturedEntries:
        from raftmon.monitor.raft.database.captured_entries import CapturedEntries

        capture = self._recording.capture
        return CapturedEntries(self._database, capture, self._recording.codecs if capture else ())

    def decide(self, wanted: Filter, zero_ns: int | None, limit: int | None = None) -> Decision:
        """Evaluate a filter on whole entries, until ``limit`` messages match. Raises InputError if it is invalid."""
        condition = None if wanted.where is None else parse_open_condition(wanted.where, self._lacks_copies)
        if wanted.where is None or condition is None:
            return Decision(wanted, [])

        others = replace(wanted, where=None).condition(first_time(self._database) if zero_ns is None else zero_ns)
        parameters = others.parameters | condition.parameters
        select = f"SELECT m.id, {condition.sql} FROM {MESSAGE_TABLES} WHERE"
        candidates = f"{select} {others.sql} AND ({condition.sql}) IS NOT FALSE ORDER BY m.id"
        matching: list[int] = []
        undecided: list[int] = []
        for message, holds in self._database.execute(candidates, parameters):
            if len(matching) == limit:
                break
            if holds is None:
                known = self._compare(wanted.where, condition, message) | {"id": message}
                _, holds = self._database.execute(f"{select} m.id = :id", parameters | known).fetchone()
            if holds is None:
                undecided.append(message)
            elif holds:
                matching.append(message)

        forged = [row["id"] for row in select_forged(self._database, wanted, zero_ns)]  # they have no entries
        return Decision(replace(wanted, where=None, ids=(*forged, *matching)), undecided)

    def _compare(self, where: str, condition: OpenCondition, message: int) -> dict[str, bool | None]:
        """Return the results of a condition's open comparisons for a message. None if the packets lack it."""
        if (where, message) not in self._results:
            needs_values = {comparison.field == "value" for comparison in condition.comparisons.values()}
            operations = {needs: self.read_operations(message, with_values=needs) for needs in needs_values}
            self._results[where, message] = {
                name: _evaluate(comparison, operations[comparison.field == "value"])
                for name, comparison in condition.comparisons.items()
            }
        return self._results[where, message]

    def read_operations(self, message: int, *, with_values: bool = True) -> Operations | None:
        """Return all operations of the message with this id, or None if that needs packets which are missing.

        Unless ``with_values`` is set, long values may be cut.
        """
        stored: Operations = {}
        sizes = {}
        for position, part, size, name, key, value, request, detail in self._database.execute(_STORED, (message,)):
            request_id = int(request or "0", 16)
            stored[position, part] = LoggedOperation(
                name, restore_key(key or ""), value or b"", request_id, detail or ""
            )
            sizes[position, part] = size
        (entries,) = self._database.execute("SELECT entries FROM messages WHERE id = ?", (message,)).fetchone()
        is_cut = with_values and any(len(stored[place].value) < size for place, size in sizes.items())
        if not is_cut and len({position for position, _ in stored}) == entries:
            return stored

        captured_entries = self._captured.find_entries(message)
        captured = {
            (position, part): operation
            for position, entry in enumerate(captured_entries)
            for part, operation in enumerate(entry.operations)
        }
        # Another codec than the recorder's may read other operations from the same bytes.
        is_same = len(captured_entries) == entries and all(
            place in captured
            and len(captured[place].value) == sizes[place]
            and captured[place].value.startswith(operation.value)
            for place, operation in stored.items()
        )
        if not is_same:
            return None
        # A codec may name a key by what earlier entries said, which it has not been asked to read this time.
        return captured | {place: replace(stored[place], value=captured[place].value) for place in stored}


def _evaluate(comparison: FieldComparison, operations: Operations | None) -> bool | None:
    """Return the result of a comparison as a rule would find it, or None without operations."""
    from raftmon.monitor.dry_run.samples import add_operations  # these import the rule engine
    from raftmon.monitor.rules.conditions.messages import TextField, head_test

    if operations is None:
        return None
    head = MessageHead("", "")
    add_operations(head, list(operations.values()))
    return head_test(TextField(comparison.field, comparison.operator, comparison.values))(head)
