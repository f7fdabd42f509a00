"""Carries out rules on the messages of calls, for codecs with ``calls``.

All connections are read from their first byte, because gRPC and gob cannot be joined later. A dropped message makes
its call fail, since many callers have no timeout. A delayed or held one is overtaken by other calls.
"""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from raftmon.monitor.message_rules.bound_rule import BoundRule, KeptMessage
from raftmon.monitor.message_rules.call_connection import CallConnection, CallDirection, WaitingPiece
from raftmon.monitor.message_rules.deliveries import report_lost
from raftmon.monitor.message_rules.dispatch import carry_out
from raftmon.monitor.message_rules.splicing import SplicingRules
from raftmon.monitor.packets.view import ACK, SYN, Connection, PacketView
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.monitor.rules.actions.decision import ActionEffect
from raftmon.monitor.rules.actions.kinds import RewriteMessage
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Link

_MAX_CONNECTIONS = 4096
_FAILURE_NS = 20_000_000  # until the call of a dropped message fails; some callers try again without a pause
_LINGER_NS = 500_000_000  # some servers discard a request if the end of its connection follows at once
_RETRY_NS = 20_000_000
_REDIAL_NS = 10_000_000_000  # how long a one-way message waits for its link's next connection
_PATIENCE_NS = 2_000_000_000  # for a unit that may never end
_FIRST_PATIENCE_NS = 250_000_000  # the same while no message was read, so that the protocol is probably another one
NO_COPIES = "a call has exactly one request and one response"


class CallRules(SplicingRules):
    """``send`` takes packets with delivery addresses. ``options`` are those of ``MessageRules``."""

    def __init__(self, codec: Codec, send: Callable[[bytes], object], **options: Any) -> None:
        super().__init__(codec, **options)
        assert codec.calls is not None
        self.choose_editor = codec.calls()
        self.table.on_lost = self._lose_taken
        self.send = send
        self.has_read = False  # whether any connection had a message
        self._connections: OrderedDict[Connection, CallConnection] = OrderedDict()
        self._active_connections: set[CallConnection] = set()  # these may have bytes to insert, or to send again
        self._timers: list[tuple[int, int, Callable[[], None]]] = []  # a heap of (due_ns, serial number, callback)
        self._delayed: list[tuple[int, int, KeptMessage]] = []  # the same for delayed messages and copies
        self._order = itertools.count()
        self._released: deque[KeptMessage] = deque()  # to be delivered at the next tick
        self._current: WaitingPiece | None = None  # the piece for which the rules are being evaluated
        self._now_ns = 0
        self._is_one_way = False

    def is_wanted(self, link: Link) -> bool:
        """Whether a rule, a trigger or a program may act on the messages of a link."""
        return bool(self._rules.get(link) or self.watch.waiting or self.table.open)

    def list_edited(self) -> set[Connection]:
        """Return the connections whose transport was recognized."""
        return {key for key, connection in self._connections.items() if connection.editor is not None}

    def leave_unedited(self, key: Connection) -> None:
        """Let the bytes of a new connection pass unread."""
        if key in self._connections:
            self._connections[key].is_foreign = True

    def limit_wait(self, direction: CallDirection) -> None:
        """Give up a connection unless the unit that a direction withholds ends soon."""
        patience_ns = _PATIENCE_NS if self.has_read else _FIRST_PATIENCE_NS
        self._schedule(self._packet.now_ns + patience_ns, partial(self._give_up, direction, direction.units))

    def _give_up(self, stalled: CallDirection, units: int) -> None:
        if stalled.units != units or stalled.ended or not stalled.may_never_end:
            return

        stalled.connection.is_foreign = True
        for direction in stalled.connection.directions:
            if size := direction.pass_withheld():
                self.reach[direction.link].passed(size, known=direction.carries)
        self._active_connections.add(stalled.connection)

    def check_taking(self, *, in_order: bool) -> None:
        """Do nothing, because calls may arrive in any order."""

    def deliver_again(self, message: RaftMessage, target: str, now_ns: int) -> None:
        raise InputError(
            f"a recorded message of {self.codec.name} cannot be delivered again: hold it with a rule instead"
        )

    def stats(self) -> dict[str, Any]:
        """See ``MessageRules.stats``. ``one_way`` is ``CallEditor.is_one_way`` for the latest message."""
        return super().stats() | {"one_way": self._is_one_way}

    def _splicers(self) -> Iterable[Splicer]:
        return (connection.splicer for connection in self._connections.values())

    def _effect(self, link: Link) -> ActionEffect:
        return self._apply

    def _connection(self, view: PacketView) -> CallConnection:
        """Return the state of a packet's TCP connection, and create it if the connection is new."""
        link = view.link
        key = view.connection
        assert link is not None
        assert key is not None

        connection = self._connections.get(key)
        opens = (view.flags or 0) & (SYN | ACK) == SYN
        if connection is not None and opens:
            is_from_opener = link == connection.directions[0].link
            if connection.splicer.followed_by(is_from_opener, view.seq or 0):
                connection.splicer.close()
                connection = None  # a new connection uses the same ports

        if connection is None:
            if len(self._connections) >= _MAX_CONNECTIONS:
                self._forget_connection()
            connection = CallConnection(self, link, (view.source_port or 0, view.target_port or 0), joined=not opens)
            self._connections[key] = connection

        self._connections.move_to_end(key)
        self._active_connections.add(connection)
        return connection

    def _forget_connection(self) -> None:
        """Forget the oldest connection that has ended, or else the one that was silent for the longest time."""
        ended = (key for key, connection in self._connections.items() if connection.directions[0].ended)
        least_recent = next(iter(self._connections))
        connection = self._connections.pop(next(ended, least_recent))
        connection.splicer.close()
        connection.close()

    # Decisions.

    def decide(self, waiting: WaitingPiece, messages: list[RaftMessage]) -> None:
        """Evaluate the rules for the messages that a piece completes. The first that a rule decides counts for all."""
        direction = waiting.direction
        self._current = waiting
        heads = self._read_heads(messages, direction.bytes_to_end, direction.earlier_messages)
        self._evaluate_rules(waiting, heads)
        if not waiting.blocked and waiting.piece.data and waiting.piece.lane in direction.lanes:
            self._note_waiting()
            waiting.heads = heads

    def _evaluate_rules(self, waiting: WaitingPiece, heads: list[MessageHead]) -> None:
        link = waiting.direction.link
        editor = waiting.direction.connection.editor
        assert editor is not None
        for head in heads:
            self._is_one_way = editor.is_one_way
            decision = self._ask(link, head)
            if decision is None:
                continue

            bound, action = decision
            if bound is None:  # no rule, but a user's program has taken it
                waiting.blocked = True
            else:
                kept = KeptMessage(self._packet.now_ns, link, head, waiting)
                carry_out(self, bound, action, kept, self._packet.departure_ns)
            return

    def note_lost(self, direction: CallDirection, messages: list[RaftMessage]) -> None:
        """Record that messages are lost because their call has failed."""
        for head in self._read_heads(messages, direction.bytes_to_end, direction.earlier_messages):
            self._note_step(RuleEffect.DROP, head)

    def note_unwanted(self, lane: Iterable[WaitingPiece]) -> None:
        """Record that the waiting messages of a call are lost, because it has failed or its caller has given up."""
        for waiting in lane:
            report_lost(waiting.heads, self._packet.now_ns)
            waiting.heads = ()

    def _when_whole(self, link: Link, head: MessageHead, do: Callable[[KeptMessage], None]) -> None:
        do(KeptMessage(self._packet.now_ns, link, head, self._current, gate=self._acting))

    # The ``Transport``. A message's ``item`` is its ``WaitingPiece``.

    @property
    def waiting(self) -> int:
        """See ``Transport``."""
        return len(self._timers) + len(self._delayed)

    def accept(self, message: KeptMessage) -> None:
        """Do nothing, because a piece passes unless it is blocked."""

    def pass_instead(self, bound: BoundRule, message: KeptMessage, reason: str) -> None:
        """See ``Transport``."""
        self._withdraw_action(bound, reason)

    def delay(self, message: KeptMessage, due_ns: int) -> None:
        """See ``Transport``."""
        self._block(RuleEffect.DELAY, message)
        heapq.heappush(self._delayed, (due_ns, next(self._order), message))

    def hold(self, bound: BoundRule, message: KeptMessage) -> None:
        """See ``Transport``."""
        self._block(RuleEffect.HOLD, message)
        bound.held.append(message)

    def _block(self, effect: RuleEffect, message: KeptMessage) -> None:
        self._share_fate(effect, message.head)
        message.item.blocked = True
        message.item.heads = [message.head]

    def duplicate(self, bound: BoundRule, message: KeptMessage, times_ns: Sequence[int]) -> None:
        """See ``Transport``. Only one-way messages can have copies."""
        if not self._is_one_way:
            self.pass_instead(bound, message, NO_COPIES)
            return
        self._share_fate(RuleEffect.DUPLICATE, message.head)
        for due_ns in times_ns:
            heapq.heappush(self._delayed, (due_ns, next(self._order), message))

    def rewrite(self, bound: BoundRule, message: KeptMessage, action: RewriteMessage) -> None:
        """See ``Transport``."""
        waiting: WaitingPiece = message.item
        fate = self._rewrite_unit(bound, action, message.head, waiting.piece.data)
        waiting.piece = replace(waiting.piece, data=fate.instead or waiting.piece.data)

    def drop(self, bound: BoundRule, message: KeptMessage) -> None:
        """Lose the message, and let its call fail if somebody may wait for it."""
        self._share_fate(RuleEffect.DROP, message.head)
        self._lose_call(message.item)

    def _lose_call(self, waiting: WaitingPiece) -> None:
        if waiting.piece.is_separable:
            waiting.direction.omit(waiting)
            self._active_connections.add(waiting.direction.connection)
            return
        self.note_unwanted(waiting.direction.lanes.get(waiting.piece.lane, ()))
        waiting.direction.lose(waiting.piece.lane)
        self._schedule(self._packet.now_ns + _FAILURE_NS, partial(self._fail_call, waiting))

    def _lose_taken(self, message: KeptMessage) -> None:
        if message.item.blocked and message not in self._released:
            self._lose_call(message.item)

    # Delivery.

    def deliver_kept(self, message: KeptMessage) -> None:
        """See ``MessageRules.deliver_kept``. Can be called on any thread."""
        self._released.append(message)

    def flush(self) -> None:
        super().flush()
        self._released.extend(message for _, _, message in sorted(self._delayed))
        self._delayed.clear()

    @property
    def due_ns(self) -> int | None:
        """The time for the next ``tick``: 0 if work is waiting, None if there is none. Also drops idle connections."""
        times = [heap[0][0] for heap in (self._timers, self._delayed) if heap]
        for connection in list(self._active_connections):
            if any(direction.outbox and direction.between_units for direction in connection.directions):
                return 0
            if connection.splicer.closed or (due_ns := connection.splicer.due_ns) is None:
                self._active_connections.discard(connection)
            else:
                times.append(due_ns)
        return 0 if self._released else min(times, default=None)

    def tick(self, now_ns: int) -> None:
        """Deliver released messages, run the timers that are due, and send or retransmit the inserted bytes."""
        self._now_ns = now_ns
        while self._released:
            self._deliver(self._released.popleft())
        while self._delayed and self._delayed[0][0] <= now_ns:
            due_ns, _, message = heapq.heappop(self._delayed)
            self._insertions.lateness_ns.add(now_ns - due_ns)
            self._deliver(message)
        while self._timers and self._timers[0][0] <= now_ns:
            _, _, callback = heapq.heappop(self._timers)
            callback()

        for connection in self._active_connections:
            for direction in connection.directions:
                self._flush(direction)
            self._send_all(connection.splicer.tick(now_ns))

    def _schedule(self, due_ns: int, act: Callable[[], None]) -> None:
        heapq.heappush(self._timers, (due_ns, next(self._order), act))

    def _deliver(self, message: KeptMessage) -> None:
        """Deliver a message that waits, or a copy of one that has arrived."""
        waiting: WaitingPiece = message.item
        direction = waiting.direction
        editor = direction.connection.editor
        assert editor is not None
        self._active_connections.add(direction.connection)

        is_copy = not waiting.blocked
        has_lane = waiting.piece.lane in direction.lanes  # False if its call has been dropped meanwhile
        if editor.is_one_way and direction.ended:
            waiting.heads = ()  # another connection reports them
        direction.unblock(waiting)
        if editor.is_one_way and (is_copy or direction.ended):
            self._deliver_on_any(message, self._now_ns + _REDIAL_NS)  # no caller waits, so any connection will do
        elif is_copy and message.gate is not None:
            message.gate.could_not_act(NO_COPIES)
        elif not is_copy and direction.forth and (direction.ended or not has_lane):
            # Only requests count. A response to a caller that has given up is too late on any network.
            self.undeliverable += 1
        elif direction.forth and not editor.is_one_way and direction.connection.splicer.is_ending(forth=True):
            direction.connection.is_lingering = True
            self._schedule(self._now_ns + _LINGER_NS, partial(self._stop_lingering, direction.connection))

    def _stop_lingering(self, connection: CallConnection) -> None:
        connection.is_lingering = False
        self._active_connections.add(connection)

    def _deliver_on_any(self, message: KeptMessage, until_ns: int) -> None:
        """Deliver a one-way message on its own connection, or else on the newest one of its link."""
        waiting: WaitingPiece = message.item
        own = waiting.direction
        side = 0 if own.forth else 1
        others = (connection.directions[side] for connection in reversed(self._connections.values()))
        for direction in itertools.chain([own], others):
            has_same_ends = (
                direction.link == own.link and direction.connection.server_port == own.connection.server_port
            )
            if has_same_ends and not direction.ended and direction.connection.editor is not None:
                direction.outbox += waiting.piece.data
                direction.outbox_heads.append(message.head)
                self._active_connections.add(direction.connection)
                return

        if self._now_ns < until_ns:
            self._schedule(self._now_ns + _RETRY_NS, partial(self._deliver_on_any, message, until_ns))
        else:
            message.head.report_delivery(self._now_ns, has_arrived=False)
            self.undeliverable += 1

    def _fail_call(self, waiting: WaitingPiece) -> None:
        """Make the call of a dropped message fail at both ends, in its transport's way, so that no caller hangs."""
        connection = waiting.direction.connection
        assert connection.editor is not None
        failure = connection.editor.fail(waiting.piece)
        requests, responses = connection.directions
        requests.outbox += failure.to_server
        if not connection.splicer.is_ending(forth=True):  # a closed socket would answer with a reset
            responses.outbox += failure.to_caller
        if failure.reset:
            self._send_all(connection.splicer.reset())
        self._active_connections.add(connection)

    def _flush(self, direction: CallDirection) -> None:
        """Insert a direction's outbox into its stream if no unit is half sent, then release a FIN that waited."""
        splicer = direction.connection.splicer
        if direction.outbox and direction.between_units:
            heads, direction.outbox_heads = direction.outbox_heads, []
            packets = self._insertions.insert(splicer, direction.forth, bytes(direction.outbox), heads, self._now_ns)
            if packets is None and not direction.ended:
                self.undeliverable += 1
            direction.outbox.clear()
            self._send_all(packets or [])
        self._send_all(splicer.resume_end(direction.forth, self._now_ns))

    def _send_all(self, packets: list[bytes]) -> None:
        for packet in packets:
            self.send(self._present(packet))
