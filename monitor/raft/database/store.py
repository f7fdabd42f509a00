"""Writes ``messages.sqlite``, the decoded messages of a run or a capture (schema in docs/reference/formats.md).

In WAL mode, it can be read while it is written. Transactions end at least every 100 ms. Python's sqlite3 writes it, as
apsw was not faster for these rows, and includes its own SQLite.

This file is also compiled where that can be done, with the types in ``_store.pxd``.
"""

from __future__ import annotations

import contextlib
import math
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import orjson

from raftmon.monitor.raft.database.reading import open_store
from raftmon.monitor.raft.database.schema import ENTRY_COLUMNS, INDEXES, KEPT_VALUE, LIVE_INDEXES, RUN_ALIGNMENT, TABLES
from raftmon.monitor.raft.directory import MEMBER_ID, find_member_ids
from raftmon.monitor.raft.fields import RECORDED_FIELDS, SCHEMA_VERSION
from raftmon.monitor.raft.message import merge_effect, text_of
from raftmon.monitor.raft.treatment import Fate, ForgedMessage, RuleEffect, Treatment, parse_treatment
from raftmon.setup.errors import InputError, RaftmonError

if TYPE_CHECKING:  # the compiled version has C types of some of these names
    from raftmon.monitor.raft.cluster_state import ClusterChange, Election
    from raftmon.monitor.raft.decoder import WireEvent
    from raftmon.monitor.raft.message import Channel, Entry, RaftMessage
    from raftmon.monitor.raft.tracker import Tracker
    from raftmon.monitor.raft.violations import Violation

__all__ = ["MessageStore", "open_store", "text_of"]

_TRANSACTION = 50_000  # messages per transaction if there are no readers

_LARGEST = (1 << 63) - 1  # SQLite's limit. A larger number, as in a forged message, is stored as this one
MAX_REMEMBERED = 40_000  # entries. One that is sent again after so many others is stored again
_SEQUENCE_BITS = 32
_ROWS_PER_INSERT = 32  # older versions of SQLite allow 999 parameters
# SQLite binds NaN as NULL. For None, as for a bool, Python's sqlite3 first searches for an adapter, which is slow.
_NULL = math.nan
_UPDATE_FATE = """
    UPDATE messages SET verdict = ?, action = ?, rules = ?, delivered = ?, arrival = ?, late_ns = ?, copies_ns = ?
    WHERE id = ?
"""
_COPIED = {field.stored_name: field.attribute for field in RECORDED_FIELDS if field.attribute}
_read_copied = attrgetter(*_COPIED.values())
_COMPUTED = (
    "id, entries, first_index, last_index, reject, context, snapshot_index, snapshot_term, channel, verdict, "
    "delivered, action, rules"
)

_Run = tuple[int, int, int]
"""Entries of a message with consecutive numbers: the first one's position and number, and the last one's number."""


def _clamp_integer(item: Any) -> Any:
    """Return the value, limited to SQLite's largest integer. Forged messages may exceed it."""
    return min(item, _LARGEST) if isinstance(item, int) else item


def _execute(connection: sqlite3.Connection, statement: str, values: Sequence[Any]) -> None:
    try:
        connection.execute(statement, values)
    except OverflowError:
        connection.execute(statement, tuple(map(_clamp_integer, values)))


class _RowBatch:
    """Inserts rows into a table, many with one statement, which halves their cost. Methods raise sqlite3.Error."""

    def __init__(self, connection: sqlite3.Connection, table: str, columns: str) -> None:
        self._connection = connection
        self._width = columns.count(",") + 1
        self._values: list[Any] = []
        row = f"({', '.join(['?'] * self._width)})"
        # Without OR FAIL, SQLite keeps a journal for each statement, so that it can take back its first rows.
        self._insert_one = f"INSERT OR FAIL INTO {table} ({columns}) VALUES {row}"
        self._insert_many = self._insert_one + f", {row}" * (_ROWS_PER_INSERT - 1)

    def add(self, row: tuple[Any, ...]) -> None:
        """Keep a row, and write the batch if it is full."""
        self._values.extend(row)
        if len(self._values) == self._width * _ROWS_PER_INSERT:
            values = self._values
            self._values = []
            _execute(self._connection, self._insert_many, values)

    def flush(self) -> None:
        """Write the rows that were kept."""
        values = self._values
        self._values = []
        for start in range(0, len(values), self._width):
            _execute(self._connection, self._insert_one, values[start : start + self._width])


def _make_row(
    message_id: int, message: RaftMessage, treatment: Treatment | None, delivered: bool | None
) -> tuple[Any, ...]:
    """Return the columns ``_COMPUTED`` of the table ``messages``, followed by ``_COPIED``."""
    entries = message.entries
    action = None if treatment is None else treatment.action
    computed = (
        message_id,
        len(entries),
        entries[0].index if entries else _NULL,
        entries[-1].index if entries else _NULL,
        1 if message.reject else 0,
        message.context or _NULL,
        message.snapshot_index or _NULL,
        message.snapshot_term or _NULL,
        message.channel.stream,
        _NULL if treatment is None else treatment.text or _NULL,
        _NULL if delivered is None else int(delivered),
        _NULL if action is None else action.value,
        _NULL if treatment is None else treatment.rules or _NULL,
    )
    copied: tuple[Any, ...] = _read_copied(message)
    return computed + copied


def _create_file(path: Path, script: str, meta: Mapping[str, Any]) -> None:
    """Let a database appear complete with its tables and its version, because a reader may open it at once."""
    draft = Path(f"{path}.partial")
    for old in (draft, Path(f"{path}-wal"), Path(f"{path}-shm")):
        old.unlink(missing_ok=True)
    with contextlib.closing(sqlite3.connect(draft, isolation_level=None)) as connection:
        connection.executescript(script)
        for key, value in {"schema_version": SCHEMA_VERSION, **meta}.items():
            connection.execute("INSERT INTO meta VALUES (?, ?)", (key, orjson.dumps(value).decode()))
    draft.replace(path)


class MessageStore:
    """Writes one ``messages.sqlite``. Readers see new messages after the next ``flush``."""

    def __init__(self, path: Path, meta: Mapping[str, Any] | None = None, *, live: bool = True) -> None:
        """Create the file, and replace an existing one. Raises InputError if it cannot be written.

        If ``live``, the cheap indexes are maintained from the start. ``finish`` creates all others.
        """
        try:
            # If it is not live, an incomplete file is neither read nor kept, so no journal has to reach the disk.
            settings = f"PRAGMA synchronous = OFF; PRAGMA journal_mode = {'WAL' if live else 'MEMORY'};"
            _create_file(path, settings + TABLES + (LIVE_INDEXES if live else ""), meta or {})
            self._connection = sqlite3.connect(path, isolation_level=None)
            self._connection.executescript(settings)
        except (sqlite3.Error, OSError) as error:
            raise InputError(f"cannot write {path}: {error}; choose another place with -o") from error

        self.path = path
        self._live = live
        self._message_rows = _RowBatch(self._connection, "messages", ", ".join((_COMPUTED, *_COPIED)))
        entry_columns = f"entry, part, message, position, {ENTRY_COLUMNS}"
        self._entry_rows = _RowBatch(self._connection, "distinct_entries", entry_columns)
        self._run_rows = _RowBatch(self._connection, "entry_runs", "message, position, first_entry, last_entry")
        self._in_transaction = False
        self._committed = 0  # the number of messages at the last COMMIT
        self.messages = 0
        self.waiting = 0  # messages that readers cannot see yet
        self.labels: set[str | None] = set()  # the sources and targets that were written
        self._effects: dict[str, str] = {}  # of operations, by name, as far as codecs report them
        self._entry_numbers: dict[tuple[Any, ...], int] = {}  # by sequence and content
        self._next_numbers: dict[tuple[str, str], int] = {}  # by sequence, which is a group and a kind of messages
        self._recent: dict[tuple[str, str], tuple[tuple[Entry, ...], list[_Run]]] = {}  # of the last long message
        self._queued: list[tuple[str, tuple[Any, ...]]] = []  # (SQL, parameters) for the next COMMIT
        self.ranges: dict[tuple[str, str | None], tuple[int, int]] = {}  # see ``_update_ranges``
        self.skips = False  # whether the entries that were sent to some node have a gap

    def add(self, message: RaftMessage, treatment: Treatment | str | None = None, delivered: bool | None = None) -> int:
        """Write a message, and return its id. Raises RaftmonError.

        ``treatment`` is what the monitor did to it, parsed or as a recorded comment.
        """
        if isinstance(treatment, str):
            treatment = parse_treatment(treatment)
        self.messages = message_id = self.messages + 1
        self.waiting += 1
        try:
            if not self._in_transaction:
                self._begin()
            self.labels.add(message.source)
            self.labels.add(message.target)
            self._message_rows.add(_make_row(message_id, message, treatment, delivered))
            if treatment is not None:
                self._add_rewrite(message_id, treatment)
            if message.entries:
                self._add_entries(message_id, message)
            if message.entries or message.snapshot_index:
                self._update_ranges(message)
        except sqlite3.Error as error:
            raise self._failure(error) from error
        return message_id

    def _update_ranges(self, message: RaftMessage) -> None:
        """Extend the range of log indexes that the message's receiver has been sent, by entries or by a snapshot.

        A range is (index before the first entry, index of the last). ``skips`` is set if the entries leave a gap.
        """
        receiver = (message.group, message.target)
        previous = last = message.snapshot_index
        if message.entries:
            if message.kind != "MsgApp":
                return  # only appends add their entries to the receiver's log
            previous = message.index or message.entries[0].index - 1
            last = message.entries[-1].index

        first, reached = self.ranges.get(receiver, (previous, last))
        self.skips = self.skips or (previous > reached and not message.snapshot_index)
        self.ranges[receiver] = first, max(last, reached)

    def _add_entries(self, message_id: int, message: RaftMessage) -> None:
        """Write the runs of a message's entries, and those entries that are new."""
        entries = message.entries
        sequence = (message.group, message.kind)  # each has its own numbers, so that others do not break its runs
        # A leader may repeat thousands of entries with each new one. They are the same objects then (see raftpb).
        earlier, runs = self._recent.get(sequence) or ((), [])
        if not (earlier and entries[0] is earlier[0] and entries[0].index and entries[: len(earlier)] == earlier):
            earlier, runs = (), []

        for position in range(len(earlier), len(entries)):
            number = self._number_entry(message_id, position, entries[position], sequence)
            if runs and number % RUN_ALIGNMENT and runs[-1][1] % RUN_ALIGNMENT == 0 and runs[-1][2] == number - 1:
                runs[-1] = (runs[-1][0], runs[-1][1], number)
            else:
                runs.append((position, number, number))

        for position, first, last in runs:
            self._run_rows.add((message_id, position, first, last))
        if len(entries) > RUN_ALIGNMENT or earlier:
            self._recent = {sequence: (entries, runs)}

    def _number_entry(self, message_id: int, position: int, entry: Entry, sequence: tuple[str, str]) -> int:
        """Return an entry's number, and write it if it is new. A proposal is always new, as it has no index yet."""
        content = (sequence, entry.index, entry.term, entry.type, hash(bytes(entry.data)))
        number = self._entry_numbers.get(content)
        if number is not None:
            return number

        number = self._next_numbers.get(sequence, len(self._next_numbers) << _SEQUENCE_BITS)
        self._next_numbers[sequence] = number + 1
        if entry.index:
            self._entry_numbers[content] = number
            if len(self._entry_numbers) > MAX_REMEMBERED:
                self._entry_numbers = dict(list(self._entry_numbers.items())[MAX_REMEMBERED // 2 :])

        for part, operation in enumerate(entry.reader(entry.type, entry.data)):
            value = operation.value
            if operation.effect:
                merge_effect(self._effects, operation.name, operation.effect)
            row = (
                number,
                part,
                message_id,
                position,
                entry.index,
                entry.term,
                operation.name,
                text_of(operation.key) if operation.key else _NULL,
                value[:KEPT_VALUE] or _NULL,
                len(value),
                f"{operation.request_id:x}" if operation.request_id else _NULL,
                operation.detail or _NULL,
            )
            self._entry_rows.add(row)
        return number

    def forget_entries(self) -> None:
        """Store all entries again when they are next sent. Equal ones may turn out to be of different groups."""
        self._entry_numbers.clear()
        self._recent.clear()

    def _queue(self, table: str, *row: Any, statement: str = "INSERT") -> None:
        self._queued.append((f"{statement} INTO {table} VALUES ({','.join('?' * len(row))})", row))

    def set_fate(
        self,
        message_id: int,
        treatment: Treatment | None,
        delivered: bool | None,
        fate: Fate | None,
        late_ns: int | None,
        copies_ns: Sequence[int],
    ) -> None:
        """Queue an update of what became of a message. The times count from the message's own."""
        treatment = treatment or Treatment()
        action = treatment.action
        row = (
            treatment.text or None,
            None if action is None else action.value,
            treatment.rules or None,
            delivered,
            None if fate is None else fate.value,
            late_ns,
            orjson.dumps(sorted(copies_ns)).decode() if copies_ns else None,
            message_id,
        )
        self._queued.append((_UPDATE_FATE, row))
        self._add_rewrite(message_id, treatment)

    def _add_rewrite(self, message_id: int, treatment: Treatment) -> None:
        """Queue which rule has rewritten a message, if any has."""
        for step in treatment.steps:
            if step.rule and step.effect is RuleEffect.REWRITE:
                self._queue("rewrites", message_id, step.rule, statement="INSERT OR REPLACE")

    def add_forged(self, message: ForgedMessage, time_ns: int, packet: int, delivered: bool) -> None:
        """Queue a forged message. ``packet`` is the one whose comment reports it."""
        *fields, rule = message
        self._queue("forged", None, time_ns, *fields, packet, delivered, rule or None)

    def add_channels(self, channels: Iterable[Channel]) -> None:
        """Queue channels. They replace earlier versions of the same channels."""
        for channel in channels:
            row = (
                channel.stream,
                channel.name,
                channel.system,
                channel.source,
                channel.target,
                channel.source_address,
                channel.target_address,
            )
            self._queue("channels", *row, statement="INSERT OR REPLACE")

    def add_events(self, events: Iterable[WireEvent]) -> None:
        """Queue wire events."""
        for event in events:
            self._queue("events", event.time_ns, event.kind, event.channel.stream, event.text, event.packet)

    def add_changes(self, changes: Iterable[ClusterChange]) -> None:
        """Queue the changes that the tracker detected."""
        for change in changes:
            self._queue(
                "changes", change.time_ns, change.group, change.what, change.node, str(change.value), change.packet
            )

    def add_states(self, time_ns: int, tracker: Tracker) -> None:
        """Queue the state of every node at this time."""
        for group in tracker.groups.values():
            for node in group.nodes.values():
                state = node.term, node.role, node.commit, node.match
                self._queue("states", time_ns, group.name, node.name, *state, group.leader)

    def rename_groups(self, groups: Mapping[int, str]) -> None:
        """Queue a new group for each message, by its id, and the removal of all that was concluded from the old."""
        self._queued += [("UPDATE messages SET grp = ? WHERE id = ?", row[::-1]) for row in groups.items()]
        self._queued += [(f"DELETE FROM {table}", ()) for table in ("changes", "states", "violations")]
        self.skips = True  # the ranges mix the groups

    def add_violation(self, violation: Violation, *, names_group: bool = False) -> None:
        """Queue a violated invariant. With ``names_group``, its sentence ends with its Raft group."""
        sentence = violation.sentence + (f" (group {violation.group})" if names_group and violation.group else "")
        rows = [witness._asdict() for witness in violation.witnesses]
        for row in rows:
            del row["opened_ns"]
        witnesses = orjson.dumps(rows).decode()
        time_ns = violation.witnesses[-1].time_ns
        self._queue("violations", None, time_ns, violation.group, violation.invariant, sentence, witnesses)

    def remove_violation(self, violation: Violation) -> None:
        """Queue the removal of a violation that was added."""
        row = (violation.witnesses[-1].time_ns, violation.invariant, violation.sentence)
        self._queued.append(("DELETE FROM violations WHERE time_ns = ? AND invariant = ? AND instr(sentence, ?)", row))

    def set_meta(self, values: Mapping[str, Any]) -> None:
        """Queue facts about the recording. Values are stored as JSON."""
        for key, value in values.items():
            self._queue("meta", key, orjson.dumps(value).decode(), statement="INSERT OR REPLACE")

    def flush(self) -> None:
        """Write all queued rows, and end the transaction if it is ``live`` or long. Raises RaftmonError."""
        if self._live or self.messages - self._committed >= _TRANSACTION:
            self.settle()
        self.waiting = 0

    def _begin(self) -> None:
        self._connection.execute("BEGIN")
        self._in_transaction = True

    def settle(self) -> None:
        """Write everything and end the transaction, even if there are no readers. Raises RaftmonError if that fails."""
        self.waiting = 0
        if not (self._in_transaction or self._queued):
            return

        try:
            if not self._in_transaction:
                self._begin()
            self._message_rows.flush()
            self._entry_rows.flush()
            self._run_rows.flush()
            for statement, row in self._queued:
                _execute(self._connection, statement, row)
            self._connection.execute("COMMIT")
        except sqlite3.Error as error:
            raise self._failure(error) from error

        self._in_transaction = False
        self._committed = self.messages
        self._queued.clear()

    def _failure(self, error: sqlite3.Error) -> RaftmonError:
        return RaftmonError(f"cannot write {self.path}: {error}")

    def rename_nodes(self, renamed: Mapping[str, str]) -> None:
        """Write everything, and give the nodes the names that are known so far. Raises RaftmonError."""
        self.settle()
        try:
            for old, new in renamed.items():
                self._rename_node(old, new)
        except sqlite3.Error as error:
            raise self._failure(error) from error

    def _rename_node(self, old: str, new: str) -> None:
        """Replace a node's label in all tables. A node whose connections were refused has only channels."""
        columns = [("channels", "source"), ("channels", "target")]
        if old in self.labels:
            columns += [("messages", "source"), ("messages", "target")]
            columns += [("states", "node"), ("states", "leader"), ("changes", "node")]
        for table, column in columns:
            self._connection.execute(f"UPDATE {table} SET {column} = ? WHERE {column} = ?", (new, old))

        if MEMBER_ID.fullmatch(old):
            self._connection.execute(
                "UPDATE violations SET sentence = REPLACE(sentence, ?, ?), witnesses = REPLACE(witnesses, ?, ?)",
                (old, new, old, orjson.dumps(new).decode()[1:-1]),  # the witnesses are JSON
            )

    def _add_member_ids(self, ids: Mapping[str, str]) -> None:
        """Add the columns ``source_id`` and ``target_id``. They are for users' queries, so no reader needs them.

        They are filled only if IDs gave way to names or addresses, because that rewrites every row.
        """
        for side in ("source", "target"):
            self._connection.execute(f"ALTER TABLE messages ADD COLUMN {side}_id TEXT")
        if self.labels.isdisjoint(ids.values()):
            return
        self._connection.execute("CREATE TEMP TABLE ids (name TEXT PRIMARY KEY, id TEXT) WITHOUT ROWID")
        for row in ids.items():
            self._connection.execute("INSERT INTO ids VALUES (?, ?)", row)
        self._connection.execute(
            "UPDATE messages SET source_id = (SELECT id FROM ids WHERE name = source), "
            "target_id = (SELECT id FROM ids WHERE name = target)"
        )

    def finish(self, elections: Iterable[Election], renamed: Mapping[str, str], channels: Iterable[Channel]) -> None:
        """Write the remaining rows, replace the names of nodes that were identified late, and close the file."""
        for election in elections:
            votes = orjson.dumps(sorted(election.votes)).decode()
            candidacy = (
                election.group,
                election.term,
                election.candidate,
                election.start_ns,
                election.cause,
                election.silent_ms,
            )
            self._queue("elections", *candidacy, election.end_ns, election.winner, votes, election.pre_vote_ns)
        self.add_channels(channels)
        if self._effects:
            self.set_meta({"effects": self._effects})
        self.settle()

        try:
            self._connection.executescript(INDEXES if self._live else LIVE_INDEXES + INDEXES)
            self._connection.execute("BEGIN")
            for old, new in renamed.items():
                if old != new:
                    self._rename_node(old, new)

            # A message that was written before its sender or receiver was known gets that of its channel.
            for side in ("source", "target") if None in self.labels else ():  # this reads every message
                self._connection.execute(
                    f"UPDATE messages SET {side} = (SELECT {side} FROM channels WHERE channels.id = messages.channel) "
                    f"WHERE {side} IS NULL"
                )

            self._add_member_ids(find_member_ids(renamed))

            self._connection.execute("COMMIT")
            self._connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            self._connection.close()
        except sqlite3.Error as error:
            raise RaftmonError(f"cannot finish {self.path}: {error}") from error
