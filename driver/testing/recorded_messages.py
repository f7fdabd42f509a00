"""The messages of a running cluster, as the objects that tests get."""

from __future__ import annotations

import sqlite3
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from raftmon.driver.analysis.messages.recorded_names import RecordedNames
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.monitor.raft.database.query import (
    Filter,
    first_time,
    merge_by_time,
    select_forged,
    select_messages,
)
from raftmon.monitor.raft.database.reading import parse_head
from raftmon.monitor.raft.database.where import parse_where
from raftmon.monitor.raft.message import MessageHead, kinds_asked
from raftmon.monitor.recorder.leader_board import caught_up

_CATCH_UP_S = 30.0
_FLUSH_S = 0.06
"""The recorder reports messages as decoded before it commits them. It has committed those that are this much older."""


@dataclass(frozen=True, slots=True)
class Message:
    """A message that a node sent, with the fields of ``raftmon messages``.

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


def select_by_filter(folder: Path, where: str | None, kinds: Sequence[str]) -> list[Message]:
    """Return what ``raftmon messages --where --kind`` lists of a running cluster. Raises InputError and NotSetUp."""
    if not await_recorder(folder):
        raise NotSetUp("the recorder is too far behind")
    recording = Recording.open(folder)
    database = recording.messages
    if not first_time(database):
        raise NotSetUp("no message was decoded: the nodes use TLS, or need a codec")
    if where is not None:
        parse_where(where, check_name=RecordedNames(recording, print).check)
    wanted = Filter(where, kinds_asked(kinds))
    sent = select_messages(database, wanted, zero_ns=recording.zero_ns)
    return [parse_row(database, row) for row in merge_by_time(sent, select_forged(database, wanted, recording.zero_ns))]


def await_recorder(folder: Path) -> bool:
    """Wait until all messages that were sent so far are recorded. Return False if the recorder is too slow."""
    time.sleep(_FLUSH_S)
    return caught_up(folder, _CATCH_UP_S)


def parse_row(database: sqlite3.Connection, row: sqlite3.Row) -> Message:
    """Return the message in a row of the table ``messages``."""
    head = parse_head(row, "recorded")
    if row["entries"]:
        entries = database.execute("SELECT key, operation FROM entries WHERE message = ?", (row["id"],))
        for key, operation in entries:
            head.keys.append((key or "").encode())
            head.operations.append(operation)

    return Message(
        id=row["id"],
        time_ns=row["time_ns"],
        kind=row["kind"],
        source=row["source"],
        target=row["target"],
        term=row["term"],
        log_term=row["log_term"],
        index=row["log_index"],
        commit=row["commit_index"],
        last_index=row["last_index"] or 0,
        snapshot_index=row["snapshot_index"] or 0,
        reject=bool(row["reject"]),
        delivered=row["delivered"] != 0,
        group=row["grp"],
        head=head,
        size=row["size"],
    )
