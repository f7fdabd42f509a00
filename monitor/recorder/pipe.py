"""Sends frames from the queue loop to the recorder, in batches over a pipe. The loop never waits for the pipe.

A frame is a head (``time_ns`` u64, link id u16, length of the packet u16, length of what was sent u16, length of the
comment u16, flags u8; little-endian) and those three byte strings. ``PipeBacklog`` keeps what does not fit in the pipe.
If the backlog is full, whole batches are lost and counted.

This file is also compiled where that can be done, with the types in ``_pipe.pxd``.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import termios
from array import array
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import NamedTuple

from raftmon.monitor.packets.headers import IPV6_HEADER_BYTES
from raftmon.monitor.packets.view import SYN, TCP
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Link

NO_LINK = 0xFFFF
BATCH_PACKETS = 256
BATCH_BYTES = 384 << 10  # so that two fit into the pipe
BATCH_NS = 20_000_000
"""The frames and the bytes of a full batch, and the time after which a smaller one is sent under load."""
LATE_NS = 60_000_000
"""How long bytes may stay unread in the pipe before ``PipeBacklog`` calls ``on_late``, by the packets' times."""
_PIPE_BYTES = 1 << 20
_SMALLEST_SEGMENT = 40
_TCP_FLAGS_OFFSET = 13
GO = b"\x01"
"""Sent before the first frame, to let a recorder that was started early open its files."""
DELIVERED = 1
SENT_DIFFERS = 2
"""Flags of a frame."""
FRAME_HEAD = struct.Struct("<QHHHHB")


class PipeFrame(NamedTuple):
    """A packet on its way to the recorder: ``data`` as it arrived, and ``sent`` as it left (None: unchanged).

    ``time_ns`` is CLOCK_MONOTONIC at its arrival. ``link_id`` is NO_LINK if its addresses are not in the topology.
    """

    time_ns: int
    link_id: int
    data: bytes
    comment: str = ""
    delivered: bool = True
    sent: bytes | None = None


PlainFrame = tuple[int, int, bytes]


def encode(frames: Sequence[PipeFrame | PlainFrame]) -> bytes:
    """Return the bytes of a batch. A tuple (time_ns, link_id, data) is a packet that was accepted unchanged."""
    pack = FRAME_HEAD.pack
    parts: list[bytes] = []
    append = parts.append
    for frame in frames:
        if len(frame) == 3:
            time_ns, link_id, data = frame
            append(pack(time_ns, link_id, len(data), 0, 0, DELIVERED))  # no sent bytes, no comment
            append(data)
            continue

        time_ns, link_id, data, text, delivered, sent = frame
        comment = text.encode(errors="backslashreplace")[:0xFFFF]  # its length has 16 bits
        flags = (DELIVERED if delivered else 0) | (SENT_DIFFERS if sent is not None else 0)
        sent_bytes = sent or b""
        append(pack(time_ns, link_id, len(data), len(sent_bytes), len(comment), flags))
        parts += (data, sent_bytes, comment)
    return b"".join(parts)


class FrameBatch(NamedTuple):
    """Frames for the pipe: ``chunk`` has ``packets`` frames. Their packets had ``size`` bytes on arrival.

    ``links`` has the number of frames by link ID. ``last_ns`` is the time of the last frame.
    """

    chunk: bytes
    packets: int
    size: int
    links: Mapping[int, int]
    last_ns: int

    @classmethod
    def of(cls, frames: Sequence[PipeFrame | PlainFrame]) -> FrameBatch:
        """Return the batch of these frames, of which there must be at least one."""
        # Both kinds of frames begin with (time_ns, link_id, data). ``map`` is faster than a loop.
        size = sum(map(len, map(itemgetter(2), frames)))
        links = Counter(map(itemgetter(1), frames))
        return cls(encode(frames), len(frames), size, links, last_ns=frames[-1][0])

    def joined(self, other: FrameBatch, chunk: bytes) -> FrameBatch:
        """Return both batches as one. ``chunk`` must have the frames of both in order."""
        links = Counter(self.links)
        links.update(other.links)
        last_ns = max(self.last_ns, other.last_ns)
        return FrameBatch(chunk, self.packets + other.packets, self.size + other.size, links, last_ns)

    def add_comment(self, take_comment: Callable[[int], str]) -> FrameBatch:
        """Return the batch with ``take_comment(time_ns)`` before the comment of its last frame."""
        start = end = 0
        while end < len(self.chunk):
            start = end
            _, _, data_size, sent_size, comment_size, _ = FRAME_HEAD.unpack_from(self.chunk, start)
            end += FRAME_HEAD.size + data_size + sent_size + comment_size

        last = PipeFrame(*FrameDecoder().feed(self.chunk[start:])[0])
        comment = ", ".join(filter(None, (take_comment(last.time_ns), last.comment)))
        return self._replace(chunk=self.chunk[:start] + encode([last._replace(comment=comment)]))

    def split(self, until_ns: int) -> tuple[FrameBatch | None, FrameBatch | None]:
        """Return the frames up to ``until_ns``, and those after it. Either is None if there are none."""
        offset = 0
        size = 0
        links = Counter[int]()
        last_ns = 0
        while offset < len(self.chunk):
            time_ns, link, data_size, sent_size, comment_size, _ = FRAME_HEAD.unpack_from(self.chunk, offset)
            if time_ns > until_ns:
                break
            offset += FRAME_HEAD.size + data_size + sent_size + comment_size
            size = size + data_size
            last_ns = time_ns
            links[link] += 1

        packets = links.total()
        early = FrameBatch(self.chunk[:offset], packets, size, links, last_ns) if packets else None
        if packets == self.packets:
            return early, None
        late_links = {link: count - links[link] for link, count in self.links.items() if count > links[link]}
        return early, FrameBatch(
            self.chunk[offset:], self.packets - packets, self.size - size, late_links, self.last_ns
        )


def find_syns(chunk: bytes) -> list[PlainFrame]:
    """Return the frames of a batch's chunk whose packet is a TCP segment with SYN. IPv6 must have no extensions."""
    found = []
    offset = 0
    while offset < len(chunk):
        time_ns, link_id, size, sent_size, comment_size, _ = FRAME_HEAD.unpack_from(chunk, offset)
        start = offset + FRAME_HEAD.size
        offset = start + size + sent_size + comment_size
        if size < _SMALLEST_SEGMENT:
            continue

        first_byte = chunk[start]
        protocol_at, header_size = (9, (first_byte & 0x0F) * 4) if first_byte >> 4 == 4 else (6, IPV6_HEADER_BYTES)
        flags_at = header_size + _TCP_FLAGS_OFFSET
        if flags_at < size and chunk[start + flags_at] & SYN and chunk[start + protocol_at] == TCP:
            found.append((time_ns, link_id, chunk[start : start + size]))
    return found


class FrameDecoder:
    """Decodes frames from a stream that may be split anywhere."""

    def __init__(self) -> None:
        self._rest = b""

    @property
    def pending_bytes(self) -> int:
        """Return the number of bytes of an incomplete frame."""
        return len(self._rest)

    def feed(self, data: bytes) -> list[tuple[int, int, bytes, str, bool, bytes | None]]:
        """Return the frames that ``data`` completes, as tuples of PipeFrame's fields, which are faster than objects."""
        buffer = self._rest + data if self._rest else data
        frames = []
        offset = 0
        end = len(buffer)
        header_size = FRAME_HEAD.size
        unpack = FRAME_HEAD.unpack_from
        while offset + header_size <= end:
            time_ns, link_id, data_length, sent_length, comment_length, flags = unpack(buffer, offset)
            data_end = offset + header_size + data_length
            sent_end = data_end + sent_length
            stop = sent_end + comment_length
            if stop > end:
                break

            packet = buffer[offset + header_size : data_end]
            sent = buffer[data_end:sent_end] if flags & SENT_DIFFERS else None
            comment = buffer[sent_end:stop].decode(errors="replace") if comment_length else ""
            offset = stop
            frames.append((time_ns, link_id, packet, comment, flags & DELIVERED != 0, sent))
        self._rest = buffer[offset:]
        return frames


def _count_frames(chunk: bytes) -> int:
    return len(FrameDecoder().feed(chunk))


def open_pipe() -> tuple[int, int]:
    """Return a pipe (reader, writer) as large as this user may have, up to 1 MiB. The writer never blocks."""
    reader, writer = os.pipe2(os.O_CLOEXEC)
    size = _PIPE_BYTES
    while size > 65_536:
        with contextlib.suppress(OSError):  # above the user's limit (pipe-user-pages-soft): take half
            fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, size)
            break
        size //= 2
    os.set_blocking(writer, False)
    return reader, writer


class PipeBacklog:
    """Keeps bytes that do not fit in the pipe yet, up to a bound, and counts those that are lost.

    ``on_late`` is called when the pipe becomes full, and when the reader leaves bytes unread for ``LATE_NS``. A reader
    that gets no CPU time cannot notice this itself.
    """

    def __init__(self, descriptor: int, bound_bytes: int, on_late: Callable[[], None] = lambda: None) -> None:
        self._descriptor = descriptor
        self._bound_bytes = bound_bytes
        self._on_late = on_late
        self._written = 0
        self._unread: deque[tuple[int, int]] = deque()  # when, and up to which byte, something was put
        self._chunks: deque[memoryview] = deque()  # the unwritten rest of each batch
        self.waiting_bytes = 0
        self.most_waiting_bytes = 0
        self.lost_packets = 0
        self.lost_bytes = 0
        self.closed = False

    def put(self, batch: FrameBatch) -> None:
        """Send a batch, or keep what does not fit in the pipe. Never waits. Batches over the bound are lost."""
        chunk = batch.chunk
        self.push()
        was_waiting = self.waiting_bytes
        if self.closed or self.waiting_bytes + len(chunk) > self._bound_bytes:
            self.lost_packets += batch.packets
            self.lost_bytes += len(chunk)
            return

        self._chunks.append(memoryview(chunk))
        self.waiting_bytes += len(chunk)
        self.push()
        became_full = self.waiting_bytes and not was_waiting
        if became_full or self._is_late(batch.last_ns):
            self._on_late()
        self.most_waiting_bytes = max(self.most_waiting_bytes, self.waiting_bytes)

    def close(self) -> None:
        """Count what is still waiting as lost, and everything that follows."""
        for rest in self._chunks:
            chunk = bytes(rest.obj)
            self.lost_packets += _count_frames(chunk) - _count_frames(chunk[: len(chunk) - len(rest)])
        self.lost_bytes += self.waiting_bytes
        self.waiting_bytes = 0
        self._chunks.clear()
        self.closed = True

    def _is_late(self, now_ns: int) -> bool:
        """Whether the oldest unread bytes are late. Returns True only once for the same bytes."""
        # FIONREAD returns the number of bytes that are still in the pipe.
        in_pipe = array("i", [0])
        fcntl.ioctl(self._descriptor, termios.FIONREAD, in_pipe)
        consumed = self._written - in_pipe[0]

        unread = self._unread  # of (time, end offset)
        while unread and unread[0][1] <= consumed:
            unread.popleft()

        late = bool(unread) and now_ns - unread[0][0] > LATE_NS
        if late:
            unread.clear()
        unread.append((now_ns, self._written))
        return late

    def push(self) -> None:
        """Write waiting bytes until the pipe is full."""
        while self._chunks:
            chunk = self._chunks[0]
            try:
                written = os.write(self._descriptor, chunk)
            except BlockingIOError:
                return
            except BrokenPipeError:
                self.close()  # the recorder has ended
                return
            except OSError as error:
                raise RaftmonError(f"writing to the recorder failed: {error}") from error

            self.waiting_bytes -= written
            self._written += written
            if written == len(chunk):
                self._chunks.popleft()
            else:
                self._chunks[0] = chunk[written:]


NOBODY = Link("?", "?")
"""The link of packets between addresses that are not in the topology."""


@dataclass(slots=True)
class RecordedPacket:
    """A recorded packet. ``number`` counts from 1 in file order. ``time_ns`` is CLOCK_MONOTONIC at arrival.

    ``data`` is the IP packet with real addresses, as it arrived. ``sent`` is what left, if it differs and is known.
    ``link_id`` is the index in the configuration's ``links()``, or NO_LINK for NOBODY.
    """

    number: int
    time_ns: int
    link: Link
    data: bytes
    verdict_comment: str
    delivered: bool
    sent: bytes | None
    link_id: int = NO_LINK
