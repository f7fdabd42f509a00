"""Selects how rules act on single messages, by the codec of the nodes' protocol.

For codecs with a ``unit``, messages are removed from their TCP stream. While any rule applies to messages, the
connections of its links go through a ``Splicer``. A message that a rule may match waits until it is complete.
Then the rules are evaluated. A delayed, held or duplicated message goes back into its own stream later, between two
others. If the messages of a protocol cannot be edited, each rule on them is refused, with the reason.
"""

from __future__ import annotations

import itertools
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

from raftmon.monitor.message_rules.bound_rule import BoundRule, KeptMessage
from raftmon.monitor.message_rules.calls import CallRules
from raftmon.monitor.message_rules.dispatch import carry_out
from raftmon.monitor.message_rules.interest import KINDS_WITH_WRITES, kinds_matched
from raftmon.monitor.message_rules.observer import ConnectionObserver
from raftmon.monitor.message_rules.spliced_connection import (
    EditedDirection,
    PendingUnit,
    QueuedUnit,
    SplicedConnection,
    UnitFate,
    UnitInserter,
    head_of,
)
from raftmon.monitor.message_rules.splicing import SplicingRules
from raftmon.monitor.message_rules.stage import MessageRules
from raftmon.monitor.packets.view import ACK, SYN, Connection, PacketView
from raftmon.monitor.raft.codecs.base import Codec
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.raft.treatment import RuleEffect
from raftmon.monitor.rules.actions.decision import ActionEffect, Decision
from raftmon.monitor.rules.actions.kinds import Accept, Forge, RewriteMessage
from raftmon.monitor.rules.node_signals import NodeSignals
from raftmon.monitor.rules.rule import RuleSet
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.errors import InputError
from raftmon.setup.plugins.names import by_name
from raftmon.setup.shipped_files import locate
from raftmon.setup.topology import Link

_MAX_CONNECTIONS = 1024
_QUEUED = UnitFate(lost=True)
"""The fate of a unit that waits in the order of its stream."""


class SplicedRules(SplicingRules):
    """Carries out rules on messages by splicing, by the codec's ``unit``. ``send`` takes delivery addresses."""

    def __init__(self, codec: Codec, send: Callable[[bytes], object], **options: Any) -> None:
        """``options`` are those of ``MessageRules``."""
        super().__init__(codec, **options)
        assert codec.unit is not None
        self.unit = codec.unit
        self._connections: OrderedDict[Connection, SplicedConnection] = OrderedDict()
        self._inserter = UnitInserter(
            self._connections,
            lambda packet: send(self._present(packet)),
            moves=not codec.in_order,
            watch=self._insertions,
        )
        self._observer = ConnectionObserver(self, self._connections)
        self._has_message_rules = False  # whether any rule is on messages
        self._current_unit: tuple[EditedDirection, bytes] | None = None  # the unit for which the rules are evaluated
        self._last_kept: KeptMessage | None = None  # the last that was kept

    def check_taking(self, *, in_order: bool) -> None:
        if self.codec.in_order and not in_order:
            raise InputError(
                f"single messages of {self.codec.name} cannot be taken: its connections count on every answer in order"
            )

    def load(self, rules: RuleSet, now_ns: int) -> None:
        super().load(rules, now_ns)
        self._has_message_rules = any(rule.stage == "message" for rule in rules)
        self.must_catch_up = self._is_needed

    @property
    def _is_needed(self) -> bool:
        """Whether a rule, a trigger or a program needs messages."""
        return bool(self._has_message_rules or self.watch.waiting or self.table.open)

    def observe(self, packets: Iterator[PacketView], size: int) -> None:
        self._observer.add((view for view in packets if view.link and self.is_between_nodes(view.link)), size)

    def catch_up(self) -> None:
        super().catch_up()
        self._observer.catch_up()

    def deliver_kept(self, message: KeptMessage) -> None:
        """See ``MessageRules.deliver_kept``. The message goes back into its stream."""
        self._inserter.give(message)

    def deliver_again(self, message: RaftMessage, target: str, now_ns: int) -> None:
        """See ``MessageRules.deliver_again``. The message goes into an open stream of the link."""
        link = Link(message.source or "", target)
        direction = self._inserter.open_stream(link)
        if direction is not None:
            self._inserter.give(KeptMessage(now_ns, link, head_of(message), (direction, message.raw)))
            return
        raise InputError(
            f"no connection {link} is being tracked, so the message cannot be inserted: add a message rule for this "
            f"link first, such as '{link} MsgVote accept', and wait until the nodes send a message"
        )

    def _forge(self, link: Link, action: Forge) -> None:
        """Put a forged message into the current stream. It is modelled on the last unit that passed there."""
        assert self._current_unit is not None
        assert self.codec.forge is not None
        direction, _ = self._current_unit
        fields = {name: getattr(action, name) for name in ("term", "index", "log_term", "commit", "reject")}
        try:
            unit = self.codec.forge(action.kind, fields, direction.last_unit)
        except Malformed as error:
            self.undeliverable += 1
            if self._acting is not None:
                self._acting.could_not_act(f"the message could not be forged ({error})")
            return

        head = self._make_forged_head(link, action)
        self._inserter.give(KeptMessage(self._packet.now_ns, link, head, (direction, unit)))

    def _when_whole(self, link: Link, head: MessageHead, do: Callable[[KeptMessage], None]) -> None:
        self._last_kept = KeptMessage(self._packet.now_ns, link, head, self._current_unit)
        do(self._last_kept)  # the message is already complete

    def stats(self) -> dict[str, Any]:
        stats = super().stats()
        stats["undeliverable"] += self._inserter.undeliverable
        stats["held"] += len(self._inserter)
        stats["observer_overruns"] = self._observer.overruns
        return stats

    @property
    def due_ns(self) -> int | None:
        return self._inserter.due_ns

    def tick(self, now_ns: int) -> None:
        self._inserter.tick(now_ns)

    @property
    def has_idle_work(self) -> bool:
        return self._observer.is_behind

    def do_idle_work(self) -> None:
        self._observer.read_slice()

    def is_wanted(self, link: Link) -> bool:
        """See ``UnitStage``."""
        return bool(self._list_open_rules(link) or self.watch.waiting or self.table.open or not self._inserter.is_idle)

    def passes_early(self, link: Link, start: bytes) -> bool:
        """See ``UnitStage``. Nothing could be inserted while it passes."""
        needs_every_unit = self.watch.waiting or self.table.open or self._to_forge or not self._inserter.is_idle
        if self.codec.kinds_begun is None or needs_every_unit:
            return False
        try:
            kinds = self.codec.kinds_begun(start)
        except Exception as error:  # a user's codec may raise anything, and the stream must stay complete
            self.failed(error)
            return False
        if kinds is None or any(kinds_matched(rule.match).intersection(kinds) for rule in self._list_open_rules(link)):
            return False
        self.reach[link].read += 1
        return True

    def settle(self, now_ns: int) -> bool:
        """Forget the connections that have ended. Without rules, give those to the observer that need no splicer."""
        self._inserter.tick(now_ns)
        is_unused = not self._is_needed and self._inserter.is_idle
        had_connections = bool(self._connections)
        for key, connection in list(self._connections.items()):
            splicer = connection.splicer
            if splicer.is_finished:
                del self._connections[key]
            elif is_unused and splicer.is_neutral and all(direction.is_at_rest for direction in connection.directions):
                self._observer.take_back(key, self._connections.pop(key))
        return is_unused and had_connections and not self._connections

    def flush(self) -> None:
        super().flush()
        self._inserter.flush()

    def _splicers(self) -> Iterable[Splicer]:
        return (connection.splicer for connection in self._connections.values())

    def _splice(self, splicer: Splicer, forth: bool, decision: Decision) -> bool:
        changed = super()._splice(splicer, forth, decision)
        self._inserter.note_timer(splicer)
        return changed

    def _effect(self, link: Link) -> ActionEffect | None:
        """Return the same effect for all links, as splicing needs both directions, or None if none is needed."""
        return self._apply if self._is_needed or self._connections else None

    def _connection(self, view: PacketView) -> SplicedConnection | None:
        """Return the state of a packet's TCP connection. A new one is followed only if its messages matter."""
        link = view.link
        key = view.connection
        assert link is not None
        assert key is not None

        connection = self._connections.get(key)
        opens = (view.flags or 0) & (SYN | ACK) == SYN
        if connection is not None:
            is_from_opener = link == connection.directions[0].link
            reuses_ports = opens and connection.splicer.followed_by(is_from_opener, view.seq or 0)
            if not reuses_ports:
                self._connections.move_to_end(key)
                return connection

        is_wanted = self._rules.get(link) or self._rules.get(link.reverse) or self.watch.waiting or self.table.open
        if not is_wanted and connection is None:  # an earlier connection's splicer must be replaced in any case
            return None

        if connection is not None:
            connection.splicer.close()
        if len(self._connections) >= _MAX_CONNECTIONS:
            _, oldest = self._connections.popitem(last=False)
            oldest.splicer.close()
        ports = view.source_port or 0, view.target_port or 0
        connection = self._observer.hand_over(key)
        if connection is None or opens:
            connection = SplicedConnection(self, link, ports, joined=not opens)
        if not opens:
            self.handshakes.inform(connection.splicer, view, forth=link == connection.directions[0].link)
        self._connections[key] = connection
        return connection

    def report_too_large(self, link: Link) -> None:
        """Report a unit that passes unread for its size, to the rules that may match a large message."""
        for bound in self._rules.get(link, ()):
            gate = bound.gate
            may_match = kinds_matched(gate.rule.match) & {*KINDS_WITH_WRITES, "MsgSnap"}
            if may_match and gate.in_window(self._packet.now_ns) and not isinstance(gate.rule.action, Accept | Forge):
                gate.could_not_act("a message was too large to be read, and passed")

    def decide(self, direction: EditedDirection, unit: bytes) -> UnitFate:
        """Return whether a unit (a message with its framing) passes, is removed or replaced, according to the rules."""
        fate = self._evaluate_rules(direction, unit)
        if self._to_forge:  # this stream is followed, and is between two messages

            def possible(link: Link, action: Forge) -> bool:
                return self.codec.can_forge(action.kind, direction.last_unit if link == direction.link else b"")

            self._forge_what_waits(self._packet.now_ns, possible)

        # If the protocol needs its order, a unit must not overtake those that wait. It joins their queue.
        if not self.codec.in_order or not direction.queue or fate is _QUEUED:
            return fate
        passing = fate.instead if fate.lost else unit
        if not fate.lost or passing:
            self._note_waiting()
            for _ in range(1 + fate.copies):
                self._inserter.enqueue(direction, QueuedUnit(passing, heads=self._heads))
        return UnitFate(lost=True)

    def _evaluate_rules(self, direction: EditedDirection, unit: bytes) -> UnitFate:
        """Decode a unit, and carry out the decisions on its messages. By default the unit passes."""
        self._current_unit = direction, unit
        self._heads = []
        try:
            heads = self._read_heads(direction.read(unit), direction.bytes_to_end)
            parts = self._split(unit, len(heads))
        except Exception as error:  # an error in a user's codec: the message passes, and the stream stays complete
            self.failed(error)
            return UnitFate()

        # A unit without a message shares the fate of the message before it.
        taken = direction.taken
        if not heads and taken is not None and not taken.lost:
            _, taken_bytes = taken.item
            taken.item = direction, taken_bytes + unit
            return UnitFate(lost=True)
        if not heads and direction.dropped and unit.isspace():  # the end of that message's line
            return UnitFate(lost=True)
        return self._decide_parts(direction, parts, heads) if parts else self._decide_whole(direction, unit, heads)

    def _split(self, unit: bytes, messages: int) -> Sequence[bytes]:
        """Return the result of ``Codec.split``, or nothing if the unit stays whole. Raises Malformed."""
        if messages < 2 or self.codec.split is None or self.codec.in_order:
            return ()
        parts = self.codec.split(unit)
        if len(parts) < messages:
            raise Malformed(f"split returned {len(parts)} units for {messages} messages")
        return parts

    def _decide_parts(self, direction: EditedDirection, parts: Sequence[bytes], heads: list[MessageHead]) -> UnitFate:
        """Give each message of a unit its own fate. If all pass, the unit keeps its bytes."""
        fates = [self._decide_whole(direction, part, [head]) for part, head in zip(parts, heads, strict=False)]
        if all(fate == UnitFate() for fate in fates):
            return UnitFate()
        remaining = [
            fate.instead if fate.lost else part * (1 + fate.copies) for part, fate in zip(parts, fates, strict=False)
        ]
        return UnitFate(lost=True, instead=b"".join([*remaining, *parts[len(heads) :]]))

    def _decide_whole(self, direction: EditedDirection, unit: bytes, heads: list[MessageHead]) -> UnitFate:
        """Carry out the first decision on one of a unit's messages. The others share its fate."""
        self._current_unit = direction, unit
        self._heads = heads
        for head in heads:
            decision = self._ask(direction.link, head)
            if decision is None:
                continue
            bound, action = decision
            if bound is None:  # no rule, but a user's program has taken it
                direction.taken = self._last_kept if self.codec.in_order else None
                return UnitFate(lost=True)
            message = KeptMessage(self._packet.now_ns, direction.link, head, self._current_unit)
            return carry_out(self, bound, action, message, self._packet.departure_ns)
        return UnitFate()

    # The ``Transport``. A unit that is delivered later is ``lost`` from its present position.

    @property
    def waiting(self) -> int:
        """See ``Transport``."""
        return len(self._inserter)

    def accept(self, message: KeptMessage) -> UnitFate:
        """See ``Transport``."""
        return UnitFate()

    def pass_instead(self, bound: BoundRule, message: KeptMessage, reason: str) -> UnitFate:
        """See ``Transport``."""
        self._withdraw_action(bound, reason)
        return UnitFate()

    def rewrite(self, bound: BoundRule, message: KeptMessage, action: RewriteMessage) -> UnitFate:
        """See ``Transport``."""
        _, unit = message.item
        return self._rewrite_unit(bound, action, message.head, unit)

    def delay(self, message: KeptMessage, due_ns: int) -> UnitFate:
        """Take a unit out of its stream until ``due_ns``. If the protocol needs its order, later units wait too."""
        direction, unit = message.item
        self._share_fate(RuleEffect.DELAY, message.head)
        if self.codec.in_order:
            self._inserter.enqueue(direction, QueuedUnit(unit, due_ns, heads=[message.head]))
            return _QUEUED
        self._inserter.postpone(due_ns, PendingUnit(direction, unit, [message.head]))
        return UnitFate(lost=True)

    def hold(self, bound: BoundRule, message: KeptMessage) -> UnitFate:
        """Take a message out of its stream until its release. If the protocol needs its order, later ones wait too."""
        self._share_fate(RuleEffect.HOLD, message.head)
        bound.held.append(message)
        if not self.codec.in_order:
            return UnitFate(lost=True)

        direction, unit = message.item
        queued = QueuedUnit(unit, held=True, heads=[message.head])
        message.item = direction, queued
        self._inserter.enqueue(direction, queued)
        return _QUEUED

    def duplicate(self, bound: BoundRule, message: KeptMessage, times_ns: Sequence[int]) -> UnitFate:
        """Let a unit pass. Copies without a gap follow it directly."""
        direction, unit = message.item
        heads = [message.head, *self._note_others(RuleEffect.DUPLICATE, message.head)]
        if max(times_ns) <= self._packet.departure_ns:
            if not direction.queue:  # else they wait with the unit, and are reported when they leave
                for head, time_ns in itertools.product(heads, times_ns):
                    head.report_delivery(time_ns, has_arrived=True)
            return UnitFate(copies=len(times_ns))
        for due_ns in times_ns:
            self._inserter.postpone(due_ns, PendingUnit(direction, unit, heads))
        return UnitFate()

    def drop(self, bound: BoundRule, message: KeptMessage) -> UnitFate:
        """Remove a unit. If the protocol's receiver must get something, send the codec's replacement instead."""
        _, unit = message.item
        if self.codec.instead_of is None:
            self._share_fate(RuleEffect.DROP, message.head)
            return UnitFate(lost=True)
        try:
            instead = self.codec.instead_of(unit)
        except Malformed:
            instead = None

        if instead is not None:
            self._share_fate(RuleEffect.DROP, message.head)
            self._heads = []  # the replacement has none of them
            return UnitFate(lost=True, instead=instead)
        if message.head.reject:  # it is already the refusal that would replace it
            return UnitFate()
        return self.pass_instead(bound, message, "the codec has no replacement for the dropped message")


NOT_RECORDED = "--no-record turns off the reading of messages"
UNREAD = (
    f"no codec reads the messages of these nodes (--codec FILE.py adds a codec: {locate('docs/reference/raft.md')})"
)
_NO_UNIT = f"the codec has no unit ({locate('docs/reference/raft.md')})"


def message_rules(
    codec: Codec | None,
    *,
    present: Callable[[bytes], bytes],
    send: Callable[[bytes], object],
    peers: Mapping[str, tuple[str, int | None]] | None = None,
    nodes: NodeSignals | None = None,
    clients: Iterable[str] = (),
) -> MessageRules:
    """Return the engine's stage for messages of this codec. Without one, it refuses every rule on messages.

    ``send`` sends a packet to a node. ``peers`` maps nodes to the address and port at which other nodes reach them.
    The rest is that of ``MessageRules``.
    """
    options: dict[str, Any] = {"present": present, "nodes": nodes, "clients": clients}
    if codec is not None and codec.calls is not None:
        return CallRules(codec, send, **options)
    if codec is not None and codec.unit is not None:
        return SplicedRules(codec, send, **options)
    if codec is not None and codec.editable:
        stage: MessageRules = by_name(codec.editor)(peers or {}, **options)
        stage.send = send
        return stage
    return MessageRules(why_not=UNREAD if codec is None else codec.why_not or _NO_UNIT, **options)
