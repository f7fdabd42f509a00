"""The recorded messages of a running cluster, selected by filters."""

from __future__ import annotations

import bisect
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from raftmon.driver.testing.recorded_messages import LiveMessages, Message, await_recorder
from raftmon.monitor.raft.codecs.by_names.transports import GRPC, NET_RPC
from raftmon.monitor.raft.database.query import Filter, read_meta
from raftmon.monitor.raft.filters.links import list_filtered_links
from raftmon.monitor.raft.inferences import RANKED_TERMS, MessageType, list_corrections, list_message_types
from raftmon.monitor.raft.message import SNAPSHOT_ANSWERED
from raftmon.setup.errors import InputError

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
        self._live = LiveMessages(folder)
        self._database = self._live.database
        self._messages: list[Message] = []
        self._last_id = 0

    def catch_up(self) -> bool:
        """Wait until all messages that were sent so far are recorded. Return False if the recorder is too slow."""
        return await_recorder(self._folder)

    def select(self, condition: str, after_ns: int = 0) -> list[Message]:
        """Return the matching messages after a time (CLOCK_MONOTONIC), oldest first. Raises InputError."""
        if not isinstance(condition, str):
            raise InputError(f"the condition {condition!r} is not a text, such as 'n1->n2 MsgVote'")
        return list(filter(self._is_between_hosts, self._live.select(Filter(condition, since_ns=after_ns + 1))))

    def list_all(self) -> Sequence[Message]:
        """Return all messages that nodes have sent so far, oldest first, as they were when they were first read."""
        for message in self._live.select(Filter(after_id=self._last_id)):
            self._last_id = max(self._last_id, message.id)
            if message.id > 0 and self._is_between_hosts(message):
                bisect.insort(self._messages, message, key=lambda listed: listed.time_ns)
        return self._messages

    def list_last_on_links(self, condition: str, count: int) -> list[Message]:
        """Return the last messages of the links on which a condition can hold."""
        links = list_filtered_links(condition, self._hosts)
        return [message for message in self.list_all() if (message.source, message.target) in links][-count:]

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

    def _is_between_hosts(self, message: Message) -> bool:
        """A codec may not know the ends of a connection's first messages."""
        return message.source in self._hosts and message.target in self._hosts and message.source != message.target
