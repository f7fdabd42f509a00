"""Finds the log entries of a write that a user names by key and value, or by index."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable
from dataclasses import dataclass

from raftmon.driver.analysis.anomalies.collect import RecordedGroup
from raftmon.driver.analysis.messages.whole_entries import WholeEntries, describe_undecided
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.raft.database.contents import list_replicating_groups
from raftmon.monitor.raft.database.query import Filter, select_messages
from raftmon.monitor.raft.database.schema import KEPT_VALUE
from raftmon.monitor.raft.database.store import text_of
from raftmon.setup.errors import InputError

_INDEX = re.compile(r"index:(\d{1,18})")
_READS = ("range", "txn_range", "read", "get")


@dataclass(frozen=True, slots=True, order=True)
class LoggedWrite:
    """An entry, and the ``position`` that it has in the first ``message`` that carried it.

    ``index`` is 0 if the write was proposed to a leader and never replicated.
    """

    message: int
    position: int
    time_ns: int
    group: str
    index: int
    term: int


def find_by_index(connection: sqlite3.Connection, index: int) -> list[LoggedWrite]:
    """Return the entries with this index, of all terms and groups, in the order in which they were sent."""
    query = """
        SELECT MIN(m.id), e.position, m.time_ns, m.grp, e.log_index, e.term
        FROM entries e CROSS JOIN messages m ON m.id = e.message
        WHERE e.log_index = ? AND m.kind = 'MsgApp' GROUP BY m.grp, e.term ORDER BY 1
    """
    return [LoggedWrite(*row) for row in connection.execute(query, (index,))]


def find_by_key(connection: sqlite3.Connection, key: str, value: str | None) -> list[LoggedWrite]:
    """Return the entries that change ``key``, to ``value`` unless that is None, the oldest first."""
    writes = {
        LoggedWrite(row["message"], row["position"], row["time_ns"], group.name, row["log_index"], row["term"])
        for group in _list_groups(connection)
        for row in group.of_key(key)
        if row["operation"] not in _READS and _has_value(row, value)
    }
    return sorted(writes)


def find_proposals(connection: sqlite3.Connection, key: str, value: str | None) -> list[LoggedWrite]:
    """Return the proposals to change ``key`` that followers forwarded to a leader, and that no append carries."""
    query = """
        SELECT m.id, e.position, m.time_ns, m.grp, e.operation, e.value
        FROM entries e JOIN messages m ON m.id = e.message
        WHERE e.key = ?1 AND m.kind = 'MsgProp' AND e.request_id IS NOT NULL AND e.request_id NOT IN (
            SELECT request_id FROM entries WHERE key = ?1 AND log_index > 0 AND request_id IS NOT NULL
        ) ORDER BY m.id
    """
    return [
        LoggedWrite(row["id"], row["position"], row["time_ns"], row["grp"], index=0, term=0)
        for row in connection.execute(query, (key,))
        if row["operation"] not in _READS and _has_value(row, value)
    ]


def _list_groups(connection: sqlite3.Connection) -> list[RecordedGroup]:
    return [RecordedGroup(connection, name) for name in list_replicating_groups(connection)]


def _has_value(row: sqlite3.Row, value: str | None) -> bool:
    """Whether an entry has the value, as far as the database shows. None matches any value."""
    stored = row["value"] or b""
    if value is None or _is_spelled(stored, value):
        return True
    return len(stored) == KEPT_VALUE and value.encode(errors="replace").startswith((stored, stored.strip(b'"')))


def _is_spelled(data: bytes, value: str) -> bool:
    """Whether a text names these bytes: as they are listed, or as a string of JSON."""
    return value == text_of(data) or value.encode(errors="replace") in (data, data.strip(b'"'))


def _has_whole_value(entries: WholeEntries, write: LoggedWrite, value: str) -> bool | None:
    """Whether a write's entry has the value, or its beginning as it is listed. None if only the packets could tell."""
    for with_values in (False, True):
        operations = entries.read_operations(write.message, with_values=with_values)
        if operations is None:
            return None
        if any(place[0] == write.position and _is_spelled(each.value, value) for place, each in operations.items()):
            return True
    return False


def find_write(recording: Recording, text: str, wanted: Filter, note: Callable[[str], None]) -> LoggedWrite:
    """Return the first write that ``text`` names within the times and term of ``wanted``. Raises InputError if none."""
    entries = WholeEntries(recording)
    writes, value = _find_candidates(recording, text)
    matches = [
        write
        for write in writes
        if (wanted.since_ns is None or write.time_ns >= wanted.since_ns)
        and (wanted.until_ns is None or write.time_ns <= wanted.until_ns)
        and wanted.term in (None, write.term)
    ]
    undecided: set[int] = set()
    if wanted.where is not None:
        decision = entries.decide(Filter(wanted.where, ids=tuple(write.message for write in matches)), None)
        undecided.update(decision.undecided)
        carriers = {row["id"] for row in select_messages(recording.messages, decision.filter)}
        matches = [write for write in matches if write.message in carriers]
    if value is not None and len(value.encode(errors="replace")) >= KEPT_VALUE - 1:  # JSON adds a quote
        results = {write: _has_whole_value(entries, write, value) for write in matches}
        undecided.update(write.message for write in matches if results[write] is None)
        matches = [write for write in matches if results[write]]
    if undecided:
        note(f"warning: {describe_undecided(len(undecided))}")
    if not matches:
        raise InputError(
            f"--trace {text}: no recorded message carries such a write. Give KEY, KEY=VALUE, index:N of the log, "
            "op:N of the history or op:slowest; --where 'entries > 0' lists the writes that were sent"
        )
    if len(matches) > 1:
        advice = "select another one with KEY=VALUE, --since, --term or --where 'group = NAME'"
        note(f"this is the first of {len(matches):,} such writes; {advice}")
    return matches[0]


def _find_candidates(recording: Recording, text: str) -> tuple[list[LoggedWrite], str | None]:
    """Return the writes that ``text`` may name, and the value in it."""
    connection = recording.messages
    if index := _INDEX.fullmatch(text):
        return find_by_index(connection, int(index[1])), None

    # A key may contain "=" itself, so each one is tried as the separator.
    readings: list[tuple[str, str | None]] = [(text, None)]
    readings += [(text[: sign.start()], text[sign.end() :]) for sign in re.finditer("=", text)]
    for key, value in readings:
        matches = find_by_key(connection, key, value) + find_proposals(connection, key, value)
        if key and matches:
            return sorted(matches), value
    return [], None
