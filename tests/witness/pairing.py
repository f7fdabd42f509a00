"""Joins each sent message with its row in raftmon's log, and with its receptions.

A stream keeps its order, so its messages are paired in sequence. POST requests, which include all that the monitor
delivers itself, are paired by content and time. Among equal messages, the pairing that agrees with the log is chosen.
"""

from __future__ import annotations

import itertools
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from tests.witness.messages import MS, NEVER, Content, Route, S, Sighting
from tests.witness.node_logs import NodeLogs
from tests.witness.plans import Plan
from tests.witness.recording import Recording, Row
from tests.witness.rules import MessageRule

_CLOCK_ERROR_NS = MS  # the kernel stamps its copies of packets with the wall clock


@dataclass(eq=False)
class Message:
    """A sent or forged message.

    ``expected`` is its content after the rewrite that its row shows. ``copies`` are its further receptions, in the
    order of ``row.copies_ns``. By ``passed_ns``, the monitor had certainly decided about it.
    """

    sent: Sighting
    expected: Content
    row: Row | None = None
    received: Sighting | None = None
    copies: list[Sighting] = field(default_factory=list)
    passed_ns: int = NEVER

    def __str__(self) -> str:
        return f"{self.sent}, {self.row or 'no row'}"

    @property
    def action(self) -> str | None:
        return None if self.row is None else self.row.action

    @property
    def received_ns(self) -> int:
        return NEVER if self.received is None else self.received.time_ns

    @property
    def identity(self) -> tuple[str, Content]:
        """What its receiver can tell it by if it comes as a POST."""
        return self.sent.route.target, _without_position(self.expected)


class _Post(NamedTuple):
    """A reception by POST at about ``time_ns``, which the log states, or else is merely possible."""

    message: Message
    time_ns: int
    is_stated: bool
    is_copy: bool = False


class Pairing:
    """Both accounts of a run. ``stray_rows`` and ``stray_receptions`` belong to no message.

    The monitor saw all traffic from ``begin_ns`` to ``end_ns``. Its rules may have been lifted from ``work_end_ns`` on.
    """

    def __init__(self, plan: Plan, nodes: NodeLogs, recording: Recording) -> None:
        self.plan = plan
        self.nodes = nodes
        self.recording = recording
        self.work_end_ns = recording.zero_ns + round(plan.seconds * S)
        self.begin_ns = recording.zero_ns
        self.end_ns = self.work_end_ns
        if plan.loopback_mtu is None:
            self.begin_ns = 0
            self.end_ns = max(self.work_end_ns, nodes.end_ns)

        self.messages = [Message(sent, sent.content) for sent in nodes.sent]
        self.forged: list[Message] = []
        self.stray_rows: list[Row] = []
        self.stray_receptions: list[Sighting] = []
        self.by_route: defaultdict[Route, list[Message]] = defaultdict(list)
        for message in self.messages:
            self.by_route[message.sent.route].append(message)

        self._pair_rows()
        self._pair_stream_receptions()
        self._pair_posts()

    def list_watched(self) -> list[Message]:
        """Return the messages that the monitor must have seen. It joins an open stream only at a suitable message."""
        watched = []
        for route, messages in self.by_route.items():
            has_joined = not route.is_stream
            for message in messages:
                has_joined = has_joined or message.row is not None or not self.plan.loopback_mtu
                is_overdue = message.sent.time_ns > self.begin_ns + 2 * S
                if (has_joined or is_overdue) and self.begin_ns < message.sent.time_ns < self.end_ns:
                    watched.append(message)
        return watched

    def find_rule(self, message: Message) -> MessageRule | None:
        """Return the rule that matches a message, and has the action which its row shows."""
        for rule in self.plan.select(MessageRule):
            if rule.action == message.action and rule.condition.matches(message.sent):
                return rule
        return None

    def _pair_rows(self) -> None:
        rows_by_route = defaultdict(list)
        for row in self.recording.rows:
            if row.action == "forge":
                content = Content(row.source, row.header)
                self.forged.append(Message(Sighting(row.time_ns, row.source, row.route, content), content, row))
            else:
                rows_by_route[row.route].append(row)

        for route, rows in rows_by_route.items():
            unpaired = self.by_route[route][self._find_first_logged(route, rows) :]
            for row in rows:
                self._pair_row(row, unpaired)

    def _find_first_logged(self, route: Route, rows: list[Row]) -> int:
        """Return the position at which an attached monitor joined a stream: the last one at which its rows fit."""
        messages = self.by_route[route]
        if self.plan.loopback_mtu and route.is_stream:
            for position in reversed(range(len(messages))):
                if all(map(_may_describe, rows[:30], messages[position:])):
                    return position
        return 0

    def _pair_row(self, row: Row, unpaired: list[Message]) -> None:
        """Give a row to the next fitting message of a stream, or to the latest fitting POST."""
        candidates = unpaired if row.route.is_stream else reversed(unpaired)
        message = next((message for message in candidates if _may_describe(row, message)), None)
        if message is None:
            self.stray_rows.append(row)
            return

        if row.route.is_stream:
            del unpaired[: unpaired.index(message)]
        unpaired.remove(message)
        message.row = row
        if rule := self.find_rule(message):
            message.expected = rule.rewrite(message.sent.content)

    def _pair_stream_receptions(self) -> None:
        unread = defaultdict(list, {route: list(messages) for route, messages in self.by_route.items()})
        for reception in self.nodes.received:
            if not reception.route.is_stream:
                continue
            messages = unread[reception.route]
            message = next((message for message in messages if _may_arrive_as(message, reception)), None)
            if message is None:
                self.stray_receptions.append(reception)
                continue

            message.received = reception
            count = messages.index(message) + 1
            for passed in messages[:count]:
                passed.passed_ns = reception.time_ns
            del messages[:count]

    def _pair_posts(self) -> None:
        posts = defaultdict(list)
        for message in self.messages + self.forged:
            posts[message.identity] += _list_posts(message)
        receptions = defaultdict(list)
        for reception in self.nodes.received:
            if not reception.route.is_stream:
                receptions[reception.node, _without_position(reception.content)].append(reception)

        for key, equal_receptions in receptions.items():
            for post, reception in _match_by_time(posts[key], equal_receptions):
                if post is None:
                    self.stray_receptions.append(reception)
                elif post.is_copy:
                    post.message.copies.append(reception)
                else:
                    post.message.received = reception
                    post.message.passed_ns = min(post.message.passed_ns, reception.time_ns)


def _may_describe(row: Row, message: Message) -> bool:
    sent = message.sent
    if sent.time_ns > row.time_ns + _CLOCK_ERROR_NS or (sent.node, sent.content.header) != (row.source, row.header):
        return False
    puts = iter(sent.content.puts)
    return all(put in puts for put in row.puts)  # the log leaves out entries that were sent many times


def _may_arrive_as(message: Message, reception: Sighting) -> bool:
    if message.sent.time_ns > reception.time_ns or (message.row is not None and message.row.leaves_stream):
        return False
    return message.expected == reception.content


def _without_position(content: Content) -> Content:
    """A stream does not carry the position of an empty append, so the monitor may deliver it at its commit index."""
    header = content.header
    if header.kind != "MsgApp" or header.entries:
        return content
    return replace(content, header=replace(header, index=0, log_term=0))


def _list_posts(message: Message) -> list[_Post]:
    row = message.row
    if row is None:
        return [] if message.sent.route.is_stream else [_Post(message, message.sent.time_ns, is_stated=False)]

    posts = [_Post(message, time_ns, is_stated=True, is_copy=True) for time_ns in row.copies_ns]
    if message.received is None and (row.action is not None or not row.route.is_stream):
        posts.append(_Post(message, row.arrival_ns, is_stated=row.arrival in (None, "late")))
    return posts


def _match_by_time(posts: list[_Post], receptions: list[Sighting]) -> list[tuple[_Post | None, Sighting]]:
    """Pair equal messages: in their order if the log has their number right, and else the closest ones first."""
    stated = sorted((post for post in posts if post.is_stated), key=lambda post: post.time_ns)
    if len(stated) == len(receptions):
        return list(zip(stated, receptions, strict=True))

    def rank(pair: tuple[int, Sighting]) -> tuple[bool, int]:
        number, reception = pair
        return not posts[number].is_stated, abs(posts[number].time_ns - reception.time_ns)

    chosen: dict[Sighting, _Post] = {}
    taken = set()
    for number, reception in sorted(itertools.product(range(len(posts)), receptions), key=rank):
        if number not in taken and reception not in chosen:
            chosen[reception] = posts[number]
            taken.add(number)
    return [(chosen.get(reception), reception) for reception in receptions]
