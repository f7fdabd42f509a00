"""Hands messages that were taken from etcd's streams to the agent, with the fields that their frames leave out.

A steady msgapp stream repeats neither the members' ids nor, in an append without entries, term and index. If a rule is
added to a running cluster, they come from the link's other messages, the agent's list of members, or the recording.
"""

from __future__ import annotations

import contextlib
import sqlite3
import time
from collections import defaultdict, deque
from collections.abc import Mapping
from functools import partial

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.agent import Make, PostAgent
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.raft.codecs.protobuf import replace_fields
from raftmon.monitor.raft.database.location import MESSAGES_FILE
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.raft.message import LEADER_KINDS, MessageHead
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

_TO, _FROM, _TERM, _LOG_TERM, _INDEX = range(2, 7)  # fields of raftpb.Message
_MAX_WITHOUT_TERM = 1000
_RECORDER_PATIENCE_NS = 500_000_000
_SEARCHED_NS = 120_000_000_000  # a retransmission may come this long after the recorded message
_POLL_S = 0.005
_HAS_REACHED = "SELECT 1 FROM messages WHERE time_ns >= :time_ns LIMIT 1"
_FIND_INDEX = """
    SELECT log_index FROM messages m JOIN channels c ON c.id = m.channel
    WHERE time_ns BETWEEN :since_ns AND :time_ns AND c.name = 'msgapp' AND c.target_address LIKE :address
        AND entries = 0 AND commit_index = :commit
    ORDER BY time_ns DESC LIMIT 1
"""


class Redelivery:
    """Completes kept messages and posts them. ``observe`` must get every message that is read."""

    def __init__(self, agent: PostAgent) -> None:
        self._agent = agent
        self._member_ids: dict[str, int] = {}
        self._deadlines_ns: dict[Link, int] = {}
        self._leader_terms: dict[str, int] = {}
        self._without_term: defaultdict[str, deque[tuple[KeptMessage, int]]] = defaultdict(
            partial(deque, maxlen=_MAX_WITHOUT_TERM)
        )

    def observe(self, link: Link, head: MessageHead) -> None:
        """Learn ids and the leader's term from a header, or add the known ones to it."""
        if head.carrier != "msgapp" and head.kind not in LEADER_KINDS:
            return  # a forwarded proposal or read may have the id of a third member

        if head.sender and head.receiver:
            self._member_ids[link.source] = head.sender
            self._member_ids[link.target] = head.receiver
        else:
            head.sender = self._member_ids.get(link.source)
            head.receiver = self._member_ids.get(link.target)

        if not head.term:
            head.term = self._leader_terms.get(link.source)
            return
        self._leader_terms[link.source] = head.term
        # These messages were waiting until their sender's term is known.
        for message, due_ns in self._without_term.pop(link.source, ()):
            self.deliver(message, due_ns)

    def flush(self) -> None:
        """Have all delayed messages posted at once."""
        for waiting in self._without_term.values():
            for _ in range(len(waiting)):
                message, _due_ns = waiting.popleft()
                waiting.append((message, 0))
        self._agent.flush()

    def deliver(self, message: KeptMessage, due_ns: int) -> None:
        """Have a complete message posted at ``due_ns``. Its rule is informed if that fails."""
        head = message.head
        link = message.link
        database: SnapshotDatabase | None = message.item
        raw = head.raw
        assert raw is not None

        term = head.term or self._leader_terms.get(link.source)
        if head.index is None and term is None:  # the leader's next heartbeat has it
            self._without_term[link.source].append((message, due_ns))
            return

        body: bytes | Make = raw
        if head.index is None or not head.sender or not head.receiver:
            body = partial(self._complete, message, term or 0)
        self._agent.post(
            link.target,
            body,
            due_ns,
            database=database,
            on_failure=message.report_failure,
            receipt=head.report_delivery,
        )

    def _complete(self, message: KeptMessage, term: int, member_ids: Mapping[str, int]) -> bytes | None:
        """Return a message with the fields that its frame lacks, or None without an id. The agent's thread calls it."""
        head = message.head
        assert head.raw is not None
        sender = head.sender or member_ids.get(message.link.source)
        receiver = head.receiver or member_ids.get(message.link.target)
        if not sender or not receiver:
            return None

        fields = {_TO: receiver, _FROM: sender}
        if head.index is None:  # an append without entries, whose frame has only the commit index
            known = read_message(head.raw, 0, len(head.raw))  # a rewrite may have set them
            fields[_TERM] = known.term or term
            fields[_LOG_TERM] = known.log_term or term
            # An empty append at the commit index has the same effect. The follower checks its term as usual.
            fields[_INDEX] = known.index or self._look_up_index(message) or head.commit or 0
        return replace_fields(head.raw, fields)

    def _look_up_index(self, message: KeptMessage) -> int | None:
        """Return the index of an empty append from the recording, or None if it does not show it in time."""
        if self._agent.capture is None or message.head.position is None:
            return None
        parameters = {
            "address": f"%:{message.head.position.target_port}",
            "commit": message.head.commit,
            "time_ns": message.since_ns,
            "since_ns": message.since_ns - _SEARCHED_NS,
        }
        path = self._agent.capture.with_name(MESSAGES_FILE)
        # All such appends of a link wait for the same recorder, so they share the deadline.
        now_ns = time.monotonic_ns()
        if message.since_ns > self._deadlines_ns.get(message.link, 0):
            self._deadlines_ns[message.link] = now_ns + _RECORDER_PATIENCE_NS
        with contextlib.suppress(InputError, sqlite3.Error), open_messages(path) as recording:
            while not recording.execute(_HAS_REACHED, parameters).fetchone():
                if time.monotonic_ns() > self._deadlines_ns[message.link]:
                    return None
                time.sleep(_POLL_S)
            row = recording.execute(_FIND_INDEX, parameters).fetchone()
            return None if row is None else int(row["log_index"])
        return None
