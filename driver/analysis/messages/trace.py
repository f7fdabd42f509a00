"""Follows one log entry from its proposal to its commit on each node."""

from __future__ import annotations

import sqlite3
import sys
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from raftmon.driver.analysis.messages.arrivals import Arrivals
from raftmon.monitor.raft.database.query import MESSAGE_COLUMNS

if TYPE_CHECKING:
    from raftmon.driver.analysis.messages.writes import LoggedWrite

_MESSAGES = f"SELECT {MESSAGE_COLUMNS} FROM messages m CROSS JOIN channels c ON c.id = m.channel"
_REPLICATION = f"""
    {_MESSAGES} WHERE m.id >= ? AND m.grp = ? AND +m.kind IN ('MsgApp', 'MsgAppResp', 'MsgHeartbeat', 'MsgSnap')
    ORDER BY m.id
"""
_SHOWN_ATTEMPTS = 3
"""Appends per follower that are listed besides the first to arrive. A leader may repeat one thousands of times."""
_PROPOSALS = """
    SELECT DISTINCT proposed.message FROM entries logged
    JOIN distinct_entries proposed ON proposed.log_index = 0 AND proposed.request_id = logged.request_id
    JOIN messages m ON m.id = proposed.message AND m.kind = 'MsgProp'
    WHERE logged.message = ?1 AND logged.position = ?2 AND proposed.message <= ?1 ORDER BY 1
"""


class TraceStep(NamedTuple):
    """A message, and what it means for the entry."""

    message: sqlite3.Row
    meaning: str


@dataclass(slots=True)
class NodeProgress:
    """When a node received the entry, acknowledged it, and learned of its commit. None if that was not recorded.

    ``append``, ``acknowledgement`` and ``announcement`` are the first messages that arrived with these three facts.
    """

    received_ns: int | None = None
    acknowledged_ns: int | None = None
    committed_ns: int | None = None
    is_author: bool = False
    attempts: int = field(default=0, compare=False)
    append: sqlite3.Row | None = field(default=None, compare=False)
    acknowledgement: sqlite3.Row | None = field(default=None, compare=False)
    announcement: sqlite3.Row | None = field(default=None, compare=False)


def list_members(connection: sqlite3.Connection) -> dict[str, set[str]]:
    """Return the nodes that ever sent or were sent an append, by group."""
    members: dict[str, set[str]] = {}
    for group, *nodes in connection.execute("SELECT DISTINCT grp, source, target FROM messages WHERE kind = 'MsgApp'"):
        members.setdefault(group, set()).update(filter(None, nodes))
    return members


class WriteTrace:
    """The messages that moved an entry (``steps``), and how far it came on each of the ``nodes``.

    ``committed_by`` is the first message that announced its commit. ``replaced_by`` is the first append of a later
    leader with another entry at its index. After ``until_ns``, messages are only read until one of these two is found.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        write: LoggedWrite,
        arrivals: Arrivals,
        *,
        members: Iterable[str] | None = None,
        until_ns: int = sys.maxsize,
    ) -> None:
        self.write = write
        self.steps: list[TraceStep] = []
        self.nodes: dict[str, NodeProgress] = {}
        self.committed_by: sqlite3.Row | None = None
        self.replaced_by: sqlite3.Row | None = None
        self._connection = connection
        self._arrivals = arrivals
        self._in_log_of_term: dict[int, bool] = {write.term: True}
        # By (sender, receiver): whether the newest message on the link came from a leader whose log has the entry.
        self._leader_had_entry: dict[tuple[str, str | None], bool] = {}
        # Some streams name no receiver, so it is unknown in a late capture of members that share an address.
        self._unknown_receiver = NodeProgress()

        if write.index:
            members = list_members(connection)[write.group] if members is None else members
            self.nodes = {name: NodeProgress() for name in sorted(members)}
            self._follow_replication(until_ns)

    def add_proposals(self) -> None:
        """Begin the steps with the messages that forwarded the write to its leader."""
        query = f"{_MESSAGES} WHERE m.id IN ({_PROPOSALS}) ORDER BY m.id"
        proposals = self._connection.execute(query, (self.write.message, self.write.position))
        self.steps[:0] = [TraceStep(message, "forwards the proposal") for message in proposals]

    def _follow_replication(self, until_ns: int) -> None:
        """Go through the group's messages from the entry's first append, until all nodes know of its commit."""
        for message in self._connection.execute(_REPLICATION, (self.write.message, self.write.group)):
            if message["time_ns"] > until_ns and (self.committed_by or self.replaced_by):
                return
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
        follower = self._find_node(message["target"]) if message["target"] else self._unknown_receiver
        knows_commit = follower.committed_ns is not None and follower.committed_ns <= message["time_ns"]
        if knows_commit and follower.acknowledged_ns and leader.committed_ns:
            return
        arrived_ns = self._arrivals.find_time_ns(message)
        meanings = []

        if message["id"] == self.write.message:
            leader.is_author = True
            leader.received_ns = message["time_ns"]

        # The message may bring the entry to a follower that still lacks it.
        in_snapshot = (message["snapshot_index"] or 0) >= index
        if (in_snapshot or self._carries_index(message)) and follower.acknowledged_ns is None:
            if arrived_ns is not None and (follower.received_ns is None or arrived_ns < follower.received_ns):
                follower.received_ns = arrived_ns
                follower.append = message
            follower.attempts += 1
            if follower.append is message or follower.attempts <= _SHOWN_ATTEMPTS:
                meanings.append(f"sends entry {index}" + (" in a snapshot" if in_snapshot else ""))

        # It may also announce that the entry is committed. A snapshot contains only committed entries.
        may_know_already = follower.received_ns is None and self._unknown_receiver.committed_ns is not None
        if (in_snapshot or message["commit_index"] >= index) and not may_know_already:
            is_first = self.committed_by is None
            if is_first:
                self.committed_by = message
            leader.committed_ns = leader.committed_ns or message["time_ns"]
            if self._learn_commit(follower, message, arrived_ns) or is_first:
                meanings.append("announces the commit")

        if meanings:
            self.steps.append(TraceStep(message, " and ".join(meanings)))

    @staticmethod
    def _learn_commit(follower: NodeProgress, message: sqlite3.Row, arrived_ns: int | None) -> bool:
        """Record an announcement of the commit, and return whether it is the first one that the follower can use."""
        has_entry_ns = follower.received_ns or follower.acknowledged_ns
        if arrived_ns is None or has_entry_ns is None or arrived_ns < has_entry_ns:
            return False
        if follower.committed_ns is not None and follower.committed_ns <= arrived_ns:
            return False
        follower.committed_ns = arrived_ns
        follower.announcement = message
        return True

    def _add_response(self, message: sqlite3.Row) -> None:
        """Record the response if it is a follower's first acknowledgement of the entry, or the first to arrive."""
        follower = self._find_node(message["source"])
        if message["reject"] or message["log_index"] < self.write.index:
            return
        if follower.is_author or follower.acknowledgement is not None:
            return
        # The link decides, because the responses of some systems have no term.
        had_entry = self._leader_had_entry
        if not had_entry.get((message["target"], message["source"]), had_entry.get((message["target"], None))):
            return

        if self._arrivals.find_time_ns(message) is not None:
            follower.acknowledgement = message
        elif follower.acknowledged_ns is not None:
            return
        follower.acknowledged_ns = follower.acknowledged_ns or message["time_ns"]
        if follower.received_ns is not None:
            # A delayed append's arrival is computed from its rule. The acknowledgement was seen, and proves it.
            follower.received_ns = min(follower.received_ns, follower.acknowledged_ns)
        self.steps.append(TraceStep(message, f"acknowledges entry {self.write.index}"))

    def _find_node(self, name: str | None) -> NodeProgress:
        name = name or "?"
        if name not in self.nodes:
            self.nodes[name] = NodeProgress()
        return self.nodes[name]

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
