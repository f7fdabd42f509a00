"""gRPC for your own codecs, with a compiled descriptor (``protoc --descriptor_set_out --include_imports``).

Subclass ``GrpcCalls``, set the descriptor, and write ``read``. The framing is gRPC's over HTTP/2 (github.com/grpc/grpc,
PROTOCOL-HTTP2.md). ``http2`` reads HTTP/2 itself.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps, never
from raftmon.monitor.raft.codecs.calls.grpc import choose_grpc
from raftmon.monitor.raft.codecs.framing import MORE, FramedTap
from raftmon.monitor.raft.codecs.http import Calls, unpacked
from raftmon.monitor.raft.codecs.http2 import PREFACE, Http2Streams, Http2Tap, frame_unit
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import Channel
from raftmon.setup.errors import InputError

_PREFIX_BYTES = 5  # a flag and the size
_MAX_STREAMS = 10_000
_COUNTED = "HTTP/2 counts the bytes of every stream on both sides"


def _begins(start: bytes, from_start: bool) -> bool:
    return from_start and start.startswith(PREFACE[: len(start)])


GRPC_ROW: Mapping[str, Any] = {
    "begins": _begins,
    "why_not": "its messages are cut out of their streams, not changed in place",
    "unit": frame_unit,
    "unit_begins": never,  # a call's method is in its first frame, and header fields refer to earlier ones
    "in_order": False,
    "calls": lambda: choose_grpc,
    "refuses": dict.fromkeys(("duplicate", "replay", "forge"), _COUNTED),
}
"""The common fields of all codecs over gRPC.

With them, rules can drop, delay and hold single messages.
"""


@dataclass(frozen=True, slots=True)
class GrpcMessage:
    """A message of a call. ``method`` is ``/package.Service/Method``, ``stream`` the HTTP/2 stream id of the call.

    ``message`` has the descriptor's type, with its fields as attributes, as usual in protobuf.
    """

    method: str
    request: bool
    message: Any
    stream: int


@functools.lru_cache(maxsize=32)
def _load_message_classes(descriptor: bytes | Path) -> dict[str, tuple[Any, Any]]:
    """Return the classes of request and response, by method. Raises InputError if the descriptor is invalid."""
    files = descriptor_pb2.FileDescriptorSet()
    pool = descriptor_pool.DescriptorPool()
    classes: dict[str, tuple[Any, Any]] = {}
    try:
        files.ParseFromString(descriptor if isinstance(descriptor, bytes) else descriptor.read_bytes())
        for file in files.file:
            pool.Add(file)
        for file in files.file:
            for service in file.service:
                owner = f"{file.package}.{service.name}" if file.package else service.name
                for method in service.method:
                    classes[f"/{owner}/{method.name}"] = (
                        message_factory.GetMessageClass(pool.FindMessageTypeByName(method.input_type.lstrip("."))),
                        message_factory.GetMessageClass(pool.FindMessageTypeByName(method.output_type.lstrip("."))),
                    )
    except OSError as error:
        raise InputError(f"a codec's descriptor {descriptor!s} cannot be read: {error.strerror}") from error
    except (DecodeError, TypeError, KeyError) as error:
        raise InputError(
            f"a codec's descriptor cannot be used ({error}): make it with protoc --descriptor_set_out --include_imports"
        ) from error
    return classes


def list_streaming_methods(descriptor: bytes) -> dict[str, bool]:
    """Return the methods of a valid descriptor whose callers send a stream, and whether each has only one response."""
    return {
        f"/{f'{file.package}.' if file.package else ''}{service.name}/{method.name}": not method.server_streaming
        for file in descriptor_pb2.FileDescriptorSet.FromString(descriptor).file
        for service in file.service
        for method in service.method
        if method.client_streaming
    }


class GrpcCalls(Calls):
    """The calls of one connection. The descriptor is used to decode each message.

    ``descriptor`` is the compiled descriptor (a FileDescriptorSet), as bytes or the path of a file. Messages of methods
    that it does not describe are counted as foreign. Compressed messages (gzip) are unpacked. A connection whose start
    was not seen is skipped, because its methods are unknown. After a hole, a stream continues at the next DATA frame
    that consists of complete messages. A codec then looks like this::

        class MyCalls(GrpcCalls):
            codec = "my-raft"
            descriptor = Path(__file__).with_name("raft.binpb")

            def read(self, call, raw, channel, first, mark):
                if call.method == "/my.Raft/Vote" and call.request:
                    self.emit(channel, "MsgVote", raw, first, mark, term=call.message.term)

        CODEC = Codec(name="my-raft", summary="my Raft", taps=grpc_taps_of(MyCalls), systems=("my-raft",), **GRPC_ROW)
    """

    descriptor: bytes | Path = b""

    def __init__(self, out: Output, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(out, client, server, joined=joined)
        self.types = _load_message_classes(self.descriptor)
        self.methods: dict[int, str] = {}
        self._closed_streams: dict[int, None] = {}  # the latest calls that the server has ended
        self._stream_headers: dict[tuple[int, bool], dict[str, str]] = {}  # by the stream, and whether of its request

    def read(self, call: GrpcMessage, raw: bytes, channel: Channel, first: int, mark: int) -> None:
        """Decode a message and call ``emit(channel, …)``. Raises Malformed if it is not a message of the protocol."""
        raise NotImplementedError

    def skip(self, method: str) -> None:
        """Note a message of a method that the descriptor lacks."""


class _CallTap(FramedTap):
    _is_nested = True

    def __init__(self, calls: GrpcCalls, stream: int, method: str, request: bool) -> None:
        super().__init__(calls.out, calls.requests if request else calls.responses, joined=False)
        self.max_message = calls.max_message + _PREFIX_BYTES
        self._calls = calls
        self._stream = stream
        self._method = method
        self._request = request

    @property
    def unfinished(self) -> int:
        return len(self._held)

    def end_of(self, data: bytes | bytearray, place: int) -> int:
        """Return the end of the gRPC message at offset ``place``, or ``MORE`` if it is incomplete."""
        if len(data) - place < _PREFIX_BYTES:
            return MORE
        # The prefix is a flag for compression (0 or 1), and the length in four bytes.
        stop = place + _PREFIX_BYTES + int.from_bytes(data[place + 1 : place + _PREFIX_BYTES], "big")
        if data[place] > 1 or stop - place > self.max_message:
            raise Malformed("no message of gRPC")
        return stop if stop <= len(data) else MORE

    def start_of(self, data: bytes | bytearray, place: int) -> int:
        return place if _has_only_complete_messages(data[place:]) else -1

    def take(self, raw: bytes, first: int, mark: int) -> int:
        """Decode a complete message by its method's types, or count it as foreign.

        No bytes follow that need skipping.
        """
        types = self._calls.types.get(self._method)
        if types is None:
            self.out.taps.foreign += len(raw)
            self._calls.skip(self._method)
        else:
            request_class, response_class = types
            message_class = request_class if self._request else response_class
            self._calls.understood(self._read, raw, message_class, raw, first, mark)
        return 0

    def _read(self, message_class: Any, raw: bytes, first: int, mark: int) -> None:
        """Decompress and parse a message, and pass it to the codec with its first and last (``mark``) packet."""
        body = raw[_PREFIX_BYTES:]
        headers = self._calls._stream_headers.get((self._stream, self._request), {})
        is_compressed = raw[0]
        if is_compressed:
            if headers.get("grpc-encoding") != "gzip":
                raise Malformed("compressed in a way that is not read here")
            body = unpacked(body, self._calls.max_message)

        message = message_class()
        try:
            message.ParseFromString(body)
        except DecodeError as error:
            raise Malformed(str(error)) from error
        call = GrpcMessage(self._method, self._request, message, self._stream)
        self._calls.read(call, raw, self.channel, first, mark)


class _Messages(Http2Streams):
    def __init__(self, calls: GrpcCalls, request: bool) -> None:
        self.calls = calls
        self.request = request
        self._taps: dict[int, _CallTap] = {}

    def headers(self, stream: int, fields: dict[str, str]) -> None:
        """Remember the method and the header fields of a stream. Each table drops its oldest row when it is full."""
        calls = self.calls
        if ":path" in fields and self.request and fields.get(":method") == "POST":
            if len(calls.methods) >= _MAX_STREAMS:
                del calls.methods[next(iter(calls.methods))]
            calls.methods[stream] = fields[":path"]
            self._forget(stream)
        elif fields.get("grpc-status", "0") != "0":  # a call that fails may break off its response
            self._forget(stream)

        if len(calls._stream_headers) >= _MAX_STREAMS:
            del calls._stream_headers[next(iter(calls._stream_headers))]
        calls._stream_headers[stream, self.request] = fields

    def body(self, stream: int, data: bytes, mark: int) -> None:
        if stream in self.calls.methods:
            self._tap(stream).data(data, mark)
        elif stream not in self.calls._closed_streams:  # the server ignores the rest of such a request
            self.calls.out.taps.skipped += len(data)

    def _tap(self, stream: int) -> _CallTap:
        """Return the parser of a stream's messages, and create it if necessary."""
        if stream not in self._taps:
            if len(self._taps) >= _MAX_STREAMS:
                self._forget(next(iter(self._taps)))
            self._taps[stream] = _CallTap(self.calls, stream, self.calls.methods[stream], self.request)
        return self._taps[stream]

    def ended(self, stream: int) -> None:
        """Count a stream's unfinished message as unparsed. The end of the response also ends the call."""
        unfinished = self._forget(stream)
        if stream not in self.calls._closed_streams:
            self.calls.out.taps.unparsed += unfinished
        if not self.request:
            self._close_call(stream)

    def reset(self, stream: int) -> None:
        """Discard a stream's unfinished message. Its receiver never gets it, so the recording lacks nothing."""
        self._forget(stream)
        self.ended(stream)

    def _close_call(self, stream: int) -> None:
        calls = self.calls
        calls.methods.pop(stream, None)
        for request in (True, False):
            calls._stream_headers.pop((stream, request), None)

        if len(calls._closed_streams) >= _MAX_STREAMS:
            del calls._closed_streams[next(iter(calls._closed_streams))]
        calls._closed_streams[stream] = None

    def _forget(self, stream: int) -> int:
        """Forget a call, and return the size of its unfinished message."""
        tap = self._taps.pop(stream, None)
        if tap is None:
            return 0
        size = tap.unfinished
        tap.end()
        return size

    def lose(self) -> None:
        for stream in self.calls.methods:
            self._tap(stream).hole(1)

    def end(self) -> None:
        for stream in list(self._taps):
            self._forget(stream)


def _has_only_complete_messages(data: bytes | bytearray) -> bool:
    offset = 0
    while len(data) - offset >= _PREFIX_BYTES and data[offset] <= 1:
        offset += _PREFIX_BYTES + int.from_bytes(data[offset + 1 : offset + _PREFIX_BYTES], "big")
    return offset == len(data) and offset > 0


def grpc_taps_of(calls: type[GrpcCalls]) -> Callable[[Output], PairTaps]:
    """Return a codec's ``taps`` for a subclass of ``GrpcCalls``. Raises InputError if its descriptor is invalid."""
    _load_message_classes(calls.descriptor)

    def taps(output: Output) -> PairTaps:
        def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
            connection = calls(output, client, server, joined=joined)
            return (
                Http2Tap(_Messages(connection, True), output, client=True, joined=joined),
                Http2Tap(_Messages(connection, False), output, client=False, joined=joined),
            )

        return pair

    return taps
