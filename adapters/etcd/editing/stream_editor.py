"""Edits one direction of a connection between etcd members, without damaging its stream.

Most edits keep all lengths. They are stored by stream offset, and repeated on retransmissions. Two things need a
splicer, whose ``EditPolicy`` the editor then is: bytes that must not pass before later ones have decided their message,
and a rewritten frame of another length.
"""

from __future__ import annotations

import bisect
from collections import deque
from collections.abc import Callable, Collection
from typing import Any, NamedTuple

from raftmon.adapters.etcd.codec import find_frames
from raftmon.adapters.etcd.editing import frames
from raftmon.adapters.etcd.editing.scanner import MessageScanner, NeedsWhole, Patch
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import TapCounters
from raftmon.monitor.raft.codecs.http import IGNORED, Body, HttpTap, Request, Response
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.splice.direction import Edit, Insert, Keep, Remove
from raftmon.monitor.splice.segments import MASK, distance

_MAX_WINDOW = 16 << 20  # no retransmission is further behind
_FIELDS_OF_APP_ENTRIES = frozenset({"commit", "key", "value"})
NO_FLOW = Flow("", 0, "", 0, True, True)


class _Resize(NamedTuple):
    """Puts ``data`` in the place of the stream's bytes from offset ``start`` to ``end``."""

    start: int
    end: int
    data: bytes


class _Patches:
    """Edits by stream offset, in order and without overlaps."""

    def __init__(self) -> None:
        self._patches: list[Patch] = []

    def __len__(self) -> int:
        return len(self._patches)

    def add(self, patches: list[Patch]) -> None:
        self._patches += patches

    def forget_before(self, offset: int) -> None:
        """Remove the edits that end at this offset or earlier."""
        del self._patches[: self._count_before(offset)]

    def _count_before(self, offset: int) -> int:
        return bisect.bisect_right(self._patches, offset, key=lambda patch: patch[0] + len(patch[1]))

    def apply(self, offset: int, payload: bytes) -> bytes | None:
        """Return the payload at this stream offset with its edits, or None if it has none."""
        end = offset + len(payload)
        index = self._count_before(offset)
        edited: bytearray | None = None
        while index < len(self._patches) and self._patches[index][0] < end:
            patch_start, patch = self._patches[index]
            overlap_start = max(patch_start, offset)
            overlap_end = min(patch_start + len(patch), end)
            if overlap_start < overlap_end:
                edited = edited or bytearray(payload)
                overlap = patch[overlap_start - patch_start : overlap_end - patch_start]
                edited[overlap_start - offset : overlap_end - offset] = overlap
            index += 1
        return bytes(edited) if edited is not None else None


class _EditingConversation:
    """The conversation for editing: bodies that contain messages go through a MessageScanner."""

    def __init__(self, editor: StreamEditor) -> None:
        self.requests: deque[Request] = deque()
        self._editor = editor

    def _scan_body(self, carrier: str, size: int = 0) -> Body:
        return _ScannedBody(self._editor, carrier, size=size, state=(0, 0))

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        """Return a scanner for a request's body if it is a snapshot or a Raft message."""
        if request.method == "POST" and request.path == "/raft/snapshot":
            return self._scan_body("snapshot")
        length = request.headers.get("content-length", "")
        has_message = request.method == "POST" and request.path == "/raft" and length.isdecimal() and int(length) > 1
        return self._scan_body("pipeline", int(length)) if has_message else IGNORED

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        self.requests.clear()
        chunked = "chunked" in response.headers.get("transfer-encoding", "")
        is_stream = response.status == 200 and chunked and "x-etcd-cluster-id" in response.headers
        return self._scan_body("") if is_stream else IGNORED

    def join(self, data: bytes, body: Body | None, flow: Flow) -> tuple[int, Body] | None:
        """Resume after lost bytes, at the first chunk that begins with a frame of the same stream as before.

        Returns the chunk's offset and the body that reads on from there, or None if ``data`` has no such chunk.
        """
        previous = body.scanner if isinstance(body, _ScannedBody) else None
        for header, carrier in find_frames(data):
            if previous is None or previous.carrier in ("", carrier):
                ends = (None, None) if previous is None else previous.ends
                return header, _ScannedBody(self._editor, carrier, ends=ends)
        return None


class _ScannedBody:
    """A body that contains messages."""

    def __init__(self, editor: StreamEditor, carrier: str, **known: Any) -> None:
        self._editor = editor
        self.scanner = MessageScanner(carrier, editor.decide, needs_whole=editor.needs_whole, **known)

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """See ``Body.feed``. ``mark`` is the stream offset of the segment's first byte."""
        self._editor.scan(self.scanner, data[start:end], mark - self._editor.tap.held_before + start)

    def finish(self) -> None:
        self._editor.scanner = None
        self.scanner.finish()

    def abandon(self) -> None:
        """See ``Body.abandon``. There is nothing to release."""


class StreamEditor:
    """Edits one direction of a connection, from the byte ``seq`` on. ``joined`` means that its start was missed.

    ``decide`` and ``needs_whole`` are those of MessageScanner. The caller sets ``carries`` and ``skipped``.
    """

    def __init__(
        self,
        decide: Callable[[MessageHead], bool],
        seq: int,
        *,
        joined: bool = False,
        needs_whole: NeedsWhole = lambda _kind, _read_beginning: False,
    ) -> None:
        self.decide = decide
        self.needs_whole = needs_whole
        self.carries = False  # whether a Raft message was read on this connection
        self.skipped = 0  # segments that passed without ``segment`` or ``advance``; the position is lost then
        self.has_skipped = False  # whether it has joined again after that
        self.first_seq = self.next_seq = seq & MASK
        self.edits: list[Edit] = []  # what a splicer has to do with the new bytes of the last segment
        self.scanner: MessageScanner | None = None
        self._counters = TapCounters()
        self.tap = HttpTap(_EditingConversation(self), self._counters, NO_FLOW, joined=joined)
        self._next_offset = 0
        self._patches = _Patches()
        self._resizes: list[_Resize] = []
        self._withheld = bytearray()  # the last bytes before ``_next_offset``, as their sender wrote them
        self._chunk_ends: list[int] = []  # the offsets at which the chunks of undecided bytes end
        self.unscanned: list[bytes] = []  # the last payloads, which have completed nothing

    @property
    def unread(self) -> int:
        """The number of bytes that passed without being decoded, so that no rule was evaluated for them."""
        return self._counters.unparsed + self._counters.skipped

    @property
    def withheld(self) -> int:
        """See ``EditPolicy``."""
        return len(self._withheld)

    @property
    def is_busy(self) -> bool:
        """Whether the next bytes are needed to complete what a rule has begun."""
        return self.scanner is not None and (self.scanner.is_busy or bool(self._withheld))

    @property
    def is_at_rest(self) -> bool:
        """Whether all further segments may pass unseen, also retransmissions."""
        return not self._patches and not self.is_busy

    def may_skip(self, wanted_kinds: Collection[str]) -> bool:
        """Whether the rest of the current body has no message of these kinds."""
        scanner = self.scanner
        if scanner is None:
            return not wanted_kinds
        has_others = scanner.carrier == "msgapp" and "MsgApp" not in wanted_kinds
        return (has_others or not wanted_kinds or scanner.passes_database) and not self.is_busy

    def is_between_frames(self, seq: int) -> bool:
        """Whether the segment at ``seq`` is the next one, and the scanned bytes end with a chunk and a frame."""
        return (
            seq == self.next_seq
            and self.scanner is not None
            and self.scanner.between_frames
            and self.tap.between_chunks
            and not self.skipped
        )

    def is_repeated(self, seq: int) -> bool:
        """Whether a segment at ``seq`` begins with bytes that the editor has read."""
        return -_MAX_WINDOW <= distance(seq, self.next_seq) < 0

    def find_seq(self, offset: int) -> int:
        """Return the sequence number of the byte at a stream offset."""
        return (self.next_seq + offset - self._next_offset) & MASK

    def advance(self, size: int) -> None:
        """Move on by ``size`` bytes of the stream."""
        self._next_offset += size
        self.next_seq = (self.next_seq + size) & MASK

    def skip_to(self, seq: int) -> None:
        """Join the stream again at ``seq``, because the bytes before it have passed unread."""
        self.advance((seq - self.next_seq) & MASK)
        self.unscanned.clear()
        self.tap.lose()
        self.scanner = None
        self.skipped = 0
        self.has_skipped = True

    def acknowledge(self, ack: int) -> None:
        """Forget the edits of bytes that the receiver has."""
        if self._patches:
            self._patches.forget_before(self._next_offset + distance(ack, self.next_seq))

    def repeat_edits(self, seq: int, payload: bytes) -> bytes | None:
        """Return a payload with the edits that its bytes have got, or None if they have none."""
        if not self._patches:
            return None
        return self._patches.apply(self._next_offset + distance(seq, self.next_seq), payload)

    def segment(self, seq: int, payload: bytes) -> bytes | None:
        """Read a segment that leaves no gap, and set ``edits``. Return its payload if that was edited in place."""
        fresh = payload[-distance(seq, self.next_seq) :]
        self.edits = []
        if fresh and self._withheld and self.scanner is not None and len(fresh) < self.scanner.missing:
            self.scanner.missing -= len(fresh)
            self.defer(fresh, withholds=True)
            self.edits = [Remove(len(fresh))]
        elif fresh:
            earlier = b"".join(self.unscanned)
            self.unscanned.clear()
            self.tap.data(earlier + fresh, self._next_offset - len(earlier))
            if self.tap.lost:
                self.scanner = None
            self.edits = self._pass_decided(fresh)
            self.advance(len(fresh))
        return self.repeat_edits(seq, payload)

    def defer(self, payload: bytes, *, withholds: bool) -> None:
        """Take the next segment, which completes nothing, and scan it only together with a later one."""
        self.unscanned.append(payload)
        if withholds:
            self._withheld += payload
        self.advance(len(payload))

    def pass_unscanned(self, size: int, header: bytes = b"") -> None:
        """Move on by the deferred bytes and ``size`` more, which are frames on which no rule acts.

        If they end inside a chunk, the rest of that chunk is read later as if it began with ``header``.
        """
        self.unscanned = [header] if header else []
        self._withheld.clear()
        self.advance(size)

    def scan(self, scanner: MessageScanner, data: bytes, offset: int) -> None:
        """Read a part of a body, which is at this offset of the stream."""
        self.scanner = scanner
        self._chunk_ends.append(offset + len(data) + self.tap.left_in_chunk)
        if patches := scanner.feed(data, offset):
            self._patches.forget_before(self._first_unsent - _MAX_WINDOW)
            self._patches.add(patches)

    @property
    def _first_unsent(self) -> int:
        return self._next_offset - len(self._withheld)

    def _pass_decided(self, fresh: bytes) -> list[Edit]:
        """Return the edits by which the receiver gets all decided bytes, and no others. Empty if ``fresh`` passes."""
        undecided = None if self.scanner is None else self.scanner.undecided
        if undecided is None and not self._withheld and not self._resizes:
            self._chunk_ends.clear()
            return []

        start = self._first_unsent
        earlier_size = len(self._withheld)
        self._withheld += fresh
        decided_size = len(self._withheld) if undecided is None else max(0, undecided - start)
        decided = bytes(self._withheld[:decided_size])
        decided = self._patches.apply(start, decided) or decided
        del self._withheld[:decided_size]
        del self._chunk_ends[: bisect.bisect_right(self._chunk_ends, start + decided_size)]

        if not self._resizes:
            kept_size = max(0, decided_size - earlier_size)
            return [Insert(decided[:earlier_size]), Keep(kept_size), Remove(len(fresh) - kept_size)]
        while self._resizes:
            resize = self._resizes.pop()
            decided = decided[: resize.start - start] + resize.data + decided[resize.end - start :]
        return [Insert(decided), Remove(len(fresh))]

    def replace(self, head: MessageHead, raw: bytes, changed_fields: Collection[str]) -> bool:
        """Put the raftpb.Message ``raw`` in the place of the message that is being decided, if that is possible."""
        scanner = self.scanner
        if scanner is None or not scanner.frame_spans:
            return False
        start, _ = scanner.frame_spans[0]
        frame = _write_replacement(scanner, head, raw, changed_fields)
        if frame is None or start < self._first_unsent:
            return False

        if len(frame) == head.size:
            scanner.overwrite_frame(frame)
            return True
        end = sum(scanner.frame_spans[-1])
        left_before = self._chunk_ends[bisect.bisect_right(self._chunk_ends, start)] - start
        left_after = self._chunk_ends[bisect.bisect_left(self._chunk_ends, end)] - end
        self._resizes.append(
            _Resize(start, end, frames.fit_into_chunks(scanner.carrier, frame, left_before, left_after))
        )
        return True

    def feed(self, data: bytes) -> list[Edit]:
        """See ``EditPolicy.feed``. ``segment`` has read these bytes."""
        return self.edits or [Keep(len(data))]

    def finish(self) -> list[Edit]:
        """See ``EditPolicy.finish``. It inserts the beginning of a message that never became complete."""
        self.scanner = None
        return [edit for edit in self._pass_decided(b"") if isinstance(edit, Insert)]


def _write_replacement(
    scanner: MessageScanner, head: MessageHead, raw: bytes, changed_fields: Collection[str]
) -> bytes | None:
    """Return a rewritten message as frames of its stream.

    None in a request, whose length has passed, or if the frames need ids or a position that the stream has not shown.
    """
    if scanner.carrier == "message":
        return frames.write_frame(raw)
    if scanner.carrier != "msgapp":
        return None
    if scanner.frame_type == frames.APP_ENTRIES and _FIELDS_OF_APP_ENTRIES.issuperset(changed_fields):
        return frames.write_app_entries(raw)
    if head.sender and head.receiver and scanner.state is not None:
        return frames.write_full_message(raw, *scanner.state)
    return None
