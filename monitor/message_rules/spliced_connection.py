"""One TCP connection that goes through a splicer.

Each direction is split into units for the rules. Removed units can be put back later, between two others.
"""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.message_rules.deliveries import InsertionWatch, report_lost
from raftmon.monitor.message_rules.dispatch import MAX_WAITING
from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.packets.view import Connection
from raftmon.monitor.raft.codecs.base import BEGINNING_BYTES, MAX_SNIFFED, Codec, guess
from raftmon.monitor.raft.codecs.framings import ResumableUnit, UnitProgress
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.monitor.splice.direction import Edit, Insert, Keep, Remove
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link

_MAX_UNIT = 64 << 20
_MAX_SEARCHED_AGAIN = 256 << 10  # for a ``unit`` that searches from the first byte with each segment
_MAX_TEMPLATE_BYTES = 64 << 10
_MIN_PREFIX_BYTES = 8  # bytes that a codec needs for recognition (``Codec.begins``)


@dataclass(slots=True)
class UnitFate:
    """The fate of a unit: ``lost`` removes it, ``instead`` replaces it, and ``copies`` follow it immediately."""

    lost: bool = False
    instead: bytes = b""
    copies: int = 0


@dataclass(slots=True, eq=False)
class QueuedUnit:
    """A unit that waits in the order of its stream, until ``due_ns`` or while it is ``held``."""

    unit: bytes
    due_ns: int = 0
    held: bool = False
    heads: Sequence[MessageHead] = ()


class UnitReader(Decoder):
    """Collects the messages of units that are fed to a codec's taps."""

    def __init__(self, codec: Codec) -> None:
        super().__init__(codecs=(codec,))
        self.read: list[RaftMessage] = []

    def message(self, message: RaftMessage) -> None:
        self.name_group(message)
        self.read.append(message)

    def decode(self, tap: Consumer, unit: bytes) -> list[RaftMessage]:
        """Feed a unit to one of this reader's taps, and return its messages."""
        self.read = []
        tap.data(unit, 0)
        return self.read


class UnitStage(Protocol):
    """The stage that owns the connections and evaluates the rules. ``SplicedRules`` implements it."""

    codec: Codec
    reader: UnitReader
    unit: Callable[[bytes | bytearray], int | None]
    failed: Callable[[Exception], None]

    def is_wanted(self, link: Link) -> bool:
        """Whether anything may act on the messages of a link, or put some into its streams."""

    def passes_early(self, link: Link, start: bytes) -> bool:
        """Whether the first bytes of a unit show that nothing will act on it. If so, it counts as read."""

    def decide(self, direction: EditedDirection, unit: bytes) -> UnitFate:
        """Evaluate the rules for the messages of a unit."""

    def report_too_large(self, link: Link) -> None:
        """Report a unit that passes unread for its size."""


class EditedDirection:
    """One direction of a connection. It is the splicer's edit policy."""

    def __init__(self, owner: UnitStage, link: Link, connection: SplicedConnection, *, joined: bool) -> None:
        self._owner = owner
        self.link = link
        self.connection = connection
        self.forth = not connection.directions  # whether the first end sends it
        self._synchronised = not joined  # whether the boundaries of units (framed messages) are known
        self._buffer = bytearray()
        self._progress = UnitProgress()
        self._max_searched = _MAX_UNIT if isinstance(owner.unit, ResumableUnit) else _MAX_SEARCHED_AGAIN
        self.withheld = 0  # bytes at the beginning of the buffer that were already removed
        self._has_passed = False  # whether the buffer's bytes were only observed, so that the receiver has them
        self._is_joining = joined  # whether bytes may have passed unseen, until the first ones are fed
        self._oversized_remaining = 0  # remaining bytes of a message that is too large to buffer
        self.queue: deque[QueuedUnit] = deque()  # units that must not overtake each other
        self.taken: KeptMessage | None = None  # the last message that a table holds, if the order matters
        self.last_unit = b""  # the model for forged messages
        self.carries = False  # whether messages were seen here; nodes may have other connections for other purposes
        self.bytes_to_end = 0  # from the start of the unit that is being decided to the end of its last segment
        self.dropped = False  # whether the last unit was removed permanently
        self.unread = 0  # bytes that passed without being decoded
        self.greets: bool | None = None  # whether the first unit had no message; None before it
        self.postponed = 0  # units that will be put back at a known time

    @property
    def ended(self) -> bool:
        """Whether the connection was reset, or the sender has closed it."""
        return self.connection.splicer.has_ended(self.forth)

    @property
    def between_messages(self) -> bool:
        """Whether data can be inserted now."""
        return self._is_readable and not self._has_passed

    @property
    def is_at_rest(self) -> bool:
        """Whether no byte is withheld."""
        return not self.withheld and not self.queue

    @property
    def _is_readable(self) -> bool:
        """Whether the buffer begins with a unit that can be decoded."""
        return self._synchronised and not self._oversized_remaining

    def observe(self, data: bytes) -> None:
        """Decode the stream's next bytes, which have passed without rules. Raises the exceptions of the codec."""
        self._buffer += data[self._count_unreadable(data) :]
        while self._buffer and (size := self._find_next_cut(observing=True)) is not None:
            self._read_passed_unit(size)
        self._has_passed = bool(self._buffer)

    def _read_passed_unit(self, size: int) -> None:
        """Remove a unit from the buffer, and show it only to the decoder, because later units may depend on it."""
        unit = bytes(self._buffer[:size])
        del self._buffer[:size]
        self._progress.resume = None
        for message in self.read(unit) if self._is_readable else ():
            head_of(message)  # reads its entries, from which a codec may learn, as OVSDB's does the keys of rows

    def skip(self, size: int) -> None:
        """Give up the current unit, because ``size`` bytes have passed that were not observed."""
        self._buffer.clear()
        self._progress.resume = None
        self._has_passed = self._synchronised = False
        self._oversized_remaining = 0
        self.connection.taps[not self.forth].hole(size)

    def resume_at(self, seq: int) -> None:
        """Begin splicing at the sequence number that follows the observed bytes."""
        self._is_joining = True
        self.connection.splicer.join_at(self.forth, seq)

    def check_position(self, decision: Decision) -> None:
        """Move on if bytes before a packet have passed unseen."""
        view = decision.view
        splicer = self.connection.splicer
        passed_seq = decision.received_seq
        if self._is_joining:
            if decision.join_seq is not None and splicer.next_seq(self.forth) is None:
                splicer.join_at(self.forth, decision.join_seq)
            if view.payload_size or view.fin:
                self._is_joining = False
                passed_seq = view.seq if decision.join_seq is None else decision.join_seq

        if passed_seq is not None and (missed := splicer.skip_to(self.forth, passed_seq)):
            self.skip(missed)

    def _count_unreadable(self, data: bytes) -> int:
        """Return how many of the stream's next bytes pass unread."""
        self.connection.begin_with(data, by_opener=self.forth)
        if self._oversized_remaining:  # the rest of a unit that is too large
            skipped = min(self._oversized_remaining, len(data))
            self._oversized_remaining -= skipped
            return skipped

        # While the boundaries of units are unknown, everything passes until a segment begins with one.
        self._synchronised = self._synchronised or self._begins_with_unit(data)
        return 0 if self._synchronised else len(data)

    def _finish_passed_unit(self) -> int:
        """Return how many bytes of the buffer pass, because the receiver already has the beginning of their unit."""
        size = self._find_next_cut()
        if size is None:
            return len(self._buffer)
        self._has_passed = False
        try:
            self._read_passed_unit(size)
        except Exception as error:  # a user's codec may raise anything, and the stream must stay complete
            self._owner.failed(error)
        return size

    def feed(self, data: bytes) -> list[Edit]:
        """Split the stream's next bytes into units (framed messages), and return the edits that the rules decide."""
        unreadable = self._count_unreadable(data)
        self.unread += unreadable
        edits: list[Edit] = [Keep(unreadable)] if unreadable else []
        if unreadable == len(data):
            return edits

        buffered = len(self._buffer)
        self._buffer += data[unreadable:]
        if self._has_passed:
            edits.append(Keep(self._finish_passed_unit() - buffered))
            if self._has_passed:
                return edits

        while self._buffer and (size := self._find_next_cut()) is not None:
            edits += self._take_unit(bytes(self._buffer[:size]), readable=self._is_readable)

        if not self._buffer:
            return edits
        if self.is_at_rest and not self._needs_whole_unit():
            self._has_passed = True
            self.dropped = False
            return [*edits, Keep(len(self._buffer))]

        # The receiver gets no part of a unit until it is complete and the rules have decided.
        edits.append(Remove(len(self._buffer) - self.withheld))
        self.withheld = len(self._buffer)
        return edits

    def _needs_whole_unit(self) -> bool:
        start = bytes(self._buffer[:BEGINNING_BYTES])
        return self._owner.is_wanted(self.link) and not self._owner.passes_early(self.link, start)

    def _begins_with_unit(self, segment: bytes) -> bool:
        codec = self._owner.codec
        if codec.unit_begins is not None:
            return codec.unit_begins(segment)
        return bool(codec.begins(segment, False))

    def _find_next_cut(self, *, observing: bool = False) -> int | None:
        """Return the size of the buffer's first unit, or None if it is incomplete.

        If the unit is malformed or too large, return the size of the whole buffer, which then passes unread.
        """
        buffered = len(self._buffer)
        try:
            size = self._measure_unit()
        except Exception as error:  # a user's codec may raise anything, and the stream must stay complete
            if not isinstance(error, Malformed):
                if observing:
                    raise
                self._owner.failed(error)
            self._synchronised = False
            return buffered

        if size is not None and size <= buffered:
            return size
        if size is not None and size > _MAX_UNIT:
            self._report_too_large()
            self._oversized_remaining = size - buffered
            return buffered
        if size is None and buffered > self._max_searched:
            self._report_too_large()
            self._synchronised = False
            return buffered
        return None

    def _report_too_large(self) -> None:
        if self.carries:
            self._owner.report_too_large(self.link)

    def _measure_unit(self) -> int | None:
        unit = self._owner.unit
        if isinstance(unit, ResumableUnit):
            return unit.search(self._buffer, self._progress)
        return unit(self._buffer)

    def wait_for_unit(self) -> None:
        """Let everything pass until a segment begins with a unit."""
        self._synchronised = False

    def finish(self) -> list[Edit]:
        """See ``EditPolicy.finish``. It inserts the beginning of a message that never became complete."""
        rest = b"" if self._has_passed else bytes(self._buffer)
        self._buffer = bytearray()
        self.withheld = 0
        return [Insert(rest)] if rest else []

    def _take_unit(self, unit: bytes, *, readable: bool) -> list[Edit]:
        """Remove a unit from the buffer, and return its edits. The rules see it only if it is ``readable``."""
        withheld = min(self.withheld, len(unit))  # its bytes that were removed from earlier segments
        self.withheld -= withheld
        self.bytes_to_end = len(self._buffer)
        del self._buffer[: len(unit)]
        self._progress.resume = None

        framing = self._owner.unit
        if readable and isinstance(framing, ResumableUnit) and framing.split is not None:
            # Later units rely on the definitions in this one, so these pass whatever happens to the message.
            definitions, message = framing.split(unit)
            if definitions:
                self.read(definitions)
                return [
                    Remove(len(unit) - withheld),
                    Insert(definitions),
                    *self._decide(message, len(message), readable=True),
                ]
        return self._decide(unit, withheld, readable=readable)

    def _decide(self, unit: bytes, withheld: int, *, readable: bool) -> list[Edit]:
        """Return the edits for a unit whose first ``withheld`` bytes are already removed from the stream."""
        if readable:
            fate = self._owner.decide(self, unit)
        else:
            fate = UnitFate()
            self.unread += len(unit)

        self.dropped = fate.lost and not fate.instead
        if fate.lost:
            return [Insert(fate.instead), Remove(len(unit) - withheld)]
        # The unit passes, so its withheld beginning is put back.
        copies = [Insert(unit)] * fate.copies
        return [Insert(unit[:withheld]), Keep(len(unit) - withheld), *copies]

    def read(self, unit: bytes) -> list[RaftMessage]:
        """Return the messages in a unit."""
        if len(unit) <= _MAX_TEMPLATE_BYTES:
            self.last_unit = unit
        messages = self._owner.reader.decode(self.connection.taps[not self.forth], unit)
        if self.greets is None:
            self.greets = not messages
        self.carries = self.carries or bool(messages)
        return messages


class SplicedConnection:
    """A splicer with the decoders of its two directions."""

    def __init__(self, owner: UnitStage, link: Link, ports: tuple[int, int], *, joined: bool) -> None:
        self.directions: tuple[EditedDirection, ...] = ()
        for directed_link in (link, link.reverse):
            self.directions += (EditedDirection(owner, directed_link, self, joined=joined),)
        self.renew_splicer()

        first_port, second_port = ports
        flow = Flow(link.source, first_port, link.target, second_port, opener=True, from_start=not joined)
        self.taps = owner.reader.taps_for(owner.codec, flow, flow.reverse)  # the decoder of each direction
        self._codec = owner.codec
        self._begun = joined  # whether the connection's first bytes have passed

    def renew_splicer(self) -> None:
        """Replace a splicer that has nothing left to do by one that can join the connection later."""
        self.splicer = Splicer(self.directions[0], self.directions[1])
        self.splicer.delays_end = self._has_postponed

    def _has_postponed(self, forth: bool) -> bool:
        direction = self.directions[not forth]
        return direction.postponed > 0 and direction.between_messages

    def begin_with(self, data: bytes, *, by_opener: bool) -> None:
        """Check the first bytes of the connection. If the protocol is foreign, pass everything until a unit begins."""
        if not self._begun and not by_opener and self._has_complete_unit(data):
            return  # a server may speak first, as over HTTP/2; the opener's bytes identify the protocol

        can_identify = not self._begun and len(data) >= _MIN_PREFIX_BYTES
        self._begun = True
        if can_identify and guess((self._codec,), data[:MAX_SNIFFED], from_start=True) == "foreign":
            for direction in self.directions:
                direction.wait_for_unit()

    def _has_complete_unit(self, data: bytes) -> bool:
        assert self._codec.unit is not None
        try:
            size = self._codec.unit(data)
        except Exception:  # an error in a user's codec is reported when the direction measures its units
            return False
        return size is not None and size <= len(data)


def head_of(message: RaftMessage) -> MessageHead:
    """Return the header of a complete message, with all fields that conditions use."""
    operations = [operation for entry in message.entries for operation in entry.operations]
    head = MessageHead(
        kind=message.kind,
        carrier="spliced",
        term=message.term,
        log_term=message.log_term,
        index=message.index,
        entries=len(message.entries),
        commit=message.commit,
        size=message.size,
        reject=message.reject,
        keys=[operation.key for operation in operations if operation.key],
        operations=[operation.name for operation in operations],
        context=message.context or None,
        group=message.group,
        logged=operations,
        reject_hint=message.reject_hint,
        snapshot_index=message.snapshot_index,
        channel=message.channel.name,
        system=message.channel.system,
    )
    if message.entries and message.entries[0].index:
        head.first_index = message.entries[0].index
        head.last_index = message.entries[-1].index
    return head


_RETRY_NS = 10_000_000
_REDIAL_NS = 500_000_000
_ORPHAN_TIMEOUT_NS = 10_000_000_000  # how long a message waits for its link's next connection


class PendingUnit(NamedTuple):
    """A unit for a direction, with the headers of its messages. Without bytes, it is a reminder to drain the queue."""

    direction: EditedDirection
    unit: bytes = b""
    heads: Sequence[MessageHead] = ()


class UnitInserter:
    """Puts messages into the streams of ``connections``, which are sorted with the newest last.

    ``send`` sends one finished packet. ``moves`` is whether a message may go into another connection than its own. That
    is impossible if the protocol relies on all responses. ``undeliverable`` is the number of messages that could not be
    put back.
    """

    def __init__(
        self,
        connections: OrderedDict[Connection, SplicedConnection],
        send: Callable[[bytes], object],
        *,
        moves: bool = True,
        watch: InsertionWatch | None = None,
    ) -> None:
        self._watch = watch or InsertionWatch()
        self._may_change_connection = moves
        # Inserted units, with the stream offset at which each ends, until their receiver acknowledges them.
        self._unacknowledged: dict[EditedDirection, deque[tuple[PendingUnit, int]]] = {}
        self._timed: dict[Splicer, int] = {}  # the splicers that need a tick, with its time
        # Units whose connection has ended, with the deadline for finding another one.
        self._orphans: deque[tuple[int, PendingUnit]] = deque(maxlen=MAX_WAITING)
        self._next_check_ns = 0  # when to check their connections
        self._connections = connections
        self._send = send
        self.undeliverable = 0
        self._scheduled: list[tuple[int, int, PendingUnit]] = []  # a heap by time and serial number
        self._order = itertools.count()
        self._released: deque[KeptMessage] = deque()  # to be put back at the next tick

    def __len__(self) -> int:
        return len(self._scheduled)

    @property
    def is_idle(self) -> bool:
        """Whether no message waits to be put back."""
        return not (self._scheduled or self._released or self._orphans)

    def give(self, message: KeptMessage) -> None:
        """Put a message back at the next tick. Can be called on any thread."""
        self._released.append(message)

    def note_timer(self, splicer: Splicer) -> None:
        """Note when a splicer needs its next tick. Call it after each use of the splicer."""
        due_ns = splicer.due_ns
        if due_ns is None:
            self._timed.pop(splicer, None)
        else:
            self._timed[splicer] = due_ns

    @property
    def due_ns(self) -> int | None:
        """The time for the next call of ``tick``, or None."""
        times = list(self._timed.values())
        if self._scheduled:
            times.append(self._scheduled[0][0])  # the earliest time in the heap
        if self._orphans or any(direction.connection.splicer.closed for direction in self._unacknowledged):
            times.append(self._next_check_ns)  # to move units to another connection
        return 0 if self._released else min(times, default=None)

    def tick(self, now_ns: int) -> None:
        """Put back the messages that are due, and retransmit unacknowledged data."""
        self._reroute_orphans(now_ns)
        while self._released:
            self._put_back(self._released.popleft(), now_ns)

        while self._scheduled and self._scheduled[0][0] <= now_ns:
            due_ns, _, pending = heapq.heappop(self._scheduled)
            if due_ns:
                self._watch.lateness_ns.add(now_ns - due_ns)
            if pending.unit:
                self.put(pending, now_ns)
            else:
                self.drain(pending.direction, now_ns)
            self._end_postponement(pending.direction, now_ns)

        for splicer, due_ns in list(self._timed.items()):
            if due_ns <= now_ns:
                self._deliver(splicer, splicer.tick(now_ns))

    def _end_postponement(self, direction: EditedDirection, now_ns: int) -> None:
        """Count a unit whose time has come, and deliver a FIN that has waited only for this one."""
        direction.postponed -= 1
        splicer = direction.connection.splicer
        self._deliver(splicer, splicer.resume_end(direction.forth, now_ns))

    def flush(self) -> None:
        """Make all delayed units due, in the order of their times."""
        self._scheduled = [(0, next(self._order), pending) for _, _, pending in sorted(self._scheduled)]
        for direction in {pending.direction for _, _, pending in self._scheduled}:
            for queued in direction.queue:
                queued.due_ns = 0
        for splicer in list(self._timed):
            self.note_timer(splicer)

    def _put_back(self, message: KeptMessage, now_ns: int) -> None:
        """Put a released message into its stream, or into a newer stream of its link if its own has ended."""
        direction, item = message.item
        if direction.taken is message:
            direction.taken = None

        if isinstance(item, QueuedUnit):  # it has kept its position in the direction's queue
            item.held = False
            self.drain(direction, now_ns)
            return
        if direction.ended and self._may_change_connection:
            direction = self._find_successor(direction) or direction
        self.put(PendingUnit(direction, item, [message.head]), now_ns)

    def put(self, pending: PendingUnit, now_ns: int, again: PendingUnit | None = None) -> bool:
        """Put a unit into the stream, and return True. If that is impossible now, retry it later and return False.

        ``again`` replaces the unit in the later attempt.
        """
        direction = pending.direction
        splicer = direction.connection.splicer
        if not direction.between_messages and not direction.ended:
            self.postpone(now_ns + _RETRY_NS, again or pending)
            return False
        if direction.ended and self._may_change_connection:  # the unit waits for the link's next connection
            self._orphans.append((now_ns + _ORPHAN_TIMEOUT_NS, pending))
            return True

        packets = self._watch.insert(splicer, direction.forth, pending.unit, pending.heads, now_ns)
        if packets is None:
            self.undeliverable += 1
        else:
            self._deliver(splicer, packets)
            if self._may_change_connection:
                # Keep it until it is acknowledged, in case this connection breaks first.
                end_offset = splicer.through(direction.forth)[0]
                self._unacknowledged.setdefault(direction, deque(maxlen=MAX_WAITING)).append((pending, end_offset))
        return True

    def _reroute_orphans(self, now_ns: int) -> None:
        """Move messages from broken connections to the link's next connection."""
        # An inserted unit becomes an orphan if its connection closes before the receiver has acknowledged it.
        for direction, inserted in list(self._unacknowledged.items()):
            splicer = direction.connection.splicer
            _, acknowledged = splicer.through(direction.forth)
            while inserted and inserted[0][1] <= acknowledged:
                inserted.popleft()
            if splicer.closed or not inserted:
                self._orphans.extend((now_ns + _ORPHAN_TIMEOUT_NS, pending) for pending, _ in inserted)
                del self._unacknowledged[direction]

        # Each orphan goes into a newer stream, or waits for one until its deadline.
        for _ in range(len(self._orphans)):
            until_ns, pending = self._orphans.popleft()
            orphaned_ns = until_ns - _ORPHAN_TIMEOUT_NS
            stream = self._find_successor(pending.direction, waited_ns=now_ns - orphaned_ns)
            if stream is not None and stream.between_messages:
                self.put(pending._replace(direction=stream), now_ns)
            elif now_ns < until_ns:
                self._orphans.append((until_ns, pending))
            else:
                self.undeliverable += 1
                report_lost(pending.heads, now_ns)
        self._next_check_ns = now_ns + _RETRY_NS

    def postpone(self, due_ns: int, pending: PendingUnit) -> None:
        """Put a unit into the stream at ``due_ns``. If MAX_WAITING others wait, count it as undeliverable instead."""
        if len(self._scheduled) >= MAX_WAITING:
            self.undeliverable += 1
        else:
            pending.direction.postponed += 1
            heapq.heappush(self._scheduled, (due_ns, next(self._order), pending))

    def enqueue(self, direction: EditedDirection, queued: QueuedUnit) -> None:
        """Add a unit to the queue of its direction."""
        if len(direction.queue) >= MAX_WAITING:
            self.undeliverable += 1
            return
        direction.queue.append(queued)
        if not queued.held:
            self.postpone(queued.due_ns, PendingUnit(direction))

    def drain(self, direction: EditedDirection, now_ns: int) -> None:
        """Put the queued units that are due into the stream, in order, up to the first that must wait longer."""
        while direction.queue and not direction.queue[0].held and direction.queue[0].due_ns <= now_ns:
            first = direction.queue[0]
            if not self.put(PendingUnit(direction, first.unit, first.heads), now_ns, again=PendingUnit(direction)):
                return
            direction.queue.popleft()

    def _find_successor(self, ended: EditedDirection, waited_ns: int = 0) -> EditedDirection | None:
        """Return the stream for the messages of one that ended: preferably one that the same node dialled.

        Many nodes read requests only from the connections that they accepted, and responses from those they dialled.
        """
        same_dialler = [
            direction
            for connection in reversed(self._connections.values())
            for direction in connection.directions
            if direction.link == ended.link and direction.forth == ended.forth and not direction.ended
        ]
        stream = same_dialler[0] if len(same_dialler) == 1 else self.open_stream(ended.link)
        if stream is None:
            return None
        if ended.greets and stream.greets is None and stream.forth == ended.forth:
            return None  # nothing may precede its greeting

        # A silent stream that the other node dialled may never be read, so the message waits for a better one.
        return stream if same_dialler or stream.carries or waited_ns > _REDIAL_NS else None

    def open_stream(self, link: Link) -> EditedDirection | None:
        """Return the newest open stream of a link, preferably one on which messages arrived. None if there is none.

        If both nodes connect to each other, all messages of the link may use one of the two connections. nats-server
        has several routes between two nodes, and Raft's messages use one of them.
        """
        silent = None
        for connection in reversed(self._connections.values()):
            for direction in connection.directions:
                if direction.link == link and not direction.ended:
                    if direction.carries:
                        return direction
                    silent = silent or direction
        return silent

    def _deliver(self, splicer: Splicer, packets: Sequence[bytes]) -> None:
        self.note_timer(splicer)
        for packet in packets:
            self._send(packet)
