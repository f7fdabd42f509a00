"""One TCP connection that goes through a splicer.

Each direction is split into units for the rules. Removed units can be put back later, between two others.
"""

from __future__ import annotations

import heapq
import itertools
from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from raftmon.monitor.message_rules.bound_rule import KeptMessage
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.packets.view import Connection
from raftmon.monitor.raft.codecs.base import MAX_SNIFFED, Codec, guess
from raftmon.monitor.raft.codecs.framings import ResumableUnit, UnitProgress
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.decoder import Decoder
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.splice.direction import Edit, Insert, Keep, Remove
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link

if TYPE_CHECKING:
    from raftmon.monitor.message_rules.spliced import SplicedRules

_MAX_UNIT = 64 << 20
_MAX_SEARCHED_AGAIN = 256 << 10  # for a ``unit`` that searches from the first byte with each segment
_MAX_LIKE = 64 << 10
_LEAST_BEGINNING = 8  # bytes that a codec needs for recognition (``Codec.begins``)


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


class UnitReader(Decoder):
    """Collects the messages of units that are fed to a codec's taps."""

    def __init__(self, codec: Codec) -> None:
        super().__init__(codecs=(codec,))
        self.read: list[RaftMessage] = []

    def message(self, message: RaftMessage) -> None:
        self.read.append(message)


class EditedDirection:
    """One direction of a connection. It is the splicer's edit policy."""

    def __init__(self, owner: SplicedRules, link: Link, connection: SplicedConnection, *, joined: bool) -> None:
        self._owner, self.link, self.connection = owner, link, connection
        self.forth = not connection.directions  # whether the first end sends it
        self._synchronised = not joined
        self._buffer = bytearray()
        self._progress = UnitProgress()
        self._max_searched = _MAX_UNIT if isinstance(owner.unit, ResumableUnit) else _MAX_SEARCHED_AGAIN
        self._withheld = 0  # bytes at the beginning of the buffer that were already removed
        self._blind = 0  # remaining bytes of a message that is too large to buffer
        self.queue: deque[QueuedUnit] = deque()  # units that must not overtake each other
        self.taken: KeptMessage | None = None  # the last message that a table holds, if the order matters
        self.last_unit = b""
        self.carries = False  # whether messages were seen here; nodes may have other connections for other purposes
        self.began_unit = False  # whether the last bytes had the beginning of a unit, but not its end
        self.dropped = False  # whether the last unit was removed permanently
        self.unread = 0  # bytes that passed without being decoded

    @property
    def ended(self) -> bool:
        """Whether the connection was reset, or the sender has closed it."""
        return self.connection.splicer.has_ended(self.forth)

    @property
    def between_messages(self) -> bool:
        """Whether data can be inserted now."""
        return self._synchronised and not self._blind

    def feed(self, data: bytes) -> list[Edit]:
        self.connection.begin_with(data, by_opener=self.forth)
        if not self._synchronised and not self._blind:
            codec = self._owner.codec
            if not (codec.unit_begins(data) if codec.unit_begins is not None else codec.begins(data, False)):
                self.unread += len(data)
                return [Keep(len(data))]
            self._synchronised = True
        out: list[Edit] = []
        if self._blind:
            through = min(self._blind, len(data))
            self._blind -= through
            data = data[through:]
            self.unread += through
            out.append(Keep(through))
        self._buffer += data
        while self._buffer:
            size: int | None
            try:
                size = self._measure_unit()
            except Exception as error:
                if not isinstance(error, Malformed):
                    self._owner.failed(error)
                self._synchronised = False
                size = len(self._buffer)
            if size is not None and size > len(self._buffer) and size > _MAX_UNIT:
                self._report_too_large()
                self._blind = size - len(self._buffer)
                size = len(self._buffer)
            elif size is None and len(self._buffer) > self._max_searched:
                self._report_too_large()
                self._synchronised, size = False, len(self._buffer)
            elif size is None or size > len(self._buffer):
                break
            out += self._unit(bytes(self._buffer[:size]), asked=self._synchronised and not self._blind)
        out.append(Remove(len(self._buffer) - self._withheld))
        self.began_unit = bool(self._buffer) and not self._withheld
        self._withheld = len(self._buffer)
        return out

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
        rest, self._buffer, self._withheld = bytes(self._buffer), bytearray(), 0
        return [Insert(rest)] if rest else []

    def _unit(self, unit: bytes, *, asked: bool) -> list[Edit]:
        before = min(self._withheld, len(unit))
        self._withheld -= before
        del self._buffer[: len(unit)]
        self._progress.resume = None

        framing = self._owner.unit
        if asked and isinstance(framing, ResumableUnit) and framing.split is not None:
            definitions, message = framing.split(unit)
            if definitions:
                self.read(definitions)
                return [
                    Remove(len(unit) - before),
                    Insert(definitions),
                    *self._decide(message, len(message), asked=True),
                ]
        return self._decide(unit, before, asked=asked)

    def _decide(self, unit: bytes, before: int, *, asked: bool) -> list[Edit]:
        """Return the edits for a unit of which ``before`` bytes are already removed from the stream."""
        fate = self._owner.decide(self, unit) if asked else UnitFate()
        self.dropped = fate.lost and not fate.instead
        self.unread += 0 if asked else len(unit)
        if fate.lost:
            return [Insert(fate.instead), Remove(len(unit) - before)]
        return [Insert(unit[:before]), Keep(len(unit) - before), *([Insert(unit)] * fate.copies)]

    def read(self, unit: bytes) -> list[RaftMessage]:
        """Return the messages in a unit."""
        self.last_unit = unit if len(unit) <= _MAX_LIKE else self.last_unit
        found = self.connection.read(self, unit)
        self.carries = self.carries or bool(found)
        return found


class SplicedConnection:
    """A splicer with the decoders of its two directions."""

    def __init__(self, owner: SplicedRules, link: Link, ports: tuple[int, int], *, joined: bool) -> None:
        self.directions: tuple[EditedDirection, ...] = ()
        for way in (link, Link(link.target, link.source)):
            self.directions += (EditedDirection(owner, way, self, joined=joined),)
        self.splicer = Splicer(self.directions[0], self.directions[1])
        flow = Flow(link.source, ports[0], link.target, ports[1], True, not joined)
        self._taps = owner.reader.taps_for(owner.codec, flow, flow.reverse)
        self._reader, self._codec = owner.reader, owner.codec
        self._begun = joined

    def begin_with(self, data: bytes, *, by_opener: bool) -> None:
        """Check the first bytes of the connection. If the protocol is foreign, pass everything until a unit begins."""
        if not self._begun and not by_opener and self._has_complete_unit(data):
            return  # a server may speak first, as over HTTP/2; the opener's bytes identify the protocol
        begins, self._begun = not self._begun and len(data) >= _LEAST_BEGINNING, True
        if begins and guess((self._codec,), data[:MAX_SNIFFED], from_start=True) == "foreign":
            for direction in self.directions:
                direction.wait_for_unit()

    def _has_complete_unit(self, data: bytes) -> bool:
        assert self._codec.unit is not None
        try:
            size = self._codec.unit(data)
        except Exception:  # an error in a user's codec is reported when the direction measures its units
            return False
        return size is not None and size <= len(data)

    def read(self, direction: EditedDirection, unit: bytes) -> list[RaftMessage]:
        """Decode one unit of a direction, and return its messages."""
        self._reader.read.clear()
        self._taps[not direction.forth].data(unit, 0)
        return list(self._reader.read)


def head_of(message: RaftMessage) -> MessageHead:
    """Return the header of a complete message, with all fields that conditions use."""
    head = MessageHead(
        message.kind, "spliced", None, None, message.term, message.log_term, message.index, len(message.entries)
    )
    head.commit, head.size, head.reject = message.commit, message.size, message.reject
    operations = [operation for entry in message.entries for operation in entry.operations]
    head.keys = [operation.key for operation in operations if operation.key]
    head.operations = [operation.name for operation in operations]
    head.context, head.group = message.context or None, message.group
    head.logged = operations
    head.reject_hint = message.reject_hint
    head.snapshot_index = message.snapshot_index
    head.channel = message.channel.name
    head.system = message.channel.system
    if message.entries and message.entries[0].index:
        head.first_index = message.entries[0].index
        head.last_index = message.entries[-1].index
    return head


MAX_WAITING = 10_000
_AGAIN_NS = 10_000_000
_REDIAL_NS = 500_000_000
_HOMELESS_NS = 10_000_000_000  # how long a message waits for its link's next connection


class PutBack:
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
    ) -> None:
        self._moves = moves
        self._sent: deque[tuple[EditedDirection, bytes, int]] = deque(maxlen=MAX_WAITING)  # until they are received
        self._homeless: deque[tuple[int, EditedDirection, bytes]] = deque(maxlen=MAX_WAITING)
        self._look_ns = 0  # when to check their connections
        self._connections = connections
        self._send = send
        self.undeliverable = 0
        self._later: list[tuple[int, int, EditedDirection, bytes]] = []
        self._order = itertools.count()
        self._given: deque[KeptMessage] = deque()  # to be put back at the next tick

    def __len__(self) -> int:
        return len(self._later)

    def give(self, message: KeptMessage) -> None:
        """Put a message back at the next tick. Can be called on any thread."""
        self._given.append(message)

    @property
    def due_ns(self) -> int | None:
        """The time for the next call of ``tick``, or None."""
        due = [one.splicer.due_ns for one in self._connections.values() if one.splicer.due_ns is not None]
        if self._later:
            due.append(self._later[0][0])
        if self._homeless or any(direction.connection.splicer.closed for direction, _, _ in self._sent):
            due.append(self._look_ns)
        return 0 if self._given else min(due, default=None)

    def tick(self, now_ns: int) -> None:
        """Put back the messages that are due, and retransmit unacknowledged data."""
        self._move_to_next(now_ns)
        while self._given:
            message = self._given.popleft()
            direction, item = message.item
            if direction.taken is message:
                direction.taken = None
            if isinstance(item, QueuedUnit):
                item.held = False
                self.drain(direction, now_ns)
            elif direction.ended and self._moves:
                self.put(self._successor(direction) or direction, item, now_ns)
            else:
                self.put(direction, item, now_ns)
        while self._later and self._later[0][0] <= now_ns:
            _, _, direction, unit = heapq.heappop(self._later)
            if unit:
                self.put(direction, unit, now_ns)
            else:
                self.drain(direction, now_ns)
        for one in self._connections.values():
            if one.splicer.due_ns is not None and one.splicer.due_ns <= now_ns:
                self._deliver(one.splicer.tick(now_ns))

    def put(self, direction: EditedDirection, unit: bytes, now_ns: int, again: bytes | None = None) -> bool:
        """Put a unit into the stream, and return True. If that is impossible now, retry it later and return False.

        ``again`` is the data for the later attempt. By default it is the unit.
        """
        splicer = direction.connection.splicer
        if not direction.between_messages and not direction.ended:
            self.postpone(now_ns + _AGAIN_NS, direction, unit if again is None else again)
            return False
        if direction.ended and self._moves:
            self._homeless.append((now_ns + _HOMELESS_NS, direction, unit))
            return True
        packets = splicer.insert(direction.forth, unit, now_ns)
        if packets is None:
            self.undeliverable += 1
        else:
            self._deliver(packets)
            if self._moves:
                self._sent.append((direction, unit, splicer.through(direction.forth)[0]))
        return True

    def _move_to_next(self, now_ns: int) -> None:
        """Move messages from broken connections to the link's next connection."""
        for _ in range(len(self._sent)):
            direction, unit, place = self._sent.popleft()
            splicer = direction.connection.splicer
            if splicer.through(direction.forth)[1] >= place:
                continue
            if splicer.closed:
                self._homeless.append((now_ns + _HOMELESS_NS, direction, unit))
            else:
                self._sent.append((direction, unit, place))
        for _ in range(len(self._homeless)):
            until_ns, direction, unit = self._homeless.popleft()
            stream = self._successor(direction, now_ns - (until_ns - _HOMELESS_NS))
            if stream is not None and stream.between_messages:
                self.put(stream, unit, now_ns)
            elif now_ns < until_ns:
                self._homeless.append((until_ns, direction, unit))
            else:
                self.undeliverable += 1
        self._look_ns = now_ns + _AGAIN_NS

    def postpone(self, due_ns: int, direction: EditedDirection, unit: bytes) -> None:
        """Put a unit into the stream at ``due_ns``. If MAX_WAITING others wait, count it as undeliverable instead."""
        if len(self._later) >= MAX_WAITING:
            self.undeliverable += 1
        else:
            heapq.heappush(self._later, (due_ns, next(self._order), direction, unit))

    def enqueue(self, direction: EditedDirection, queued: QueuedUnit) -> None:
        """Add a unit to the queue of its direction."""
        if len(direction.queue) >= MAX_WAITING:
            self.undeliverable += 1
            return
        direction.queue.append(queued)
        if not queued.held:
            self.postpone(queued.due_ns, direction, b"")

    def drain(self, direction: EditedDirection, now_ns: int) -> None:
        """Put the queued units that are due into the stream, in order, up to the first that must wait longer."""
        while direction.queue and not direction.queue[0].held and direction.queue[0].due_ns <= now_ns:
            if not self.put(direction, direction.queue[0].unit, now_ns, again=b""):
                return
            direction.queue.popleft()

    def _successor(self, ended: EditedDirection, waited_ns: int = 0) -> EditedDirection | None:
        """Return the stream for the messages of one that ended: preferably one that the same node dialled.

        Many nodes read requests only from the connections that they accepted, and responses from those they dialled.
        """
        alike = [
            direction
            for connection in reversed(self._connections.values())
            for direction in connection.directions
            if direction.link == ended.link and direction.forth == ended.forth and not direction.ended
        ]
        if len(alike) == 1:
            return alike[0]

        # A silent stream that the other node dialled may never be read, so the message waits for a better one.
        stream = self.open_stream(ended.link)
        return stream if stream is not None and (alike or stream.carries or waited_ns > _REDIAL_NS) else None

    def open_stream(self, link: Link) -> EditedDirection | None:
        """Return the newest open stream of a link, preferably one on which messages arrived. None if there is none.

        If both nodes connect to each other, all messages of the link may use one of the two connections. nats-server
        has several routes between two nodes, and Raft's messages use one of them.
        """
        silent = None
        for one in reversed(self._connections.values()):
            for direction in one.directions:
                if direction.link == link and not direction.ended:
                    if direction.carries:
                        return direction
                    silent = silent or direction
        return silent

    def _deliver(self, packets: Sequence[bytes]) -> None:
        for packet in packets:
            self._send(packet)
