"""Hands messages that were taken from etcd's streams to the agent, with the fields that their frames leave out.

A steady msgapp stream repeats neither the members' ids nor, in an append without entries, term and index. If a rule is
added to a running cluster, they come from the link's other messages, or from the agent's list of members.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Mapping
from functools import partial

from raftmon.adapters.etcd.codec.raftpb import read_message
from raftmon.adapters.etcd.editing.agent import Make, PostAgent
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.raft.codecs.protobuf import replace_fields
from raftmon.monitor.raft.message import LEADER_KINDS, MessageHead
from raftmon.setup.topology import Link

_TO, _FROM, _TERM, _LOG_TERM, _INDEX = range(2, 7)  # fields of raftpb.Message
_MAX_WITHOUT_TERM = 1000


class Redelivery:
    """Completes kept messages and posts them. ``observe`` must get every message that is read."""

    def __init__(self, agent: PostAgent) -> None:
        self._agent = agent
        self._member_ids: dict[str, int] = {}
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

    def deliver(self, message: KeptMessage, due_ns: int) -> None:
        """Have a complete message posted at ``due_ns``. Its rule is informed if that fails."""
        head = message.head
        link = message.link
        database: SnapshotDatabase | None = message.item
        raw = head.raw
        assert raw is not None

        if head.index is None:  # an append without entries, whose frame has only the commit index
            term = head.term or self._leader_terms.get(link.source)
            if term is None:  # the leader's next heartbeat has it
                self._without_term[link.source].append((message, due_ns))
                return
            # An empty append at the commit index has the same effect. The follower checks its term as usual.
            known = read_message(raw, 0, len(raw))  # a rewrite may have set them
            position = {
                _TERM: known.term or term,
                _LOG_TERM: known.log_term or term,
                _INDEX: known.index or head.commit or 0,
            }
            raw = replace_fields(raw, position)

        body: bytes | Make = raw
        if not head.sender or not head.receiver:  # the agent fills in the ids from its list of members
            body = partial(_add_member_ids, raw, link)
        self._agent.post(link.target, body, due_ns, database=database, on_failure=message.report_failure)


def _add_member_ids(raw: bytes, link: Link, member_ids: Mapping[str, int]) -> bytes | None:
    if link.source not in member_ids or link.target not in member_ids:
        return None
    return replace_fields(raw, {_TO: member_ids[link.target], _FROM: member_ids[link.source]})
