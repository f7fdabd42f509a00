"""HTTP/1.1 (RFC 9112) for codecs: subclass ``HttpCalls``, and write ``read``.

h11 is not used, because a tap has to join in mid-stream, survive holes, and pass on bodies without a copy. The
``Conversation`` interprets the bodies.
"""

from __future__ import annotations

import re
import zlib
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Protocol

from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Output, PairTaps, PathCount, TapCounters
from raftmon.monitor.raft.codecs.framing import CONTENT_ERRORS
from raftmon.monitor.raft.codecs.framings import JsonEnd, made_message
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.message import Channel


@dataclass(slots=True)
class Request:
    """A request's header, which has ``size`` bytes. Field names are in lower case."""

    method: str
    path: str
    headers: dict[str, str]
    size: int = 0


@dataclass(slots=True)
class Response:
    """A response's header, which has ``size`` bytes, and its request (None if that was not seen)."""

    status: int
    headers: dict[str, str]
    request: Request | None
    size: int = 0


class Body(Protocol):
    """Receives the bytes of one body, without chunk framing."""

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Take the next bytes, ``data[start:end]``, from packet ``mark``. Raises Malformed if they are invalid."""

    def finish(self) -> None:
        """Note that the body is complete."""

    def abandon(self) -> None:
        """Release all buffered bytes, because the rest of the body will not come."""


class IgnoredBody:
    """Ignores bodies that do not concern Raft."""

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Do nothing."""

    def finish(self) -> None:
        """Do nothing."""

    def abandon(self) -> None:
        """Do nothing."""


IGNORED = IgnoredBody()


class CountedBody(IgnoredBody):
    """Adds the size of a body that does not concern Raft to a count."""

    def __init__(self, count: PathCount) -> None:
        self._count = count

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Count the bytes."""
        self._count.bytes += end - start


class Conversation(Protocol):
    """Interprets the requests and responses of one connection."""

    requests: deque[Request]

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        """Return the receiver of the body, given a request's header on ``flow``."""

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        """Return the receiver of the body, given a response's header on ``flow``."""

    def join(self, data: bytes, body: Body | None, flow: Flow) -> tuple[int, Body] | None:
        """Return the offset of a chunk header to follow from, and its receiver (the last: ``body``), or None."""


_MAX_HEAD = 64 << 10
_MAX_CHUNK_HEADER = 300
_MAX_PIPELINED = 64
_MAX_LENGTH_DIGITS = 15
_GZIP_WBITS = 16 + zlib.MAX_WBITS
_CHUNK = re.compile(rb"([0-9a-fA-F]{1,8})(?:;[^\r\n]{0,256})?\r\n").match
_HALF_CHUNK = re.compile(rb"[0-9a-fA-F]{1,8}(?:;[^\r\n]*)?\r?").fullmatch
_REQUEST = re.compile(rb"(GET|POST|PUT|HEAD|DELETE|OPTIONS|PATCH) (\S+) HTTP/1\.[01]\r\n").match
_RESPONSE = re.compile(rb"HTTP/1\.[01] (\d{3})[ \r]").match

# The states of a tap, by what it expects next.
_HEAD = 0  # a request's or response's header
_LENGTH = 1  # the rest of a body with a Content-Length
_SIZE = 2  # a chunk's header
_DATA = 3  # the rest of a chunk
_AFTER = 4  # the line end after a chunk
_TRAILER = 5  # the lines after the last chunk
_CLOSE = 6  # a body that ends with the connection
_JOIN = 7  # any point from which the stream can be followed


@dataclass(slots=True)
class HttpTap:
    """One direction of a connection. ``joined`` is true if its first bytes are not the start of the stream."""

    conversation: Conversation
    counters: TapCounters
    flow: Flow
    joined: bool = False
    held_before: int = 0  # bytes of the data passed to a body that came with earlier segments
    _state: int = _HEAD
    _held: bytes = b""
    _left: int = 0
    _body: Body = field(default=IGNORED)
    _requests_here: bool = False
    _last_stream: Body | None = None

    def __post_init__(self) -> None:
        if self.joined:
            self._state = _JOIN

    def data(self, payload: bytes, mark: int) -> None:
        """Parse the next bytes of the stream, and pass bodies to their receivers. ``mark`` is the packet's number."""
        self.held_before = len(self._held)
        if self._held:
            payload = self._held + payload
            self._held = b""

        offset = 0
        size = len(payload)
        try:
            while offset < size:
                if self._state == _SIZE:  # inlined, because nearly all of etcd's traffic is complete chunks
                    match = _CHUNK(payload, offset)
                    if match is None:
                        # An incomplete chunk header waits for the next segment.
                        if (
                            size - offset > _MAX_CHUNK_HEADER
                            or b"\n" in payload[offset:]
                            or not _HALF_CHUNK(payload[offset:])
                        ):
                            raise Malformed("no chunk header where one must be")
                        self._held = payload[offset:]
                        return
                    offset = match.end()
                    self._left = int(match.group(1), 16)
                    end = offset + self._left
                    if self._left == 0:
                        self._state = _TRAILER
                    elif payload[end : end + 2] == b"\r\n":  # the whole chunk is in this segment
                        self._left = 0
                        self._state = _AFTER
                        self._body.feed(payload, offset, end, mark)
                        self._state = _SIZE
                        offset = end + 2
                    else:
                        self._state = _DATA
                else:
                    offset = self._step(payload, offset, mark)
                    if offset < 0:  # more bytes are needed
                        return
        except Malformed:
            self.counters.unparsed += len(payload) - offset
            self.lose()

    def _step(self, payload: bytes, offset: int, mark: int) -> int:
        """Take one step in any state except the chunk header's. Return the new offset, or -1 for more bytes."""
        state = self._state
        if state in (_DATA, _LENGTH):  # inside a chunk, or a body with a Content-Length
            end = min(offset + self._left, len(payload))
            self._left -= end - offset
            if not self._left:
                self._state = _AFTER if state == _DATA else _HEAD
            self._body.feed(payload, offset, end, mark)
            if state == _LENGTH and not self._left:
                self._body.finish()
            return end

        if state == _HEAD:
            return self._head(payload, offset, mark)
        if state == _AFTER:  # after a chunk
            if len(payload) - offset < 2:
                self._held = payload[offset:]
                return -1
            if payload[offset : offset + 2] != b"\r\n":
                raise Malformed("no line end after a chunk")
            self._state = _SIZE
            return offset + 2

        if state == _TRAILER:
            if isinstance(self._body, _BufferedBody):
                self._body.feed(payload, offset, offset, mark)  # the message ends in this packet
            return self._read_trailer(payload, offset)
        if state == _CLOSE:  # the body ends with the connection
            self._body.feed(payload, offset, len(payload), mark)
            if isinstance(self._body, _BufferedBody) and self._body.has_complete_json():
                self._body.finish()
                self._body = IGNORED
            return len(payload)
        return self._join(payload, offset, mark)

    def _head(self, payload: bytes, offset: int, mark: int) -> int:
        """Read the header of a request or response. Return the offset after it, or -1 for more bytes."""
        end = payload.find(b"\r\n\r\n", offset)
        if end < 0:
            if len(payload) - offset > _MAX_HEAD or not _may_be_head(payload[offset : offset + 16]):
                raise Malformed("no HTTP head where one must be")
            self._held = payload[offset:]
            return -1

        start_line, _, rest = payload[offset : end + 2].partition(b"\r\n")
        headers: dict[str, str] = {}
        for line in rest.split(b"\r\n"):
            name, colon, value = line.partition(b":")
            if colon:
                headers[name.decode("latin-1").lower()] = value.strip().decode("latin-1")

        size = end + 4 - offset
        if (match := _RESPONSE(start_line + b"\r\n")) is not None:
            self._begin_response(int(match.group(1)), headers, size, mark)
        elif (match := _REQUEST(start_line + b"\r\n")) is not None:
            self._requests_here = True
            method, path = match.groups()
            request = Request(method.decode(), path.decode("latin-1"), headers, size)
            if len(self.conversation.requests) > _MAX_PIPELINED:
                self.conversation.requests.clear()
            self.conversation.requests.append(request)
            self._body = self.conversation.on_request(request, self.flow, mark)
            self._choose_body_framing(headers, until_close=False)
        else:
            raise Malformed("neither a request nor a response")
        return end + 4

    def _begin_response(self, status: int, headers: dict[str, str], size: int, mark: int) -> None:
        """Pair a response with the oldest open request, and prepare to read its body."""
        requests = self.conversation.requests
        if 100 <= status < 200:  # an interim response: the final one follows
            self._state = _HEAD
            return

        request = requests.popleft() if requests else None
        self._body = self.conversation.on_response(Response(status, headers, request, size), self.flow, mark)
        if status in (204, 304) or (request is not None and request.method == "HEAD"):  # these have no body
            self._state = _HEAD
            self._body.finish()
        else:
            self._choose_body_framing(headers, until_close=True)

    def _choose_body_framing(self, headers: dict[str, str], *, until_close: bool) -> None:
        """Set the state by how the body ends: by chunks, by its length, or (if ``until_close``) with the connection."""
        length = headers.get("content-length")
        if "chunked" in headers.get("transfer-encoding", ""):
            self._state = _SIZE
        elif length is not None:
            if not length.isdecimal() or len(length) > _MAX_LENGTH_DIGITS:
                raise Malformed("the content length is no number")
            self._left = int(length)
            self._state = _LENGTH if self._left else _HEAD
            if not self._left:
                self._body.finish()
        elif until_close:
            self._state = _CLOSE
        else:  # there is no body
            self._state = _HEAD
            self._body.finish()

    def _read_trailer(self, payload: bytes, offset: int) -> int:
        """Read the end of a chunked body: header lines, then an empty one. Return the new offset, or -1."""
        end = payload.find(b"\r\n", offset)
        if end < 0:
            if len(payload) - offset > _MAX_HEAD:
                raise Malformed("a trailer does not end")
            self._held = payload[offset:]
            return -1
        if end == offset:
            self._state = _HEAD
            self._body.finish()
            self._body = IGNORED
        return end + 2

    def _join(self, payload: bytes, offset: int, mark: int) -> int:
        """Return an offset from which the stream can be followed, at a header or a chunk of a known stream, or -1."""
        if offset == 0 and (_REQUEST(payload) or _RESPONSE(payload)):
            self._state = _HEAD
            if _REQUEST(payload):
                self.conversation.requests.clear()
            return 0

        # Only a chunked response can be joined in its middle, if the protocol recognises one of its chunks.
        join_point = None
        if not self._requests_here:
            join_point = self.conversation.join(payload[offset:] if offset else payload, self._last_stream, self.flow)
        if join_point is None:
            self.counters.skipped += len(payload) - offset
            return -1

        start, self._body = join_point
        self.counters.skipped += start
        self._state = _SIZE
        return offset + start

    def lose(self) -> None:
        """Forget the position in the stream, and search for an offset at which the tap can join."""
        self._body.abandon()
        if self._body is not IGNORED:
            self._last_stream = self._body
        self._body = IGNORED
        self._held = b""
        self._left = 0
        self._state = _JOIN
        self.conversation.requests.clear()

    @property
    def lost(self) -> bool:
        """Whether the tap is searching for an offset at which it can join."""
        return self._state == _JOIN

    @property
    def between_chunks(self) -> bool:
        """Whether the next byte is the first of a chunk's header."""
        return self._state == _SIZE and not self._held

    @property
    def left_in_chunk(self) -> int:
        """The number of bytes in the current chunk that follow those that its body has got."""
        return self._left

    def hole(self, size: int) -> None:
        """Skip missing bytes. Inside an ignored body of known length they do no harm, else a new start is needed."""
        is_ignored = type(self._body) in (IgnoredBody, CountedBody)
        if self._state in (_DATA, _LENGTH) and self._left > size and is_ignored:
            self._left -= size
            return
        self.lose()

    def end(self) -> None:
        if self._state == _CLOSE:
            self._body.finish()
        else:
            self._body.abandon()
        self._held = b""


def _may_be_head(start: bytes) -> bool:
    word = start.split(b" ")[0].split(b"/")[0]
    words = (b"GET", b"POST", b"PUT", b"HEAD", b"DELETE", b"OPTIONS", b"PATCH", b"HTTP")
    return any(full.startswith(word) for full in words)


def unpacked(body: bytes, most: int) -> bytes:
    """Return a body or message without its gzip encoding. Raises Malformed if that has more than ``most`` bytes."""
    unpacker = zlib.decompressobj(_GZIP_WBITS)
    try:
        content = unpacker.decompress(body, most)
    except zlib.error as error:
        raise Malformed(f"a packed message cannot be unpacked: {error}") from error
    if unpacker.unconsumed_tail or not unpacker.eof:
        raise Malformed("a packed message over the size limit, or cut")
    return content


class Calls:
    """The calls of one connection. Subclass one of its subclasses, and write ``read``.

    ``codec`` is the name of the codec, ``channel_name`` that of its channels. ``max_message`` is the maximum size of a
    message in bytes. ``requests`` is the channel from the opener of the connection, ``responses`` the other direction.
    """

    codec = ""
    channel_name = "peer"
    max_message = 64 << 20

    def __init__(self, out: Output, client: Flow, server: Flow, *, joined: bool) -> None:
        """Create a channel for each direction. ``joined`` means that the connection's start was not captured."""
        self.out = out
        self.client = client
        self.server = server
        self.requests: Channel = out.channel(self.channel_name, client, self.codec)
        self.responses: Channel = out.channel(self.channel_name, server, self.codec)

        # Name the nodes at both ends by their addresses. Only the handshake proves which end is the server.
        for channel in (self.requests, self.responses):
            out.directory.place(channel)
        if not joined:
            server_name = out.directory.party(f"{server.source}:{server.source_port}")
            self.responses.source = self.requests.target = server_name

    def speaks(self, address: str) -> None:
        """Note that the opener of the connection identifies itself as ``address`` (``IP:port``)."""
        name = self.out.directory.claimed(address, self.client.source)
        self.requests.source = self.responses.target = name

    def emit(self, channel: Channel, kind: str, raw: bytes, first: int, mark: int, **fields: Any) -> None:
        """Pass a message to the output. ``fields`` are RaftMessage fields, which default to zero or empty."""
        if fields.get("group"):
            self.out.taps.names_shards = True
        self.out.message(made_message(self.out, channel, kind, raw, first, mark, **fields))

    def understood(self, read: Any, raw: bytes, *arguments: Any) -> None:
        """Call ``read(*arguments)``. If it does not understand the message, count the bytes as unparsed."""
        try:
            read(*arguments)
        except CONTENT_ERRORS as error:
            self.out.taps.not_understood(len(raw), error)


class HttpCalls(Calls):
    """The requests and responses of one connection, with their complete bodies.

    Bodies may be chunked, have a length, or end with the connection. If a capture begins in mid-stream, or after a
    hole, decoding starts at the next segment that begins with a header. The ``request`` of a response is None if it was
    not seen. With ``single_json``, a body without a length ends with its JSON object, so that rules can act on it.
    """

    single_json = False

    def __init__(self, out: Output, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(out, client, server, joined=joined)
        self.waiting: deque[Request] = deque()

    def read(self, head: Request | Response, body: bytes, channel: Channel, first: int, mark: int) -> None:
        """Decode a request or response, and call ``emit(channel, …)``.

        Raises Malformed if it is not a message of the protocol. KeyError, TypeError and ValueError count as Malformed.
        """
        raise NotImplementedError


class _CallConversation:
    def __init__(self, calls: Any) -> None:
        self.calls = calls
        self.requests: deque[Request] = calls.waiting

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        return _BufferedBody(self.calls, request, self.calls.requests, mark)

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        return _BufferedBody(self.calls, response, self.calls.responses, mark)

    def join(self, data: bytes, body: Body | None, flow: Flow) -> None:
        """Return None: chunks are useless without the start of their body."""
        return


class _BufferedBody:
    def __init__(self, calls: Any, head: Request | Response, channel: Any, mark: int) -> None:
        self._calls = calls
        self._head = head
        self._channel = channel
        self._held = bytearray()
        self._first = self._last = mark  # the numbers of the message's first and last packet
        self._json_end = JsonEnd()

    def has_complete_json(self) -> bool:
        """Whether a body that ends with its connection is known to be complete."""
        is_json = getattr(self._calls, "single_json", False) and self._held.startswith(b"{")
        return is_json and self._json_end.feed(self._held, 0) >= 0

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        """Buffer ``data[start:end]`` of packet ``mark``. Raises Malformed if the body or all buffers get too large."""
        budget = self._calls.out.buffers
        if len(self._held) + end - start > self._calls.max_message or budget.used + end - start > budget.limit:
            self.abandon()
            raise Malformed("a body over the size limit")
        self._held += data[start:end]
        budget.used += end - start
        self._last = mark

    def finish(self) -> None:
        body = bytes(self._held)
        self.abandon()
        calls = self._calls
        calls.understood(calls.read, body, self._head, body, self._channel, self._first, self._last)

    def abandon(self) -> None:
        self._calls.out.buffers.used -= len(self._held)
        self._held.clear()


def body_taps(calls: Any, client: Flow, server: Flow, *, joined: bool) -> tuple[HttpTap, HttpTap]:
    """Return the taps of a connection, which pass complete bodies to ``calls``: an ``HttpCalls``, or alike."""
    conversation = _CallConversation(calls)
    counters = calls.out.taps
    client_tap = HttpTap(conversation, counters, client, joined=joined)
    server_tap = HttpTap(conversation, counters, server, joined=joined)
    return client_tap, server_tap


def http_taps_of(calls: type[HttpCalls]) -> Callable[[Output], PairTaps]:
    """Return a codec's ``taps`` for a subclass of ``HttpCalls``."""

    def taps(output: Output) -> PairTaps:
        def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
            return body_taps(calls(output, client, server, joined=joined), client, server, joined=joined)

        return pair

    return taps
