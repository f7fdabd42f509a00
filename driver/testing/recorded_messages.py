"""The messages of a running cluster, as the objects that tests get."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Any

from raftmon.driver.analysis.logs.grid import LogGrid
from raftmon.driver.analysis.logs.reading import read_logs
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.driver.analysis.messages.recorded_names import RecordedNames
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.monitor.raft.database.query import Filter, first_time, parse_head, select_forged, select_messages
from raftmon.monitor.raft.database.where import parse_where
from raftmon.monitor.raft.message import MessageHead, kinds_asked
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.errors import suggestion

_VERSION = "m.id, m.source, m.target, m.grp, m.verdict, m.arrival, m.late_ns, m.copies_ns"
"""The id of a message, and the columns that show whether the recorder has updated it."""
_COPIED = ("id", "time_ns", "kind", "term", "log_term", "index", "commit", "reject", "group", "size")
_CATCH_UP_S = 30.0
_FLUSH_S = 0.06
"""The recorder reports messages as decoded before it commits them. It has committed those that are this much older."""


@dataclass(frozen=True, slots=True)
class Message:
    """A message that a node sent. It also has every other field of ``raftmon messages --json`` as an attribute, such as
    ``reject_hint``, ``operations``, ``late_ms`` and ``rule``. ``fields`` is that object.

    ``index`` and ``log_term`` name the entry that precedes an append's entries, or the last entry of a candidate.
    ``last_index`` is the last entry of an append, or 0. ``delivered`` is false if a rule dropped or held the message.
    ``size`` is in bytes, without a snapshot's data.
    """

    id: int
    time_ns: int
    kind: str
    source: str
    target: str
    term: int
    log_term: int
    index: int
    commit: int
    last_index: int
    snapshot_index: int
    reject: bool
    delivered: bool
    group: str
    head: MessageHead = field(repr=False, compare=False)
    size: int = 0
    fields: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    def __getattr__(self, name: str) -> Any:
        fields = object.__getattribute__(self, "fields")  # a copy that is being made has none yet
        if name not in fields:
            raise AttributeError(f"a message has no field {name!r}; {suggestion(name, fields)}see its `fields`")
        return fields[name]

    @property
    def entries(self) -> int:
        """The number of its log entries."""
        return self.head.entries or 0

    @property
    def keys(self) -> list[str]:
        """The keys that its entries name, as far as the codec decodes them."""
        return [key.decode() for key in self.head.keys if key]

    def __repr__(self) -> str:
        return f"<{self}>"

    def __str__(self) -> str:
        parts = [f"#{self.id} {self.source}->{self.target} {self.kind} term {self.term}"]
        if self.group:
            parts.append(f"group {self.group}")
        if self.kind in ("MsgVote", "MsgPreVote"):
            parts.append(f"last entry {self.index} of term {self.log_term}")
        if self.last_index:
            parts.append(f"entries {self.index + 1}..{self.last_index} after one of term {self.log_term}")
        elif self.kind in ("MsgApp", "MsgAppResp"):
            parts.append(f"index {self.index}")
        if self.kind in ("MsgApp", "MsgHeartbeat"):
            parts.append(f"commit {self.commit}")
        if self.snapshot_index:
            parts.append(f"snapshot {self.snapshot_index}")
        if self.reject:
            parts.append("rejected")
        elif self.kind.endswith("VoteResp"):
            parts.append("granted")
        return ", ".join(parts)


class LiveMessages:
    """Selects messages of a running cluster with the query of ``raftmon messages``. Each is parsed only once."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._recording = Recording.open(folder)
        self.database = self._recording.messages
        self._reader = MessageReader(self._recording)
        self._names = RecordedNames(self._recording, print)
        self._parsed: dict[sqlite3.Row, Message] = {}  # by ``_VERSION``

    def select(self, wanted: Filter) -> list[Message]:
        """Return the selected messages, also forged ones, oldest first. Raises InputError for an invalid filter."""
        if wanted.where is not None:
            parse_where(wanted.where, check_name=self._names.check)
        zero_ns = self._update_zero()

        versions = list(select_messages(self.database, wanted, zero_ns, _VERSION))
        if unparsed := {version[0]: version for version in versions if version not in self._parsed}:
            self._reader.update_member_ids()
            for row in select_messages(self.database, Filter(ids=tuple(unparsed)), zero_ns):
                self._parsed[unparsed[row["id"]]] = self._parse(row)

        forged = map(self._parse, select_forged(self.database, wanted, zero_ns))
        return sorted([*map(self._parsed.__getitem__, versions), *forged], key=attrgetter("time_ns"))

    def _update_zero(self) -> int:
        """Return second 0. It moves once, when the clients' first operation is recorded."""
        history = self._recording.folder.history
        if self._recording.began_ns is None and history.exists() and history.stat().st_size:
            self._recording = Recording.open(self._folder)
            self._reader.zero_ns = self._recording.zero_ns
            self._parsed.clear()
        return self._reader.zero_ns

    def _parse(self, row: sqlite3.Row) -> Message:
        fields = self._reader.read(row)
        head = parse_head(row)
        head.keys = [(operation["key"] or "").encode() for operation in fields["operations"]]
        head.operations = [operation["op"] for operation in fields["operations"]]
        return Message(
            **{name: fields[name] for name in _COPIED},
            source=fields["from"],
            target=fields["to"],
            last_index=fields["last_index"] or 0,
            snapshot_index=fields["snapshot_index"] or 0,
            delivered=fields["delivered"] is not False,
            head=head,
            fields=fields,
        )


def select_by_filter(folder: Path, where: str | None, kinds: Sequence[str]) -> list[Message]:
    """Return what ``raftmon messages --where --kind`` lists of a running cluster. Raises InputError and NotSetUp."""
    if not await_recorder(folder):
        raise NotSetUp("the recorder is too far behind")
    messages = LiveMessages(folder)
    if not first_time(messages.database):
        raise NotSetUp("no message was decoded: the nodes use TLS, or need a codec")
    return messages.select(Filter(where, kinds_asked(kinds)))


def read_live_logs(folder: Path, seconds: float | None, group: str | None) -> LogGrid:
    """Return ``read_logs`` of a running cluster. Raises InputError and NotSetUp."""
    if not await_recorder(folder):
        raise NotSetUp("the recorder is too far behind")
    return read_logs(Recording.open(folder), seconds, group)


def await_recorder(folder: Path) -> bool:
    """Wait until all messages that were sent so far are recorded. Return False if the recorder is too slow."""
    time.sleep(_FLUSH_S)
    return caught_up(folder, _CATCH_UP_S)
