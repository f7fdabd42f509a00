"""The recorded messages of a running cluster, selected by the conditions of the rule language."""

from __future__ import annotations

import bisect
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.testing.recorded_messages import Message, await_recorder, parse_row
from raftmon.monitor.raft.codecs.by_names.transports import GRPC, NET_RPC
from raftmon.monitor.raft.database.location import locate_messages
from raftmon.monitor.raft.database.query import read_meta
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.raft.inferences import RANKED_TERMS, MessageType, list_corrections, list_message_types
from raftmon.monitor.raft.message import SNAPSHOT_ANSWERED
from raftmon.monitor.rules.actions.kinds import Accept
from raftmon.monitor.rules.conditions.messages import HeadTest, head_test
from raftmon.monitor.rules.language import parse_match
from raftmon.monitor.rules.rule import Rule, named_roles, with_roles
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

__all__ = ["Message", "MessageLog", "Transfer"]

_SNAPSHOT_ANSWER = """
    SELECT time_ns FROM events WHERE kind = :answered AND channel = :channel AND time_ns >= :sent_ns
    UNION ALL
    SELECT time_ns FROM messages JOIN channels ON channels.id = channel
    WHERE kind = 'MsgAppResp' AND time_ns >= :sent_ns AND source_address = :target AND target_address = :source
    ORDER BY time_ns LIMIT 1
"""


class Transfer(NamedTuple):
    """The TCP ports of a snapshot's connection, and when the receiver responded on it (None: not yet)."""

    source_port: int
    target_port: int
    answered_ns: int | None


class MessageLog:
    """Reads ``messages.sqlite`` of a run's folder while it grows. ``hosts`` are the names that conditions may use."""

    def __init__(self, folder: Path, hosts: Sequence[str]) -> None:
        self._folder = folder
        self._hosts = hosts
        self._database = open_store(locate_messages(folder))
        self._messages: list[Message] = []
        self._last_id = 0
        self._rules: dict[str, Rule] = {}
        self._tests: dict[tuple[str, str], dict[tuple[str, str], HeadTest]] = {}

    def catch_up(self) -> bool:
        """Wait until all messages that were sent so far are recorded. Return False if the recorder is too slow."""
        return await_recorder(self._folder)

    def select(self, condition: str, after_ns: int = 0, group: str = "") -> list[Message]:
        """Return the matching messages after a time (CLOCK_MONOTONIC), oldest first. Raises InputError.

        Roles are those in this Raft ``group``.
        """
        if not isinstance(condition, str):
            raise InputError(f"the condition {condition!r} is not a text, such as 'n1->n2 MsgVote'")
        self._read_new()
        tests = self._compile(condition, group)

        first = bisect.bisect_right(self._messages, after_ns, key=lambda message: message.time_ns)
        return [message for message in self._messages[first:] if tests[message.source, message.target](message.head)]

    def list_all(self) -> Sequence[Message]:
        """Return all messages so far, oldest first."""
        self._read_new()
        return self._messages

    def entry_index(self, append: Message, key: str) -> int | None:
        """Return the index of the append's entry whose key contains ``key``, or None."""
        query = "SELECT max(log_index) FROM entries WHERE message = ? AND instr(key, ?)"
        index: int | None = self._database.execute(query, (append.id, key)).fetchone()[0]
        return index

    def has_arrived_late(self, message: Message) -> bool:
        """Whether a held or delayed message has reached its receiver by now."""
        query = "SELECT late_ns IS NOT NULL FROM messages WHERE id = ?"
        return bool(self._database.execute(query, (message.id,)).fetchone()[0])

    def find_transfer(self, snapshot: Message) -> Transfer | None:
        """Return the transfer that a MsgSnap began, or None if its connection is not recorded yet."""
        query = (
            "SELECT channel, source_address AS source, target_address AS target "
            "FROM messages JOIN channels ON channels.id = channel WHERE messages.id = ?"
        )
        ends = self._database.execute(query, (snapshot.id,)).fetchone()
        if ends is None:
            return None
        parameters = {**dict(ends), "answered": SNAPSHOT_ANSWERED, "sent_ns": snapshot.time_ns}
        answer = self._database.execute(_SNAPSHOT_ANSWER, parameters).fetchone()
        source_port, target_port = (int(ends[end].rpartition(":")[2] or 0) for end in ("source", "target"))
        return Transfer(source_port, target_port, None if answer is None else answer["time_ns"])

    def list_doubts(self) -> list[str]:
        """Return the reasons for which the codec doubts its reading of the messages."""
        return [doubt["reason"] for doubt in read_meta(self._database).get("doubts", ())]

    def list_corrections(self) -> list[str]:
        """Return the codec's advice for the system's file."""
        return list_corrections(read_meta(self._database))

    def list_unread_types(self) -> list[MessageType]:
        """Return the types of messages that the codec could not read."""
        return [each for each in list_message_types(read_meta(self._database)) if not each.kind]

    def has_ranked_terms(self) -> bool:
        """Whether each term contains the id of its candidate, as in Openraft."""
        return RANKED_TERMS in read_meta(self._database).get("inferred", {})

    def has_greetings(self) -> bool:
        """Whether the transport is one whose caller may wait for a greeting on a new connection."""
        transports = read_meta(self._database).get("inferred", {}).get("transport", ())
        return GRPC in transports or NET_RPC in transports

    def close(self) -> None:
        """Close the database."""
        self._database.close()

    def _compile(self, condition: str, group: str) -> dict[tuple[str, str], HeadTest]:
        """Return the condition's test for each link. A role means the nodes that have it in the latest led term."""
        if condition not in self._rules:
            self._rules[condition] = Rule("query", parse_match(condition, self._hosts), Accept())
        rule = self._rules[condition]
        leader = self._find_last_leader(group) if named_roles(rule, self._hosts) else ""

        if (condition, leader) not in self._tests:
            match = with_roles(rule, leader, set(self._hosts) - {leader}).match if leader else rule.match
            links = [(source, target) for source in self._hosts for target in self._hosts if source != target]
            self._tests[condition, leader] = {link: head_test(match.specialise(Link(*link))) for link in links}
        return self._tests[condition, leader]

    def _find_last_leader(self, group: str) -> str:
        led = [sent for sent in self._messages if sent.group == group and sent.kind in ("MsgApp", "MsgHeartbeat")]
        return max(led, key=lambda message: message.term).source if led else ""

    def _read_new(self) -> None:
        for row in self._database.execute("SELECT * FROM messages WHERE id > ?", (self._last_id,)).fetchall():
            self._last_id = row["id"]
            # A codec may not know the ends of a connection's first messages.
            if row["source"] in self._hosts and row["target"] in self._hosts and row["source"] != row["target"]:
                bisect.insort(self._messages, parse_row(self._database, row), key=lambda message: message.time_ns)
