"""Reads one direction of an HTTP/2 connection (RFC 9113), and its header fields (HPACK, RFC 7541).

``hpack`` has the static table and the Huffman code. Its decoder took half of the time in which a capture is read, as
gRPC's clients send another deadline with each call. The one here leaves out the values that are not needed.

This file is also compiled where that can be done, with the types in ``_http2.pxd``: a fifth of the time per frame.
"""

from __future__ import annotations

from typing import Protocol

from hpack.exceptions import HPACKError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

from raftmon.monitor.raft.codecs.base import Output
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.setup.speedups.loader import fastest

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""The first bytes that the opener of a connection sends."""

_DATA = 0
_HEADERS = 1
_RESET = 3
_PUSH = 5
_CONTINUATION = 9
_END_STREAM = 1
_END_HEADERS = 4
_PADDED = 8
_PRIORITY = 0x20
_FRAME_HEADER_BYTES = 9
_MAX_FRAME = 1 << 20  # implementations use 16 KiB; the protocol allows 16 MiB
_MAX_BLOCK = 1 << 20
_LARGEST_TYPE = 9
_STATIC = [("", "")] + [(name.decode("latin-1"), value.decode("latin-1")) for name, value in HeaderTable.STATIC_TABLE]
_LAST_STATIC = len(_STATIC) - 1
_FIRST_LIMIT = 4096  # SETTINGS_HEADER_TABLE_SIZE
_LIMIT_WHEN_LOST = 1 << 16
_LARGEST_LIMIT = 1 << 20
_MAX_LOST = 1000
_OVERHEAD = 32  # of an entry (section 4.1)
# The cache of header blocks: their number, and the bytes of each.
_MAX_CACHED = 1000
_MAX_CACHED_BYTES = 256

# The four forms of a header field (RFC 7541, section 6), by the bits of their first byte that hold a number.
_INDEXED = 0x7F
_LITERAL_ADDED = 0x3F
_SIZE_UPDATE = 0x1F
_LITERAL = 0x0F


class Http2Streams(Protocol):
    """Receives the contents of one direction's streams."""

    def headers(self, stream: int, fields: dict[str, str]) -> None:
        """Take the header fields of a stream. Of repeated names, the last value counts."""

    def body(self, stream: int, data: bytes, mark: int) -> None:
        """Take the next bytes of a stream's DATA frames, from packet ``mark``."""

    def ended(self, stream: int) -> None:
        """Note that this direction of the stream is complete."""

    def reset(self, stream: int) -> None:
        """Note that the sender has cancelled the stream."""

    def lose(self) -> None:
        """Note that bytes were lost, which may belong to any stream."""

    def end(self) -> None:
        """Note that the connection has ended."""


class HeaderFields:
    """The decoder of one direction, with its dynamic table.

    With ``names_lost``, the table begins with entries named ``?0``, ``?1`` and so on, without a value. They represent
    those from before the capture. With ``only``, the values of other fields are not read, and empty.
    """

    def __init__(self, *, names_lost: bool = False, only: frozenset[str] | None = None) -> None:
        # HPACK's dynamic table. If its earlier entries were not captured, placeholders represent them.
        self._entries = [(f"?{number}", "") for number in reversed(range(_MAX_LOST * names_lost))]  # the newest last
        self._sizes = [_OVERHEAD] * len(self._entries)
        self._size = sum(self._sizes)
        self._limit = _LIMIT_WHEN_LOST if names_lost else _FIRST_LIMIT
        self._cache: dict[bytes, dict[str, str]] = {}  # header block -> its fields
        self._only = only  # the names whose values are needed; None: all

    def decode(self, block: bytes) -> dict[str, str]:
        """Return the fields of a header block, the last of each name. Raises Malformed; the table is then useless."""
        cached = self._cache.get(block)
        if cached is not None:
            return cached

        fields: dict[str, str] = {}
        entries = self._entries
        offset = 0
        size = len(block)
        changed = False
        try:
            while offset < size:
                # The high bits of the first byte select the field's form. The others begin an index or a size.
                first = block[offset]
                offset += 1
                mask = _identify_form(first)
                index = first & mask
                if index == mask:  # the number continues in the next bytes
                    index, offset = _read_integer(block, offset, index)
                if mask == _SIZE_UPDATE:
                    self._limit = min(index, _LARGEST_LIMIT)
                    self._evict()
                    continue

                # Indexes above the static table count back from the newest entry of the dynamic one.
                name, value = entries[_LAST_STATIC - index] if index > _LAST_STATIC else _STATIC[index]
                if mask != _INDEXED:  # a literal value follows, and before it a literal name if the index is 0
                    start = offset
                    if not index:
                        name, offset = _read_string(block, offset)
                    value, offset = _read_string(block, offset, read=self._only is None or name in self._only)
                    if mask == _LITERAL_ADDED:
                        changed = True
                        entries.append((name, value))
                        # At least that: a character has 30 bits at most.
                        self._sizes.append(_OVERHEAD + (offset - start) // 4)
                        self._size += self._sizes[-1]
                        if self._size > self._limit:
                            self._evict()
                elif not index:
                    raise Malformed("a header field without a number")
                fields[name] = value
        except (HPACKError, IndexError) as error:
            raise Malformed("header fields that cannot be read") from error

        # A block means something else once the table has changed.
        if changed or len(self._cache) > _MAX_CACHED:
            self._cache.clear()
        if not changed and size <= _MAX_CACHED_BYTES:
            self._cache[block] = fields
        return fields

    def _evict(self) -> None:
        """Remove the oldest entries beyond the table's limit. The sender does not refer to these any more."""
        count = 0
        while self._size > self._limit and count < len(self._sizes):
            self._size -= self._sizes[count]
            count += 1
        del self._entries[:count], self._sizes[:count]


def _identify_form(first: int) -> int:
    """Return the form of a header field, which the highest set bit of its first byte selects."""
    if first > _INDEXED:
        return _INDEXED
    if first > _LITERAL_ADDED:
        return _LITERAL_ADDED
    return _SIZE_UPDATE if first > _SIZE_UPDATE else _LITERAL


def _strip_padding(body: bytes) -> bytes:
    """Return the content of a padded frame, whose first byte is the padding's length. Raises Malformed."""
    if not body or body[0] >= len(body):
        raise Malformed("more padding than frame")
    return body[1 : len(body) - body[0]]


def _read_integer(data: bytes, offset: int, value: int) -> tuple[int, int]:
    """Read the rest of an HPACK integer whose first byte held ``value``. Return it and the offset after it.

    Each byte adds 7 bits, and its high bit says that another follows (RFC 7541, section 5.1).
    """
    for shift in range(0, 35, 7):
        byte = data[offset]
        offset += 1
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value, offset
    raise Malformed("a number over the size limit")


def _read_string(data: bytes, offset: int, *, read: bool = True) -> tuple[str, int]:
    """Return a string, and the offset after it (section 5.2). It is empty if it is not to be ``read``."""
    # The first byte has the flag for Huffman coding, and 7 bits of the length. If all 7 are set, more bytes follow.
    first = data[offset]
    size = first & 0x7F
    offset = offset + 1
    if size == 0x7F:
        size, offset = _read_integer(data, offset, size)
    stop = offset + size
    if stop > len(data):
        raise Malformed("a header field is cut off")
    if not read:
        return "", stop
    raw = data[offset:stop]
    return (decode_huffman(raw) if first & 0x80 else raw).decode("latin-1"), stop


class Http2TapInPython:
    """A ``Consumer`` for HTTP/2. After a hole it continues at a segment that consists of complete frames.

    HPACK's table is then empty. A field that refers to a lost entry is an error, and its header block is skipped.
    References to newer entries are correct, because HPACK counts from the newest entry. With ``names_lost``, lost
    entries are fields named ``?0``, ``?1`` and so on, without a value. The same entry then always has the same name.
    ``only`` names the header fields whose values are needed (None: all).
    """

    def __init__(
        self,
        streams: Http2Streams,
        out: Output,
        *,
        client: bool,
        joined: bool,
        names_lost: bool = False,
        only: frozenset[str] | None = None,
    ) -> None:
        self._streams = streams
        self._out = out
        self._names_lost = names_lost
        self._only = only
        self._preface = client and not joined  # whether the client's preface is still expected
        self._joining = joined  # whether the start of a frame has to be searched for
        self._held = bytearray()  # an incomplete frame
        self._need = 0  # the size that it must reach
        self._block: tuple[int, bytearray] | None = None  # the stream and bytes of an unfinished header block
        self._ends = False  # whether the current header block ends its stream
        self.mark = 0  # the number of the current packet
        self._fields = HeaderFields(names_lost=names_lost and joined, only=only)

    def data(self, payload: bytes, mark: int) -> None:
        """Split the next bytes of the connection into frames, and handle each. ``mark`` is their packet's number."""
        self.mark = mark
        if self._joining:  # after a gap, wait for a segment that is aligned with frames
            if not _has_only_complete_frames(payload):
                self._out.taps.skipped += len(payload)
                return
            self._joining = False

        if self._held:
            self._held += payload
            self._out.buffers.used += len(payload)
            if len(self._held) < self._need:
                return
            payload = bytes(self._held)
            self._clear_buffer()

        offset = 0
        try:
            if self._preface:
                if len(payload) < len(PREFACE):
                    self._keep(payload, len(PREFACE))
                    return
                if not payload.startswith(PREFACE):
                    raise Malformed("no preface of HTTP/2")
                offset = len(PREFACE)
                self._preface = False

            # A frame's header has the length (3 bytes), the type, the flags, and the stream id (4 bytes).
            end = len(payload)
            while end - offset >= _FRAME_HEADER_BYTES:
                size = payload[offset] << 16 | payload[offset + 1] << 8 | payload[offset + 2]
                if size > _MAX_FRAME:
                    raise Malformed("a frame over the size limit")
                start = offset + _FRAME_HEADER_BYTES
                stop = offset + _FRAME_HEADER_BYTES + size
                if stop > end:
                    self._keep(payload[offset:], stop - offset)
                    return

                kind = payload[offset + 3]
                flags = payload[offset + 4]
                # SETTINGS, PING, GOAWAY and WINDOW_UPDATE are skipped, unless they interrupt a header block.
                if kind <= _RESET or kind == _PUSH or kind >= _CONTINUATION or self._block is not None:
                    stream = payload[offset + 5]  # in steps, as C would shift single bytes in 32 bits
                    stream = stream << 24 | payload[offset + 6] << 16 | payload[offset + 7] << 8 | payload[offset + 8]
                    self._handle_frame(kind, flags, stream, payload[start:stop], mark)
                    self._report_frame(end - stop)
                offset = stop
            if offset < end:
                self._keep(payload[offset:], _FRAME_HEADER_BYTES)
        except Malformed:
            self._out.taps.unparsed += len(payload) - offset
            self._lose()

    def _report_frame(self, bytes_after: int) -> None:
        if self._out.taps.on_frame is not None:
            self._out.taps.on_frame(bytes_after)

    def _keep(self, rest: bytes, need: int) -> None:
        """Buffer an incomplete frame until there are ``need`` bytes."""
        self._held += rest
        self._need = need
        self._out.buffers.used += len(rest)
        if self._out.buffers.used > self._out.buffers.limit:
            raise Malformed("more incomplete frames than fit into memory")

    def hole(self, size: int) -> None:
        self._out.taps.skipped += len(self._held)
        self._lose()

    def end(self) -> None:
        self._clear_buffer()
        self._streams.end()

    def _clear_buffer(self) -> None:
        self._out.buffers.used -= len(self._held)
        self._held.clear()

    def _lose(self) -> None:
        """Reset all state after missing or invalid bytes, and search for the start of a frame."""
        self._clear_buffer()
        self._block = None
        self._preface = False
        self._joining = True
        self._fields = HeaderFields(names_lost=self._names_lost, only=self._only)
        self._streams.lose()

    def _handle_frame(self, kind: int, flags: int, stream: int, body: bytes, mark: int) -> None:
        """Pass a frame's data, headers or end of stream on. ``_block`` collects headers that span several frames."""
        # Extensions may add types. With padding and the stream id's reserved bit as well, this is taken as garbage.
        if kind > _LARGEST_TYPE and flags & _PADDED and stream >> 31:
            raise Malformed("no frame of HTTP/2")
        if self._block is not None and (kind != _CONTINUATION or stream != self._block[0]):
            raise Malformed("a header block is not continued")
        if flags & _PADDED and kind in (_DATA, _HEADERS, _PUSH):
            body = _strip_padding(body)

        if kind == _DATA:
            self._streams.body(stream, body, mark)
            if flags & _END_STREAM:
                self._streams.ended(stream)
        elif kind == _RESET:
            self._streams.reset(stream)
        elif kind in (_HEADERS, _PUSH):
            if kind == _PUSH:
                body = body[4:]  # without the promised stream's id
            elif flags & _PRIORITY:
                body = body[5:]  # without the dependency and the weight
            self._ends = kind == _HEADERS and flags & _END_STREAM != 0
            if flags & _END_HEADERS:
                self._handle_headers(stream, body, kind == _PUSH)
            else:
                self._block = (stream, bytearray(body))
        elif kind == _CONTINUATION and self._block is not None:
            block = self._block[1]
            block.extend(body)
            if len(block) > _MAX_BLOCK:
                raise Malformed("header fields over the size limit")
            if flags & _END_HEADERS:
                self._block = None
                self._handle_headers(stream, bytes(block), False)

    def _handle_headers(self, stream: int, block: bytes, promised: bool) -> None:
        """Decode a complete header block and pass it on. That of a PUSH_PROMISE only updates HPACK's table."""
        try:
            fields = self._fields.decode(block)
        except Malformed:
            self._fields = HeaderFields(names_lost=self._names_lost, only=self._only)
            self._out.taps.skipped += len(block)
        else:
            if not promised:
                self._streams.headers(stream, fields)
        if self._ends:
            self._ends = False
            self._streams.ended(stream)


Http2Tap: type[Http2TapInPython] = fastest(Http2TapInPython)


def _has_only_complete_frames(segment: bytes) -> bool:
    """Whether a segment consists of complete consecutive frames."""
    offset = 0
    while len(segment) - offset >= _FRAME_HEADER_BYTES:
        size = int.from_bytes(segment[offset : offset + 3], "big")
        kind = segment[offset + 3]
        # A plausible frame has at most the default size of 16 KiB, a known type, and no reserved bit in its stream id.
        if size > 1 << 14 or kind > _LARGEST_TYPE or segment[offset + 5] & 0x80:
            return False
        offset += _FRAME_HEADER_BYTES + size
    return offset == len(segment) and offset > 0


def frame_unit(data: bytes | bytearray) -> int | None:
    """Return the size of the first frame, or of the preface. None if more bytes are needed. Raises Malformed."""
    if PREFACE.startswith(data[: len(PREFACE)]):
        return len(PREFACE)
    if len(data) < _FRAME_HEADER_BYTES:
        return None
    size = int.from_bytes(data[:3], "big")
    if size > _MAX_FRAME:
        raise Malformed("a frame over the size limit")
    return _FRAME_HEADER_BYTES + size
