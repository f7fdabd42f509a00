"""Follows one log entry from its proposal to its commit on each node."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from raftmon.driver.analysis.messages.arrivals import Arrivals
from raftmon.monitor.raft.database.query import Filter, select_messages

if TYPE_CHECKING:
    from raftmon.driver.analysis.messages.writes import LoggedWrite

_REPLICATION = ("MsgApp", "MsgAppResp", "MsgHeartbeat", "MsgSnap")
_SHOWN_ATTEMPTS = 3
"""Appends per follower that are listed although they did not arrive. A leader may repeat one thousands of times."""
_PROPOSALS = """
    SELECT DISTINCT proposed.message FROM entries logged
    JOIN entries proposed ON proposed.log_index = 0 AND proposed.request_id = logged.request_id
    JOIN messages m ON m.id = proposed.message AND m.kind = 'MsgProp'
    WHERE logged.message = ?1 AND logged.position = ?2 AND proposed.message <= ?1 ORDER BY 1
"""


class TraceStep(NamedTuple):
    """A message, and what it means for the entry."""

    message: sqlite3.Row
    meaning: str


@dataclass(slots=True)
class NodeProgress:
    """When a node received the entry, acknowledged it, and learned of its commit. None if that was not recorded."""

    received_ns: int | None = None
    acknowledged_ns: int | None = None
    committed_ns: int | None = None
    is_author: bool = False
    failed_attempts: int = 0


class WriteTrace:
    """The messages that moved an entry (``steps``), and how far it came on each of the ``nodes``.

    ``committed_by`` is the first message that announced its commit. ``replaced_by`` is the first append of a later
    leader with another entry at its index.
    """

    def __init__(self, connection: sqlite3.Connection, write: LoggedWrite, arrivals: Arrivals) -> None:
        self.write = write
        self.steps: list[TraceStep] = []
        self.nodes: dict[str, NodeProgress] = {}
        self.committed_by: sqlite3.Row | None = None
        self.replaced_by: sqlite3.Row | None = None
        self._connection = connection
        self._arrivals = arrivals
        self._in_log_of_term: dict[int, bool] = {write.term: True}
        # By (sender, receiver): whether the newest message on the link came from a leader whose log has the entry.
        self._leader_had_entry: dict[tuple[str, str], bool] = {}

        self._add_proposals()
        if write.index:
            self._follow_replication()

    def _add_proposals(self) -> None:
        for (ident,) in self._connection.execute(_PROPOSALS, (self.write.message, self.write.position)).fetchall():
            message = next(select_messages(self._connection, Filter(after_id=ident - 1), limit=1))
            self.steps.append(TraceStep(message, "forwards the proposal"))

    def _follow_replication(self) -> None:
        """Go through the group's messages from the entry's first append, until all nodes know of its commit."""
        members = self._connection.execute(
            "SELECT DISTINCT target FROM messages WHERE kind = 'MsgApp' AND grp = ? AND target IS NOT NULL",
            (self.write.group,),
        )
        self.nodes = {name: NodeProgress() for (name,) in members}

        for message in select_messages(self._connection, Filter(kinds=_REPLICATION, after_id=self.write.message - 1)):
            if message["grp"] != self.write.group:
                continue
            if message["kind"] == "MsgAppResp":
                self._add_response(message)
                continue

            has_entry = self._is_in_leaders_log(message["term"])
            self._leader_had_entry[message["source"], message["target"]] = has_entry
            if has_entry:
                self._add_leader_message(message)
            elif self.replaced_by is None and message["term"] > self.write.term and self._carries_index(message):
                self.replaced_by = message
                self.steps.append(TraceStep(message, f"sends another entry {self.write.index}"))

            if all(node.committed_ns and (node.acknowledged_ns or node.is_author) for node in self.nodes.values()):
                return

    def _add_leader_message(self, message: sqlite3.Row) -> None:
        """Take a message of a leader whose log has the entry."""
        index = self.write.index
        leader = self._find_node(message["source"])
        follower = self._find_node(message["target"])
        arrived_ns = self._arrivals.find_time_ns(message)
        meanings = []

        if message["id"] == self.write.message:
            leader.is_author = True
            leader.received_ns = message["time_ns"]

        # The message may bring the entry to a follower that still lacks it.
        in_snapshot = (message["snapshot_index"] or 0) >= index
        if (in_snapshot or self._carries_index(message)) and follower.acknowledged_ns is None:
            if arrived_ns is None:
                follower.failed_attempts += 1
            elif follower.received_ns is None or arrived_ns < follower.received_ns:
                follower.received_ns = arrived_ns
            if arrived_ns is not None or follower.failed_attempts <= _SHOWN_ATTEMPTS:
                meanings.append(f"sends entry {index}" + (" in a snapshot" if in_snapshot else ""))

        # It may also announce that the entry is committed. A snapshot contains only committed entries.
        if in_snapshot or message["commit_index"] >= index:
            is_first = self.committed_by is None
            if is_first:
                self.committed_by = message
            leader.committed_ns = leader.committed_ns or message["time_ns"]
            if self._learn_commit(follower, arrived_ns) or is_first:
                meanings.append("announces the commit")

        if meanings:
            self.steps.append(TraceStep(message, " and ".join(meanings)))

    @staticmethod
    def _learn_commit(follower: NodeProgress, arrived_ns: int | None) -> bool:
        """Record an announcement of the commit, and return whether it is the first one that the follower can use."""
        has_entry_ns = follower.received_ns or follower.acknowledged_ns
        if arrived_ns is None or has_entry_ns is None or arrived_ns < has_entry_ns:
            return False
        if follower.committed_ns is not None and follower.committed_ns <= arrived_ns:
            return False
        follower.committed_ns = arrived_ns
        return True

    def _add_response(self, message: sqlite3.Row) -> None:
        """Record the response if it is a follower's first acknowledgement of the entry."""
        follower = self._find_node(message["source"])
        if message["reject"] or message["log_index"] < self.write.index:
            return
        if follower.is_author or follower.acknowledged_ns is not None:
            return
        # The link decides, because the responses of some systems have no term.
        if self._leader_had_entry.get((message["target"], message["source"])):
            follower.acknowledged_ns = message["time_ns"]
            self.steps.append(TraceStep(message, f"acknowledges entry {self.write.index}"))

    def _find_node(self, name: str | None) -> NodeProgress:
        return self.nodes.setdefault(name or "?", NodeProgress())

    def _carries_index(self, message: sqlite3.Row) -> bool:
        return bool(message["entries"] and message["first_index"] <= self.write.index <= message["last_index"])

    def _is_in_leaders_log(self, term: int) -> bool:
        """Whether the appends of a term's leader show that its log has the entry."""
        if term not in self._in_log_of_term:
            self._in_log_of_term[term] = term > self.write.term and self._search_log(term)
        return self._in_log_of_term[term]

    def _search_log(self, term: int) -> bool:
        """Whether the leader of ``term`` sent the entry, or appended after an entry of a leader that had it."""
        parameters = (self.write.group, term, self.write.index)
        sent = self._connection.execute(
            "SELECT e.term FROM entries e JOIN messages m ON m.id = e.message "
            "WHERE m.grp = ? AND m.term = ? AND e.log_index = ? LIMIT 1",
            parameters,
        ).fetchone()
        if sent is not None:
            return bool(sent["term"] == self.write.term)

        # Log matching: a leader that has an entry of an earlier leader also has that leader's log before the entry.
        inherited = self._connection.execute(
            "SELECT log_term FROM messages WHERE kind = 'MsgApp' AND grp = ?1 AND term = ?2 AND log_index >= ?3 "
            "AND log_term BETWEEN 1 AND ?2 - 1 LIMIT 1",
            parameters,
        ).fetchone()
        return inherited is not None and self._is_in_leaders_log(inherited["log_term"])
