"""Takes single messages out of gRPC's connections (RFC 9113, RFC 7541).

A rule acts on the DATA frame that completes a message. Earlier frames pass, so flow control never waits for withheld
bytes. A dropped message resets its stream, unless that is a stream of one-way messages. Header fields refer to
earlier ones, so they are encoded again without such references, and a call's trailers can wait with its response.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType

from hpack import Decoder, HPACKError
from hpack.hpack import encode_integer

from raftmon.monitor.raft.codecs.call_editor import CallEditor, CallFailure, Piece
from raftmon.monitor.raft.codecs.framings import UnitProgress
from raftmon.monitor.raft.codecs.http2 import PREFACE, frame_unit
from raftmon.monitor.raft.codecs.protobuf import Malformed

_DATA = 0
_HEADERS = 1
_RST_STREAM = 3
_WINDOW_UPDATE = 8
_CONTINUATION = 9

_END_STREAM = 1
_END_HEADERS = 4
_PADDED = 8
_PRIORITY = 0x20

# A frame's header has the payload's length (3 bytes), the type, the flags, and the stream id (4 bytes).
_TYPE_OFFSET = 3
_FLAGS_OFFSET = 4
_STREAM_OFFSET = 5
_HEADER_BYTES = 9
_PRIORITY_BYTES = 5
_MAX_PAYLOAD = 1 << 14
_MAX_TABLE = 1 << 20
_INTERNAL_ERROR = (2).to_bytes(4, "big")
_CANCEL = (8).to_bytes(4, "big")
_EMPTY_TABLE = b"\x20"  # sets the size of the dynamic table to 0
_LENGTH_BITS = 7
_PREFIX_BYTES = 5  # of a message: a flag for compression, and the length in four bytes
_MAX_STREAMS = 1024


@dataclass(slots=True)
class _RequestStream:
    """A caller's stream of messages. ``prefix`` is that of the current message, of which ``left`` bytes follow."""

    is_one_way: bool
    prefix: bytes = b""
    left: int = 0

    def cut(self, payload: bytes) -> list[bytes]:
        """Return the next bytes in parts that end where messages end."""
        parts = []
        start = place = 0
        while place < len(payload):
            if len(self.prefix) < _PREFIX_BYTES:
                taken = payload[place : place + _PREFIX_BYTES - len(self.prefix)]
                self.prefix += taken
                self.left = int.from_bytes(self.prefix[1:], "big")
                place += len(taken)
            if len(self.prefix) == _PREFIX_BYTES:
                size = min(self.left, len(payload) - place)
                place += size
                self.left -= size
                if not self.left:
                    parts.append(payload[start:place])
                    start = place
                    self.prefix = b""
        return [*parts, payload[start:]] if start < len(payload) else parts


class GrpcEditor(CallEditor):
    """The lanes are the streams of HTTP/2.

    ``streaming_methods`` are those whose callers send a stream, and whether they get at most one response.
    """

    def __init__(self, streaming_methods: Mapping[str, bool] = MappingProxyType({})) -> None:
        self._streaming_methods = streaming_methods
        self._streams: dict[int, _RequestStream] = {}
        self._whole_messages: list[bytes] = []  # the frames of the latest ``split`` that are separable
        self._decoders = (Decoder(_MAX_TABLE), Decoder(_MAX_TABLE))
        for decoder in self._decoders:
            decoder.max_allowed_table_size = _MAX_TABLE

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        """Return the size of a frame, or of a header block with its continuations."""
        start = 0
        while len(data) - start >= _HEADER_BYTES:
            size = frame_unit(data[start : start + _HEADER_BYTES])
            assert size is not None
            is_header_block = data[start + _TYPE_OFFSET] in (_HEADERS, _CONTINUATION)
            if not is_header_block or data[start + _FLAGS_OFFSET] & _END_HEADERS:
                return start + size
            start += size
        return None

    def split(self, forth: bool, unit: bytes) -> list[bytes]:
        """Give each message of a caller's stream its own DATA frame."""
        self._whole_messages = []
        number = int.from_bytes(unit[_STREAM_OFFSET:_HEADER_BYTES], "big")
        stream = self._streams.get(number) if forth and unit[_TYPE_OFFSET] == _DATA else None
        if stream is None:
            return [unit]
        if unit[_FLAGS_OFFSET] & _PADDED:  # padding counts for flow control, so the frame must stay as it is
            del self._streams[number]
            return [unit]

        continues_message = bool(stream.prefix)
        frames = [_frame(_DATA, 0, number, part) for part in stream.cut(unit[_HEADER_BYTES:])]
        if stream.is_one_way:
            self._whole_messages = frames[continues_message : len(frames) - bool(stream.prefix)]
        if unit[_FLAGS_OFFSET] & _END_STREAM:
            frames.append(_frame(_DATA, _END_STREAM, number, b""))
            del self._streams[number]
        return frames or [unit]

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        """Return a frame in a form that can be delayed or dropped. ``forth`` is whether the client sent it."""
        kind = unit[_TYPE_OFFSET]
        if unit == PREFACE or kind not in (_DATA, _HEADERS, _RST_STREAM):
            return Piece(unit, lane=0)  # it belongs to the connection, not to a call

        stream = int.from_bytes(unit[_STREAM_OFFSET:_HEADER_BYTES], "big")
        if kind != _HEADERS:
            cancels = forth and kind == _RST_STREAM
            is_separable = any(unit is frame for frame in self._whole_messages)
            return Piece(unit, stream, cancels=cancels, is_separable=is_separable)

        # HPACK refers to earlier headers, so every block is decoded. An editable one is written again as literals.
        try:
            fields = self._decoders[forth].decode(_join_block(unit), raw=True)
        except (HPACKError, IndexError) as error:
            raise Malformed("header fields that cannot be read") from error
        method = dict(fields).get(b":path", b"").decode(errors="replace")
        if forth and method in self._streaming_methods:
            self._streams[stream] = _RequestStream(self._streaming_methods[method])
            if len(self._streams) > _MAX_STREAMS:
                del self._streams[next(iter(self._streams))]
        if not editable:
            return Piece(unit, stream)

        # With a deadline, the server would discard a request that is held. The caller still cancels its call in time.
        literals = [b"\0" + _encode(name) + _encode(value) for name, value in fields if name != b"grpc-timeout"]
        block = _EMPTY_TABLE + b"".join(literals)
        return Piece(_frame_block(block, unit[_FLAGS_OFFSET] & _END_STREAM, stream), stream)

    def fail(self, piece: Piece) -> CallFailure:
        return CallFailure(
            to_caller=_frame(_RST_STREAM, 0, piece.lane, _INTERNAL_ERROR),
            to_server=_frame(_RST_STREAM, 0, piece.lane, _CANCEL),
        )

    def refund(self, piece: Piece) -> bytes:
        size = len(piece.data) - _HEADER_BYTES
        if piece.data[_TYPE_OFFSET] != _DATA or not size:
            return b""
        streams = (0, piece.lane) if piece.is_separable else (0,)
        return b"".join(_frame(_WINDOW_UPDATE, 0, stream, size.to_bytes(4, "big")) for stream in streams)


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3, "big") + bytes((kind, flags)) + stream.to_bytes(4, "big") + payload


def _encode(text: bytes) -> bytes:
    return bytes(encode_integer(len(text), _LENGTH_BITS)) + text


def _join_block(frames: bytes) -> bytes:
    """Return the header block of a HEADERS frame and its continuations."""
    payloads = []
    start = 0
    while start < len(frames):
        payload_size = int.from_bytes(frames[start : start + _TYPE_OFFSET], "big")
        end = start + _HEADER_BYTES + payload_size
        payloads.append(frames[start + _HEADER_BYTES : end])
        start = end

    first = payloads[0]
    flags = frames[_FLAGS_OFFSET]
    if flags & _PADDED:
        padding_size = first[0]
        first = first[1 : len(first) - padding_size]
    if flags & _PRIORITY:
        first = first[_PRIORITY_BYTES:]
    return first + b"".join(payloads[1:])


def _frame_block(block: bytes, flags: int, stream: int) -> bytes:
    """Return a header block as a HEADERS frame with ``flags``, and as many CONTINUATION frames as it needs."""
    frames = []
    kind = _HEADERS
    for start in range(0, len(block), _MAX_PAYLOAD):
        if start + _MAX_PAYLOAD >= len(block):
            flags |= _END_HEADERS
        frames.append(_frame(kind, flags, stream, block[start : start + _MAX_PAYLOAD]))
        kind = _CONTINUATION
        flags = 0
    return b"".join(frames)


def choose_grpc(start: bytes) -> GrpcEditor | None:
    """See ``ChooseEditor``."""
    return GrpcEditor() if PREFACE.startswith(start[: len(PREFACE)]) else None
