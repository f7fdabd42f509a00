"""One TCP connection with calls. A message that waits holds back only the rest of its own lane (``Piece``)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from raftmon.monitor.message_rules.spliced_connection import UnitReader
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import MAX_SNIFFED, MIN_SNIFFED, Codec
from raftmon.monitor.raft.codecs.call_editor import CallEditor, ChooseEditor, Piece
from raftmon.monitor.raft.codecs.framings import UnitProgress
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import MessageHead, RaftMessage
from raftmon.monitor.rules.actions.decision import Decision
from raftmon.monitor.splice.direction import Edit, Insert, Keep, Overwrite, Remove
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link

_MAX_UNIT = 64 << 20
_MAX_LOST_LANES = 1024


@dataclass(slots=True, eq=False)
class WaitingPiece:
    """A piece of a direction. It is ``blocked`` while a rule or a program keeps it."""

    direction: CallDirection
    piece: Piece
    blocked: bool = False
    heads: Sequence[MessageHead] = ()  # of the messages whose delivery is to be reported


class CallStage(Protocol):
    """The stage that owns the connections and evaluates the rules. ``CallRules`` implements it."""

    codec: Codec
    reader: UnitReader
    choose_editor: ChooseEditor
    has_read: bool
    failed: Callable[[Exception], None]

    def is_wanted(self, link: Link) -> bool:
        """Whether anything may act on the messages of a link."""

    def limit_wait(self, direction: CallDirection) -> None:
        """Give up a connection unless the unit that a direction withholds ends soon."""

    def decide(self, waiting: WaitingPiece, messages: list[RaftMessage]) -> None:
        """Evaluate the rules for the messages that a piece completes."""

    def note_lost(self, direction: CallDirection, messages: list[RaftMessage]) -> None:
        """Record that messages are lost because their call has failed."""

    def note_unwanted(self, lane: Iterable[WaitingPiece]) -> None:
        """Record that the waiting messages of a call are lost."""


class CallDirection:
    """One direction of a connection, and the splicer's edit policy for it.

    Until a rule first concerns the connection, bytes are only read. From the next unit on, each is withheld until it is
    complete. ``outbox`` has the bytes that are to be inserted between two units.
    """

    def __init__(self, owner: CallStage, connection: CallConnection, link: Link, *, forth: bool) -> None:
        self.connection = connection
        self.link = link
        self.forth = forth  # whether this is the direction from the connection's opener
        self.lanes: dict[int, deque[WaitingPiece]] = {}  # by call; the pieces of one call keep their order
        self.outbox = bytearray()  # bytes to be inserted into the stream
        self.outbox_heads: list[MessageHead] = []  # of the messages in these bytes
        self.bytes_to_end = 0  # from the start of the unit that is being decided to the end of its last segment
        self.earlier_messages = 0  # in that unit
        self.carries = False  # whether messages were read
        self.unread = 0  # bytes that passed without being decoded
        self.units = 0  # complete units so far
        self._is_wait_limited = False  # for the current unit
        self._owner = owner
        self._buffer = bytearray()  # the beginning of an incomplete unit
        self._progress = UnitProgress()
        self._is_editing = False  # whether units are withheld until the rules have decided
        self._lost_lanes: deque[int] = deque(maxlen=_MAX_LOST_LANES)  # the calls that were dropped

    @property
    def reverse(self) -> CallDirection:
        """The other direction of the connection."""
        return self.connection.directions[self.forth]

    @property
    def ended(self) -> bool:
        """Whether the connection was reset, or the receiver was told of the direction's end."""
        return self.connection.splicer.has_ended(self.forth)

    @property
    def between_units(self) -> bool:
        """Whether the receiver has no part of a unit, so that bytes can be inserted."""
        return self._is_editing or not self._buffer

    @property
    def withheld(self) -> int:
        """See ``EditPolicy``."""
        return len(self._buffer) if self._is_editing else 0

    @property
    def may_never_end(self) -> bool:
        """Whether the withheld bytes may be a greeting that awaits a response, or a body that is an endless stream."""
        if not self._is_editing or not self._buffer or self.carries:
            return False
        editor = self.connection.editor
        return editor is None or editor.may_be_endless(self._buffer)

    def check_position(self, decision: Decision) -> None:
        """Move on if bytes before a packet have passed unseen. The connection cannot be read from then on."""
        connection = self.connection
        if decision.received_seq is not None and connection.splicer.skip_to(self.forth, decision.received_seq):
            connection.is_foreign = True

    def pass_withheld(self) -> int:
        """Move the beginning of a unit to the outbox, and return its size."""
        withheld = bytes(self._buffer) if self._is_editing else b""
        self.outbox += withheld
        self._buffer.clear()
        return len(withheld)

    def feed(self, data: bytes) -> list[Edit]:
        """Take the stream's next bytes, and return the edits that turn them into what the receiver gets now."""
        connection = self.connection
        # Editing can begin only between two units, and for responses only when the transport is known.
        can_begin_editing = not self._buffer and (self.forth or connection.editor is not None or connection.is_foreign)
        if can_begin_editing and self._owner.is_wanted(self.link):
            self._is_editing = True
        self._buffer += data

        passing = bytearray()
        try:
            if self.forth:
                connection.identify(self._buffer)
            self._take_units(passing)
        except Exception as error:  # a user's codec may raise anything, and the stream must stay complete
            if not isinstance(error, Malformed):
                self._owner.failed(error)
            connection.is_foreign = True

        if connection.is_foreign:  # the protocol is not understood, so everything passes
            self.unread += len(self._buffer) if self._is_editing else 0
            passing += self._buffer
            self._buffer.clear()
        elif not self._is_wait_limited and self.may_never_end:
            self._is_wait_limited = True
            self._owner.limit_wait(self)
        return _replace_bytes(data, passing) if self._is_editing else [Keep(len(data))]

    def finish(self) -> list[Edit]:
        """See ``EditPolicy.finish``. It inserts the beginning of a unit that never became complete."""
        rest = bytes(self._buffer)
        self._buffer.clear()
        return [Insert(rest)] if self._is_editing else []

    def catch_up(self) -> None:
        """Read the bytes that passed before the transport was known."""
        self._take_units(bytearray())

    def _take_units(self, passing: bytearray) -> None:
        """Remove the complete units from the buffer, and add to ``passing`` the bytes that the receiver gets now.

        A unit is a frame of the transport, such as an HTTP request.
        """
        editor = self.connection.editor
        while self._buffer and editor is not None and not self.connection.is_foreign:
            size = editor.measure(self.forth, self._buffer, self._progress)
            if size is None or size > len(self._buffer):
                break

            self.bytes_to_end = len(self._buffer)
            self.earlier_messages = 0
            for unit in editor.split(self.forth, bytes(self._buffer[:size])):
                self._take_unit(editor, unit, passing)
            del self._buffer[:size]
            self._progress.resume = None
            self.units += 1
            self._is_wait_limited = False

        if len(self._buffer) > (MAX_SNIFFED if editor is None else _MAX_UNIT):
            raise Malformed("a unit is too large")

    def _take_unit(self, editor: CallEditor, unit: bytes, passing: bytearray) -> None:
        messages = self._owner.reader.decode(self.connection.taps[not self.forth], unit)
        piece = editor.detach(self.forth, unit, editable=self._is_editing, is_message=bool(messages))
        self.carries |= bool(messages)
        self._owner.has_read |= self.carries
        if self._is_editing:
            # Later units rely on the shared bytes, so these pass whatever the rules decide.
            passing += piece.shared + self._route(piece, messages)
        self.earlier_messages += len(messages)

    def _route(self, piece: Piece, messages: list[RaftMessage]) -> bytes:
        """Return the bytes of a piece if it passes now. Otherwise it waits in its lane, or is discarded.

        A lane is the pieces of one call, which keep their order.
        """
        waiting = WaitingPiece(self, piece)
        if piece.cancels:
            self._owner.note_unwanted(self.reverse.lanes.get(piece.lane, ()))
        if piece.lane in self._lost_lanes:
            self._owner.note_lost(self, messages)
        else:
            self._owner.decide(waiting, messages)

        if piece.lane in self._lost_lanes:  # also if a rule has just dropped this piece
            self._discard(piece)
        elif not waiting.blocked and piece.lane not in self.lanes:
            return waiting.piece.data
        elif not piece.cancels:  # a cancellation is discarded, so that the server still handles the held request
            self.lanes.setdefault(piece.lane, deque()).append(waiting)
        return b""

    def unblock(self, waiting: WaitingPiece) -> None:
        """Move a piece and its followers to the outbox, as soon as no earlier piece of the lane is blocked."""
        waiting.blocked = False
        lane = self.lanes.get(waiting.piece.lane)
        while lane and not lane[0].blocked:
            self.outbox_heads += lane[0].heads
            self.outbox += lane.popleft().piece.data
        if not lane:
            self.lanes.pop(waiting.piece.lane, None)

    def omit(self, waiting: WaitingPiece) -> None:
        """Discard a piece that ``is_separable``. The other pieces of its lane go on."""
        self._discard(waiting.piece)
        waiting.piece = replace(waiting.piece, data=b"")
        if waiting.blocked:
            self.unblock(waiting)

    def lose(self, lane: int) -> None:
        """Discard the waiting and the later pieces of a lane."""
        self._lost_lanes.append(lane)
        for waiting in self.lanes.pop(lane, ()):
            self._discard(waiting.piece)

    def _discard(self, piece: Piece) -> None:
        assert self.connection.editor is not None
        self.reverse.outbox += self.connection.editor.refund(piece)


def _replace_bytes(original: bytes, replacement: bytearray) -> list[Edit]:
    """Return the edits that turn a packet's ``original`` payload into ``replacement``."""
    if replacement == original:
        return [Keep(len(original))]
    if not replacement:
        return [Remove(len(original))]

    # The first bytes travel in the packet itself, so that a packet rule which delays it holds back the rest too.
    in_packet = bytes(replacement[: len(original)])
    overflow = bytes(replacement[len(original) :])
    return [Overwrite(in_packet), Insert(overflow), Remove(len(original) - len(in_packet))]


class CallConnection:
    """A splicer with its two directions, the opener's first. A ``joined`` connection cannot be read."""

    def __init__(self, owner: CallStage, link: Link, ports: tuple[int, int], *, joined: bool) -> None:
        self.editor: CallEditor | None = None
        self.is_foreign = joined  # whether it cannot be read, as when its start was not seen
        self.is_lingering = False  # whether the caller's FIN waits, so that the server handles a late request
        client_port, self.server_port = ports
        self.directions = (
            CallDirection(owner, self, link, forth=True),
            CallDirection(owner, self, link.reverse, forth=False),
        )
        self.splicer = Splicer(*self.directions)
        self.splicer.delays_end = self._has_waiting

        flow = Flow(link.source, client_port, link.target, self.server_port, opener=True, from_start=not joined)
        self._owner = owner
        self.taps = owner.reader.taps_for(owner.codec, flow, flow.reverse)  # the decoder of each direction

    def _has_waiting(self, forth: bool) -> bool:
        direction = self.directions[not forth]
        return bool(direction.lanes or direction.outbox or (forth and self.is_lingering))

    def identify(self, start: bytearray) -> None:
        """Choose the editor by the opener's first bytes, unless that was done."""
        if self.editor is not None or self.is_foreign:
            return
        if len(start) < MIN_SNIFFED and not start.endswith(b"\n"):
            return

        self.editor = self._owner.choose_editor(bytes(start[:MAX_SNIFFED]))
        self.is_foreign = self.editor is None
        _, responses = self.directions
        responses.catch_up()  # the server may have sent first

    def close(self) -> None:
        """Release the buffers of the codec."""
        for tap in self.taps:
            tap.end()
