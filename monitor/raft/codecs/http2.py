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

_DATA, _HEADERS, _RESET, _PUSH, _CONTINUATION = 0, 1, 3, 5, 9
_END_STREAM, _END_HEADERS, _PADDED, _PRIORITY = 1, 4, 8, 0x20
_HEAD = 9
_MAX_FRAME = 1 << 20  # implementations use 16 KiB; the protocol allows 16 MiB
_MAX_BLOCK = 1 << 20
_LARGEST_TYPE = 9
_STATIC = [("", "")] + [(name.decode("latin-1"), value.decode("latin-1")) for name, value in HeaderTable.STATIC_TABLE]
_LAST_STATIC = len(_STATIC) - 1
_FIRST_LIMIT = 4096  # SETTINGS_HEADER_TABLE_SIZE
_LIMIT_WHEN_LOST = 1 << 16
_LARGEST_LIMIT = 1 << 20
_MOST_LOST = 1000
_OVERHEAD = 32  # of an entry (section 4.1)
_MOST_KNOWN, _LONGEST_KNOWN = 1000, 256  # header blocks, and their bytes


class Http2Streams(Protocol):
    """Receives the contents of one direction's streams."""

    def headers(self, stream: int, fields: dict[str, str]) -> None:
        """Take the header fields of a stream. Of repeated names, the last value counts."""

    def body(self, stream: int, data: bytes, mark: int) -> None:
        """Take the next bytes of a stream's DATA frames, from packet ``mark``."""

    def ended(self, stream: int) -> None:
        """Note that the stream has ended or was reset."""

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
        self._entries = [(f"?{number}", "") for number in reversed(range(_MOST_LOST * names_lost))]  # the newest last
        self._sizes = [_OVERHEAD] * len(self._entries)
        self._size = sum(self._sizes)
        self._limit = _LIMIT_WHEN_LOST if names_lost else _FIRST_LIMIT
        self._known: dict[bytes, dict[str, str]] = {}
        self._only = only

    def decode(self, block: bytes) -> dict[str, str]:
        """Return the fields of a header block, the last of each name. Raises Malformed; the table is then useless."""
        known = self._known.get(block)
        if known is not None:
            return known
        found: dict[str, str] = {}
        entries, place, size, changed = self._entries, 0, len(block), False
        try:
            while place < size:
                first = block[place]
                place += 1
                mask = 0x7F if first & 0x80 else 0x3F if first & 0x40 else 0x1F if first & 0x20 else 0x0F
                index = first & mask
                if index == mask:
                    index, place = _long(block, place, index)
                if mask == 0x1F:
                    self._limit = min(index, _LARGEST_LIMIT)
                    self._evict()
                    continue
                name, value = entries[_LAST_STATIC - index] if index > _LAST_STATIC else _STATIC[index]
                if mask != 0x7F:
                    start = place
                    if not index:
                        name, place = _string(block, place)
                    value, place = _string(block, place, read=self._only is None or name in self._only)
                    if mask == 0x3F:
                        changed = True
                        entries.append((name, value))
                        # At least that: a character has 30 bits at most.
                        self._sizes.append(_OVERHEAD + (place - start) // 4)
                        self._size += self._sizes[-1]
                        if self._size > self._limit:
                            self._evict()
                elif not index:
                    raise Malformed("a header field without a number")
                found[name] = value
        except (HPACKError, IndexError) as error:
            raise Malformed("header fields that cannot be read") from error
        if changed or len(self._known) > _MOST_KNOWN:
            self._known.clear()
        if not changed and size <= _LONGEST_KNOWN:
            self._known[block] = found
        return found

    def _evict(self) -> None:
        """Remove the oldest entries beyond the table's limit. The sender does not refer to these any more."""
        count = 0
        while self._size > self._limit and count < len(self._sizes):
            self._size -= self._sizes[count]
            count += 1
        del self._entries[:count], self._sizes[:count]


def _long(data: bytes, place: int, value: int) -> tuple[int, int]:
    """Return a number whose prefix is full, and the offset after it (section 5.1)."""
    for shift in range(0, 35, 7):
        byte = data[place]
        place += 1
        value += (byte & 0x7F) << shift
        if byte < 0x80:
            return value, place
    raise Malformed("a number beyond all bounds")


def _string(data: bytes, place: int, *, read: bool = True) -> tuple[str, int]:
    """Return a string, and the offset after it (section 5.2). It is empty if it is not to be ``read``."""
    first = data[place]
    size, place = first & 0x7F, place + 1
    if size == 0x7F:
        size, place = _long(data, place, size)
    stop = place + size
    if stop > len(data):
        raise Malformed("a header field is cut off")
    if not read:
        return "", stop
    raw = data[place:stop]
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
        self._streams, self._out, self._names_lost, self._only = streams, out, names_lost, only
        self._preface = client and not joined
        self._joining = joined
        self._held, self._need = bytearray(), 0
        self._block: tuple[int, bytearray] | None = None
        self._ends = False
        self.mark = 0
        self._fields = HeaderFields(names_lost=names_lost and joined, only=only)

    def data(self, payload: bytes, mark: int) -> None:
        """See ``Consumer.data``. ``self.mark`` is that of the current packet."""
        self.mark = mark
        if self._joining:
            if not _frames(payload):
                self._out.taps.skipped += len(payload)
                return
            self._joining = False
        if self._held:
            self._held += payload
            self._out.buffers.used += len(payload)
            if len(self._held) < self._need:
                return
            payload = bytes(self._held)
            self._forget()
        place = 0
        try:
            if self._preface:
                if len(payload) < len(PREFACE):
                    self._keep(payload, len(PREFACE))
                    return
                if not payload.startswith(PREFACE):
                    raise Malformed("no preface of HTTP/2")
                place, self._preface = len(PREFACE), False
            end = len(payload)
            while end - place >= _HEAD:
                size = payload[place] << 16 | payload[place + 1] << 8 | payload[place + 2]
                if size > _MAX_FRAME:
                    raise Malformed("a frame beyond all bounds")
                start, stop = place + _HEAD, place + _HEAD + size
                if stop > end:
                    self._keep(payload[place:], stop - place)
                    return
                kind, flags = payload[place + 3], payload[place + 4]
                if kind <= _RESET or kind == _PUSH or kind >= _CONTINUATION or self._block is not None:
                    stream = payload[place + 5]  # in steps, as C would shift single bytes in 32 bits
                    stream = stream << 24 | payload[place + 6] << 16 | payload[place + 7] << 8 | payload[place + 8]
                    self._frame(kind, flags, stream, payload[start:stop], mark)
                place = stop
            if place < end:
                self._keep(payload[place:], _HEAD)
        except Malformed:
            self._out.taps.unparsed += len(payload) - place
            self._lose()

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
        self._forget()
        self._streams.end()

    def _forget(self) -> None:
        self._out.buffers.used -= len(self._held)
        self._held.clear()

    def _lose(self) -> None:
        self._forget()
        self._block = None
        self._preface = False
        self._joining = True
        self._fields = HeaderFields(names_lost=self._names_lost, only=self._only)
        self._streams.lose()

    def _frame(self, kind: int, flags: int, stream: int, body: bytes, mark: int) -> None:
        if kind > _LARGEST_TYPE and flags & _PADDED and stream >> 31:
            raise Malformed("no frame of HTTP/2")
        if self._block is not None and (kind != _CONTINUATION or stream != self._block[0]):
            raise Malformed("a header block is not continued")
        if flags & _PADDED and kind in (_DATA, _HEADERS, _PUSH):
            if not body or body[0] >= len(body):
                raise Malformed("more padding than frame")
            body = body[1 : len(body) - body[0]]
        if kind == _DATA:
            self._streams.body(stream, body, mark)
            if flags & _END_STREAM:
                self._streams.ended(stream)
        elif kind == _RESET:
            self._streams.ended(stream)
        elif kind in (_HEADERS, _PUSH):
            skip = 5 if kind == _HEADERS and flags & _PRIORITY else 4 if kind == _PUSH else 0
            if skip:
                body = body[skip:]
            self._ends = kind == _HEADERS and flags & _END_STREAM != 0
            if flags & _END_HEADERS:
                self._headers(stream, body, kind == _PUSH)
            else:
                self._block = (stream, bytearray(body))
        elif kind == _CONTINUATION and self._block is not None:
            block = self._block[1]
            block.extend(body)
            if len(block) > _MAX_BLOCK:
                raise Malformed("header fields beyond all bounds")
            if flags & _END_HEADERS:
                self._block = None
                self._headers(stream, bytes(block), False)

    def _headers(self, stream: int, block: bytes, promised: bool) -> None:
        try:
            found = self._fields.decode(block)
        except Malformed:
            self._fields = HeaderFields(names_lost=self._names_lost, only=self._only)
            self._out.taps.skipped += len(block)
        else:
            if not promised:
                self._streams.headers(stream, found)
        if self._ends:
            self._ends = False
            self._streams.ended(stream)


Http2Tap: type[Http2TapInPython] = fastest(Http2TapInPython)


def _frames(segment: bytes) -> bool:
    """Whether a segment consists of complete consecutive frames."""
    place = 0
    while len(segment) - place >= _HEAD:
        size, kind = int.from_bytes(segment[place : place + 3], "big"), segment[place + 3]
        if size > 1 << 14 or kind > _LARGEST_TYPE or segment[place + 5] & 0x80:
            return False
        place += _HEAD + size
    return place == len(segment) and place > 0


def frame_unit(data: bytes | bytearray) -> int | None:
    """Return the size of the first frame, or of the preface. None if more bytes are needed. Raises Malformed."""
    if PREFACE.startswith(data[: len(PREFACE)]):
        return len(PREFACE)
    if len(data) < _HEAD:
        return None
    size = int.from_bytes(data[:3], "big")
    if size > _MAX_FRAME:
        raise Malformed("a frame beyond all bounds")
    return _HEAD + size
