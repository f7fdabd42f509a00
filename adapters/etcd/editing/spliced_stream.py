"""Edits a stream of etcd with a splicer, for rules that need complete messages or change their length.

The beginning of a frame is withheld, and acknowledged to its sender, until the frame is complete. The scanner then
gets it in one piece. This costs more than editing in place, so a stream changes over only when a rule needs it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection

from raftmon.adapters.etcd.editing import frames
from raftmon.adapters.etcd.editing.scanner import MessageScanner
from raftmon.adapters.etcd.editing.stream_editor import NO_FLOW, StreamEditor, find_frames
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.packets.view import PacketView, with_payload
from raftmon.monitor.raft.codecs.base import TapCounters
from raftmon.monitor.raft.codecs.http import IGNORED, Body, HttpTap, Request, Response
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.splice.direction import AT_ONCE, Departure, Edit, Insert, Keep, Overwrite, Remove, SplicedPackets
from raftmon.monitor.splice.splicer import Splicer
from raftmon.setup.topology import Link

_MAX_GATHERED = 256 << 10  # decided bytes that wait for the end of their chunk
_LAST_CHUNK = b"0\r\n\r\n"
_FIELDS_OF_APP_ENTRIES = frozenset({"commit", "key", "value"})


class _FrameEditor:
    """Gets a chunked body from an ``HttpTap``, as its ``Conversation`` and ``Body``, and edits its complete frames."""

    def __init__(self, scanner: MessageScanner) -> None:
        self.scanner = scanner
        self.requests: deque[Request] = deque()
        self.decided = bytearray()  # frames as the receiver gets them
        self.undecided = bytearray()  # the beginning of the next frame
        self.replacement: bytes | None = None  # of the frame that is being decided
        self.changed = False
        self.finished = False
        self.began_frame = False
        self._min_frame_bytes = 1

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        return IGNORED

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        return IGNORED

    def join(self, data: bytes, body: Body | None, flow: Flow) -> tuple[int, Body]:
        return 0, self

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Add bytes to ``undecided``, and move each frame that is complete then to ``decided``, with its edits."""
        self.began_frame |= not self.undecided
        self.undecided += data[start:end]
        while len(self.undecided) >= self._min_frame_bytes:
            self._min_frame_bytes = frames.find_frame_end(self.scanner.carrier, self.undecided, 0)
            if self._min_frame_bytes > len(self.undecided):
                return
            self.decided += self._edit(bytes(self.undecided[: self._min_frame_bytes]))
            del self.undecided[: self._min_frame_bytes]
            self._min_frame_bytes = 1
            self.began_frame = bool(self.undecided)

    def _edit(self, frame: bytes) -> bytes | bytearray:
        """Run the rules on a complete frame, and return what the receiver gets instead."""
        self.replacement = None  # a rule that rewrites the message sets it during ``feed``
        patched = bytearray(frame)
        for offset, patch in self.scanner.feed(frame, 0):
            patched[offset : offset + len(patch)] = patch

        edited = self.replacement or patched
        self.changed |= edited != frame
        return edited

    def finish(self) -> None:
        self.finished = True

    def abandon(self) -> None:
        """See ``Body.abandon``. ``SplicedStream`` sends what is buffered."""


class _Unedited:
    """The edit policy of the direction that has no messages."""

    def feed(self, data: bytes) -> list[Edit]:
        return [Keep(len(data))]

    def finish(self) -> list[Edit]:
        return []


class SplicedStream:
    """A connection with a stream on ``link``, from the point at which it takes over from ``editor``.

    ``unread`` counts the bytes that passed without being decoded.
    """

    def __init__(self, link: Link, editor: StreamEditor) -> None:
        self.link = link
        self.splicer = Splicer(self, _Unedited())
        self.unread = 0
        self.last_packet_ns = 0
        self._editor = editor
        self._withheld = bytearray()  # as the sender wrote them, with the chunks' framing
        self._tap: HttpTap | None = None
        self._body = _FrameEditor(editor.scanner or MessageScanner("", editor.decide))
        if editor.scanner is not None and editor.scanner.carrier:
            self._follow(editor.scanner)

    @property
    def began_message(self) -> bool:
        """Whether the last packet had the beginning of a message, but not its end."""
        return self._body.began_frame

    def packet(self, link: Link, packet: bytes, now_ns: int, departure: Departure = AT_ONCE) -> SplicedPackets:
        """Edit a packet of either direction. See ``Splicer.packet``."""
        forth = link == self.link
        self.last_packet_ns = now_ns
        self._body.began_frame = False

        _, acknowledged = self.splicer.through(forth=True)
        # Until the receiver acknowledges spliced bytes, the sender may repeat earlier ones that were edited in place.
        if forth and not acknowledged:
            view = PacketView(packet)
            patched = self._editor.repeat_edits(view.seq or 0, view.payload)
            if patched is not None:
                packet = with_payload(packet, patched)
        return self.splicer.packet(forth, packet, now_ns, departure)

    def replace(self, head: MessageHead, raw: bytes, changed_fields: Collection[str]) -> bool:
        """Put the raftpb.Message ``raw`` in the place of the message that is being decided.

        Returns False if its frame needs ids or a position that the stream has not shown yet.
        """
        body = self._body
        if body.scanner.carrier == "message":
            body.replacement = frames.write_frame(raw)
        elif body.undecided[0] == frames.APP_ENTRIES and _FIELDS_OF_APP_ENTRIES.issuperset(changed_fields):
            # The short form of an append is enough, because it has all the changed fields.
            body.replacement = frames.write_app_entries(raw)
        elif head.sender and head.receiver and body.scanner.state is not None:
            body.replacement = frames.write_full_message(raw, *body.scanner.state)
        return body.replacement is not None

    def feed(self, data: bytes) -> list[Edit]:
        """Return the edits that replace the next bytes by those that may pass now. See ``EditPolicy.feed``."""
        start = 0 if self._tap is not None else self._join(data)
        if self._tap is None:  # no frame was found yet at which to join the stream
            return [Keep(len(data))]

        fresh = data[start:]
        self._withheld += fresh
        self._tap.data(fresh, 0)
        output = self._take_output(self._tap)
        if output == fresh:
            return [Keep(len(data))]
        if len(output) == len(fresh):
            return [Keep(start), Overwrite(output)]
        return [Keep(start), Insert(output), Remove(len(fresh))]

    def finish(self) -> list[Edit]:
        """See ``EditPolicy.finish``."""
        return [Insert(self._flush())]

    def _follow(self, scanner: MessageScanner) -> None:
        self._body = _FrameEditor(scanner)
        self._tap = HttpTap(self._body, TapCounters(), NO_FLOW, joined=True)

    def _join(self, data: bytes) -> int:
        """Follow the stream from the first frame in a segment, if it has one. Return the offset of its chunk."""
        start, carrier = next(iter(find_frames(data)), (len(data), ""))
        if not self._body.finished:  # else other responses may follow on this connection
            self.unread += start
        if carrier:
            self._follow(MessageScanner(carrier, self._editor.decide))
        return start

    def _take_output(self, tap: HttpTap) -> bytes:
        """Return the bytes that may go to the receiver now."""
        body = self._body
        if tap.lost or body.finished:  # the stream cannot be followed any further
            self._tap = None
            self.unread += len(body.undecided)
            return self._flush()
        if tap.between_chunks and not body.undecided:
            return self._flush()
        if len(body.decided) < _MAX_GATHERED:
            return b""

        # Too many decided frames wait for the end of the sender's chunk. Send them as a separate chunk.
        output = _write_chunk(body.decided)
        body.decided.clear()
        self._withheld.clear()
        body.changed = True  # the sender's chunks do not fit what follows
        return output

    def _flush(self) -> bytes:
        """Return all buffered bytes: in the sender's own chunks, unless a frame was changed."""
        body = self._body
        output = bytes(self._withheld)
        if body.changed:
            output = _write_chunk(body.decided + body.undecided) + (_LAST_CHUNK if body.finished else b"")

        self._withheld.clear()
        body.decided.clear()
        body.undecided.clear()
        body.changed = False
        return output


def _write_chunk(content: bytearray) -> bytes:
    return b"%x\r\n%b\r\n" % (len(content), bytes(content)) if content else b""
