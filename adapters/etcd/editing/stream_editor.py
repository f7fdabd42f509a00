"""Edits one direction of a connection between etcd members in place.

``StreamEditor`` removes messages from one direction of a TCP connection, without damaging the stream. It takes segments
and returns edited ones. Edits are stored by stream offset and repeated on retransmissions. A segment that ends inside a
message header is held until the next segment arrives, or until a retransmission after ``HOLD_NS``, so nothing is held
forever.
"""

from __future__ import annotations

import bisect
import re
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from raftmon.adapters.etcd.codec import identify_stream, message_chunks
from raftmon.adapters.etcd.editing.scanner import ENTRY_HEAD, LONGEST_PATCH, MessageScanner, Patch
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import TapCounters
from raftmon.monitor.raft.codecs.http import IGNORED, Body, HttpTap, Request, Response
from raftmon.monitor.raft.message import MessageHead
from raftmon.monitor.raft.treatment import HELD_HEADER

HOLD_NS = 50_000_000
_RESYNC_NS = 2_000_000_000
_MOST_HELD = 16
_MAX_WINDOW = 16 << 20  # no retransmission is further behind
_MAX_PATCHES = 100_000
_SEQ_MASK = 0xFFFFFFFF
_SEQ_HALF = 0x80000000
NO_FLOW = Flow("", 0, "", 0, True, True)
_CHUNK_HEADER = re.compile(rb"(?:^|(?<=\r\n))[0-9a-f]{1,8}\r\n")
_MESSAGE_START = re.compile(rb"(\x02)?\x00{4}.{4}\x08[\x02-\x17]\x10[\x80-\xff]{0,9}[\x00-\x7f]\x18", re.DOTALL).match
_APPEND_START = re.compile(rb"\x01\x00{5}.{3}\x00{4}.{4}", re.DOTALL).match


@dataclass(slots=True)
class SegmentVerdict:
    """What happens to a segment.

    ``payload`` is its new payload, or None if unchanged. ``keep`` is false if the segment is held or dropped.
    ``released`` are (token, payload) of earlier held segments that now continue, in order. ``token`` is the argument
    that ``segment`` got with them.
    """

    keep: bool = True
    payload: bytes | None = None
    released: list[tuple[object, bytes | None]] = field(default_factory=list)
    comment: str = ""


class _Patches:
    """Edits by stream offset, in order. If there are too many, the oldest are removed."""

    def __init__(self) -> None:
        self._patches: list[Patch] = []

    def __len__(self) -> int:
        return len(self._patches)

    def add(self, patches: list[Patch]) -> None:
        self._patches += patches
        if len(self._patches) > _MAX_PATCHES:
            del self._patches[: _MAX_PATCHES // 2]

    def apply(self, offset: int, payload: bytes) -> bytes | None:
        """Return the payload at this stream offset with its edits, or None if it has none."""
        end = offset + len(payload)
        # A patch that begins before the payload may reach into it.
        index = bisect.bisect_left(self._patches, (offset - LONGEST_PATCH, b""))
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


def find_frames(data: bytes) -> list[tuple[int, str]]:
    """Return the chunks in a segment that begin with a frame, in order, as (offset of the chunk's header, carrier)."""
    carriers = {header: identify_stream(data, start, end) for header, start, end in message_chunks(data)}

    # A large frame does not end in this segment, so its first bytes have to identify it.
    for header in _CHUNK_HEADER.finditer(data):
        if message := _MESSAGE_START(data, header.end()):
            has_frame_type = message[1] is not None
            carriers[header.start()] = "msgapp" if has_frame_type else "message"
        elif (append := _APPEND_START(data, header.end())) and ENTRY_HEAD(data, append.end()):
            carriers[header.start()] = "msgapp"
    return sorted((offset, carrier) for offset, carrier in carriers.items() if carrier is not None)


class _EditingConversation:
    """The conversation for editing: bodies that contain messages go through a MessageScanner."""

    def __init__(self, editor: StreamEditor) -> None:
        self.requests: deque[Request] = deque()
        self._editor = editor

    def _scan_body(self, carrier: str, size: int = 0) -> Body:
        return _ScannedBody(self._editor, MessageScanner(carrier, self._editor.decide, size=size, state=(0, 0)))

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
                return header, _ScannedBody(self._editor, MessageScanner(carrier, self._editor.decide, ends=ends))
        return None


class _ScannedBody:
    """A body that contains messages."""

    def __init__(self, editor: StreamEditor, scanner: MessageScanner) -> None:
        self._editor = editor
        self.scanner = scanner

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """See ``Body.feed``. ``mark`` is the stream offset of the segment's first byte."""
        self._editor.scanner = self.scanner
        offset = mark - self._editor.tap.held_before + start
        self._editor.patches.add(self.scanner.feed(data[start:end], offset))

    def finish(self) -> None:
        self._editor.scanner = None
        self.scanner.finish()

    def abandon(self) -> None:
        """See ``Body.abandon``. There is nothing to release."""


class StreamEditor:
    """Edits one direction of a connection. ``decide`` is that of MessageScanner. The caller sets ``carries``."""

    def __init__(self, decide: Callable[[MessageHead], bool], *, joined: bool = False) -> None:
        self.decide = decide
        self.carries = False  # whether a Raft message was read on this connection
        self.skipped = 0  # segments that passed without ``segment`` or ``advance``; the position is lost then
        self.patches = _Patches()
        self.scanner: MessageScanner | None = None
        self._counters = TapCounters()
        self._released_unread = 0
        self.tap = HttpTap(_EditingConversation(self), self._counters, NO_FLOW, joined=joined)
        self._next_seq: int | None = None
        self._next_offset = 0
        self._held: list[tuple[int, bytes, object]] = []  # segments as (stream offset, payload, token)
        self._held_ns = 0
        self._gap_since_ns = 0
        self._gap_end_seq = 0
        self._advances_until_settled = 2 if joined else 0

    @property
    def unread(self) -> int:
        """The number of bytes that passed without being decoded, so that no rule was evaluated for them."""
        return self._counters.unparsed + self._counters.skipped + self._released_unread

    @property
    def is_untouched(self) -> bool:
        """Whether no segment was edited or is held, so that retransmissions may pass unseen."""
        return not self._held and not self.patches

    def is_between_frames(self, seq: int) -> bool:
        """Whether the segment at ``seq`` is the next one, and begins both a chunk and a frame of a stream."""
        return (
            seq == self._next_seq
            and self.scanner is not None
            and self.scanner.between_frames
            and self.tap.between_chunks
            and not self.skipped
        )

    def can_hand_over(self, seq: int) -> bool:
        """Whether another editor can continue with the segment at ``seq``, because no message is under way."""
        if self.scanner is not None:
            return self.is_between_frames(seq)
        is_next = self._next_seq is None or self._next_seq == seq
        is_inside_chunk = not self.tap.lost and not self.tap.between_chunks
        return is_next and not self._held and not is_inside_chunk

    def advance(self, size: int) -> None:
        """Move on by ``size`` bytes of the stream."""
        assert self._next_seq is not None
        self._next_offset += size
        self._next_seq = (self._next_seq + size) & _SEQ_MASK
        self._gap_since_ns = 0
        if self._advances_until_settled:
            self._advances_until_settled -= 1

    def bytes_behind(self, seq: int) -> int:
        """Return how far a retransmission at ``seq`` is behind the stream's position, or 0 for any other segment."""
        behind = 0 if self._next_seq is None else (self._next_seq - seq) & _SEQ_MASK
        return behind if behind <= _MAX_WINDOW else 0

    def find_seq(self, offset: int) -> int:
        """Return the sequence number of the byte at a stream offset."""
        assert self._next_seq is not None
        return (self._next_seq + offset - self._next_offset) & _SEQ_MASK

    def repeat_edits(self, seq: int, payload: bytes) -> bytes | None:
        """Return a retransmission's payload with its earlier edits, or None if it has none."""
        behind = self.bytes_behind(seq)
        return self.patches.apply(self._next_offset - behind, payload) if behind else None

    def start(self, seq: int) -> None:
        """Set the sequence number of the stream's first byte."""
        self._next_seq = seq & _SEQ_MASK

    def segment(self, seq: int, payload: bytes, now_ns: int, token: object) -> SegmentVerdict:
        """Process one segment with payload. ``token`` identifies its packet if it is held."""
        if self._next_seq is None:
            self._next_seq = seq
        # The signed distance from the expected sequence number, which wraps around.
        ahead = ((seq - self._next_seq + _SEQ_HALF) & _SEQ_MASK) - _SEQ_HALF
        if ahead > 0:
            return self._handle_gap(seq, payload, now_ns, token)

        self._gap_since_ns = 0
        offset = self._next_offset + ahead
        if ahead + len(payload) <= 0:
            return self._handle_retransmission(offset, payload, now_ns)

        repeated_bytes = -ahead
        fresh = payload[repeated_bytes:]
        self.tap.data(fresh, self._next_offset)
        if self.tap.lost:
            self.scanner = None
        self.advance(len(fresh))
        return self._hold_if_undecided(offset, payload, now_ns, token) or self._pass_with_held(offset, payload)

    def _hold_if_undecided(self, offset: int, payload: bytes, now_ns: int, token: object) -> SegmentVerdict | None:
        """Hold the segment if it ends inside a message's header, which a rule may still edit. None if it can pass."""
        scanner = self.scanner
        undecided = scanner.undecided if scanner is not None else None
        if undecided is None:
            return None

        # Decided segments continue. Otherwise a long row of small messages would use up the sender's window.
        edited = SegmentVerdict(keep=False, comment=HELD_HEADER)
        while self._held:
            held_offset, held, held_token = self._held[0]
            if held_offset + len(held) > undecided:
                break
            del self._held[0]
            edited.released.append((held_token, self.patches.apply(held_offset, held)))

        if len(self._held) >= _MOST_HELD:
            self._give_up()
            return None
        if not self._held:
            self._held_ns = now_ns
        self._held.append((offset, payload, token))
        return edited

    def _pass_with_held(self, offset: int, payload: bytes) -> SegmentVerdict:
        """Let a segment pass, and release all held segments, each with its edits."""
        edited = SegmentVerdict(payload=self.patches.apply(offset, payload))
        for held_offset, held, token in self._held:
            edited.released.append((token, self.patches.apply(held_offset, held)))
        self._held.clear()
        return edited

    def _handle_retransmission(self, offset: int, payload: bytes, now_ns: int) -> SegmentVerdict:
        """Repeat the edits of a retransmission. For a held segment, it acts as the timeout."""
        overlaps_held = any(
            start < offset + len(payload) and offset < start + len(data) for start, data, _ in self._held
        )
        if overlaps_held:
            if now_ns - self._held_ns < HOLD_NS:
                return SegmentVerdict(keep=False, comment=HELD_HEADER)
            self._give_up()
            return self._pass_with_held(offset, payload)
        return SegmentVerdict(payload=self.patches.apply(offset, payload))

    def _give_up(self) -> None:
        """Release the held segments with their incomplete message. The stream is joined again after it."""
        self._released_unread += sum(len(payload) for _, payload, _ in self._held)
        self.tap.lose()
        self.scanner = None

    def _handle_gap(self, seq: int, payload: bytes, now_ns: int, token: object) -> SegmentVerdict:
        """Drop a segment after a gap: it comes again. If the gap is not filled, join the stream here instead.

        An editor that joined at a retransmission may wait for bytes that the receiver has already. The sender then
        repeats the segment after them.
        """
        is_repeated = bool(self._gap_since_ns) and seq == self._gap_end_seq
        if not self._gap_since_ns:
            self._gap_since_ns = now_ns
            self._gap_end_seq = seq
        is_final = now_ns - self._gap_since_ns >= _RESYNC_NS or (is_repeated and self._advances_until_settled)
        cutting = self.scanner is not None and self.scanner.cutting  # a half-removed message would break the stream
        if not is_final or cutting:
            return SegmentVerdict(keep=False, comment="out of order: comes again in order")

        assert self._next_seq is not None
        self._next_offset += (seq - self._next_seq) & _SEQ_MASK
        self._next_seq = seq
        self._gap_since_ns = 0
        self._give_up()
        return self.segment(seq, payload, now_ns, token)
