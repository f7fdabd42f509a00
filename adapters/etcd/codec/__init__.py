"""Codec for etcd's peer protocol, 3.4 to 3.7 (``bodies.py`` describes the formats).

There are two streams (``message`` and ``msgapp`` v2) in the bodies of GET responses, ``POST /raft`` (the pipeline),
``POST /raft/snapshot``, and the small requests that relate ids to nodes. A stream can be joined at a complete chunk
with a complete, valid frame. Requests that carry no Raft message, such as forwarded keep-alives of leases, are counted.
"""

from __future__ import annotations

import re
import struct
from collections import deque
from collections.abc import Iterator

import orjson

from raftmon.adapters.etcd.codec.bodies import Frames, MessageStream, MsgAppStream, PipelineBody, SnapshotBody
from raftmon.adapters.etcd.codec.raftpb import read_entry, read_message
from raftmon.monitor.packets.tcp_table import Consumer, Flow
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps, PathCount
from raftmon.monitor.raft.codecs.http import IGNORED, Body, CountedBody, HttpTap, IgnoredBody, Request, Response
from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import SNAPSHOT_ANSWERED, Channel
from raftmon.setup.speedups.loader import fastest

_REQUESTS = tuple(
    method + path
    for method in (b"GET ", b"POST ", b"HEAD ")
    for path in (b"/raft", b"/members", b"/version", b"/leases", b"/downgrade")
)
"""The requests between members: etcdserver/api/etcdhttp/peer.go."""
_REQUEST = re.compile(rb"(?:" + b"|".join(_REQUESTS) + rb")[ /?]").match
_RESPONSE = re.compile(rb"HTTP/1\.[01] [^\0]*?\r\nX-Etcd-Cluster-Id:", re.IGNORECASE).match
_CHUNK = re.compile(rb"(?:\A|\r\n)[0-9a-f]{1,8}\r\n(?:\x00|[\x01\x02]\x00\x00\x00\x00)").search


_U64 = struct.Struct(">Q").unpack_from
_CHUNK_HEADER = re.compile(rb"(?:\A|(?<=\r\n))([0-9a-f]{1,8})\r\n")
# The first byte of a frame: 0 in the message stream, where it is part of the size, or a frame type of msgapp.
_APP_ENTRIES = 1
_FULL_MESSAGE = 2
_FRAMING_BYTES = {0: 8, _APP_ENTRIES: 17, _FULL_MESSAGE: 9}
"""By the first byte: the bytes before the message or the first entry. The last eight are its size."""
_EMPTY_APPENDS = re.compile(rb"(?:\x01\x00{8}.{8})+", re.DOTALL).match  # a count of 0 entries, and the commit index
_TYPE_TAG = 0x08
_RECEIVER_TAG = 0x10
_LAST_MESSAGE_TYPE = 23
_MAX_MEMBERS_BYTES = 1 << 20
_MESSAGE_START = re.compile(rb"(\x02)?\x00{4}.{4}\x08[\x02-\x17]\x10[\x80-\xff]{0,9}[\x00-\x7f]\x18", re.DOTALL).match
_APPEND_START = re.compile(rb"\x01\x00{5}.{3}\x00{4}.{4}", re.DOTALL).match
ENTRY_HEAD = re.compile(rb"(?:\x08[\x00-\x7f])?\x10" + VARINT + rb"\x18" + VARINT, re.DOTALL).match
"""Matches a raftpb.Entry up to its index. The groups are term and index. etcd 3.7 omits the type of a normal entry."""


def message_chunks(data: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the complete HTTP chunks in a segment, as offsets: (size line, start of payload, end of payload)."""
    for match in _CHUNK_HEADER.finditer(data):
        start = match.end()
        size = int(match.group(1), 16)
        end = start + size
        if size and data[end : end + 2] == b"\r\n":
            yield match.start(), start, end


def identify_stream(data: bytes, start: int, end: int) -> str | None:
    """Return "message" or "msgapp": the stream to which the chunk ``data[start:end]`` belongs.

    Returns None if the chunk's first frame is incomplete or invalid. A frame of "message" is a size of eight bytes and
    a message, so it begins with a zero. A frame of "msgapp" begins with its type.
    """
    if not any(data[start:end]):  # link heartbeats of msgapp, unless there are enough zeros for a size
        return "msgapp" if end - start < 8 else None

    frame_type = data[start]
    framing = _FRAMING_BYTES.get(frame_type)
    if framing is None:
        return None
    if empty_appends := _EMPTY_APPENDS(data, start, end):
        rest = empty_appends.end()
        return "msgapp" if rest == end or identify_stream(data, rest, end) == "msgapp" else None

    body_start = start + framing
    is_huge = any(data[start + 1 : start + 4])  # no real size or count needs its highest bytes
    if is_huge or body_start + 3 > end:  # the first three bytes of the body are checked below
        return None
    body_size = _U64(data, body_start - 8)[0]
    body_end = body_start + body_size
    if body_end > end:
        return None

    try:
        if frame_type == _APP_ENTRIES:
            return "msgapp" if read_entry(data, body_start, body_end).index else None
        first_tag, message_type, second_tag = data[body_start : body_start + 3]
        if first_tag != _TYPE_TAG or message_type > _LAST_MESSAGE_TYPE or second_tag != _RECEIVER_TAG:
            return None
        read_message(data, body_start, body_end)
    except Malformed:
        return None
    return "msgapp" if frame_type else "message"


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


_STREAM = re.compile(r"/raft/stream/(msgapp|message)/([0-9a-f]{1,16})$").match
_CARRIES_RAFT = re.compile(r"/raft(/snapshot|/stream/.*)?").fullmatch
_PATH_WITHOUT_ID = re.compile(r"(/[A-Za-z]{1,20}){1,3}").match  # /members/promote/ID, for example


def _parse_hex_id(text: str | None) -> int:
    try:
        return int(text, 16) if text and len(text) <= 16 else 0
    except ValueError:
        return 0


class _MembersBody(IgnoredBody):
    """The body of ``GET /members``, which contains the names of ids."""

    def __init__(self, out: Output, count: PathCount | None = None) -> None:
        self._out = out
        self._count = count or PathCount()
        self._held = bytearray()

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        self._count.bytes += end - start
        if len(self._held) + end - start <= _MAX_MEMBERS_BYTES:
            self._held += data[start:end]

    def finish(self) -> None:
        """See ``Body.finish``. A body that is not a member list is ignored."""
        try:
            members = orjson.loads(self._held)
        except orjson.JSONDecodeError:
            return
        for member in members if isinstance(members, list) else []:
            if isinstance(member, dict) and isinstance(member.get("id"), int) and isinstance(member.get("name"), str):
                self._out.directory.name(member["id"], member["name"])


class _RefusalBody(_MembersBody):
    """The short text of a refusal."""

    def __init__(self, out: Output, channel: Channel, status: int, mark: int) -> None:
        super().__init__(out)
        self._channel = channel
        self._status = status
        self._mark = mark

    def finish(self) -> None:
        """See ``Body.finish``. Report the refusal as an event."""
        text = bytes(self._held[:200]).decode("utf-8", "replace").strip()
        self._out.event("refused", self._channel, f"{self._status} {text}", self._mark)


class EtcdConversation:
    """One HTTP connection between two members."""

    def __init__(self, out: Output) -> None:
        self.requests: deque[Request] = deque()
        self._out = out
        self._joined: Frames | None = None
        self._snapshot: Channel | None = None  # of a request that has no response yet

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        """Learn the members' addresses from a request's headers, and return the decoder for its body."""
        sender = _parse_hex_id(request.headers.get("x-server-from"))
        if sender:
            self._out.directory.seen(sender, flow.source, None)
        receiver = _parse_hex_id(request.headers.get("x-raft-to"))
        if receiver:
            self._out.directory.seen(receiver, flow.target, flow.target_port)

        if not _CARRIES_RAFT(request.path):
            count = self._count_header(request.path, request.size)
            count.requests += 1
            return CountedBody(count)
        if request.method != "POST" or request.path not in ("/raft", "/raft/snapshot"):
            return IGNORED
        labels = self._out.directory.labels
        channel = self._out.channel("pipeline" if request.path == "/raft" else "snapshot", flow, "etcd")
        channel.source = labels[sender]
        channel.cluster = request.headers.get("x-etcd-cluster-id", "")
        if request.path == "/raft":
            return fastest(PipelineBody)(self._out, channel)
        self._snapshot = channel
        return fastest(SnapshotBody)(self._out, channel)

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        """Return the decoder for a response's body: a stream of messages, the member list, or a refusal."""
        if self._snapshot is not None:
            self._out.event(SNAPSHOT_ANSWERED, self._snapshot, str(response.status), mark)
            self._snapshot = None

        request = response.request
        if request is None:
            return self._guess_body(response, flow)
        is_refusal = response.status >= 400 and request.path.startswith("/raft")
        if not _CARRIES_RAFT(request.path):
            count = self._count_header(request.path, response.size)
            if request.path == "/members" and response.status == 200:
                return _MembersBody(self._out, count)
            if not is_refusal:
                return CountedBody(count)

        labels = self._out.directory.labels
        stream = _STREAM(request.path)
        if stream is None:
            if is_refusal:
                channel = self._out.channel("pipeline" if request.path == "/raft" else "snapshot", flow.reverse, "etcd")
                channel.source = labels[_parse_hex_id(request.headers.get("x-server-from"))]
                return _RefusalBody(self._out, channel, response.status, mark)
            return IGNORED

        # The receiver of a stream requests it, so its messages go the opposite way of the request.
        stream_kind, requester_id = stream.groups()
        channel = self._out.channel(stream_kind, flow, "etcd")
        channel.source = labels[_parse_hex_id(request.headers.get("x-raft-to"))]
        channel.target = labels[_parse_hex_id(requester_id)]
        channel.cluster = request.headers.get("x-etcd-cluster-id", "")
        if response.status != 200:
            return _RefusalBody(self._out, channel, response.status, mark)

        version = response.headers.get("x-server-version", "?")
        self._out.event("stream opened", channel, f"server version {version}", mark)
        return self._open_stream(stream_kind, channel, joined=False)

    def _open_stream(self, kind: str, channel: Channel, *, joined: bool) -> Frames:
        if kind == "msgapp":
            return fastest(MsgAppStream)(self._out, channel, joined=joined)
        return fastest(MessageStream)(self._out, channel)

    def _count_header(self, path: str, size: int) -> PathCount:
        """Count the header of a request that is not Raft, or of its response. Return the count of its path."""
        words = _PATH_WITHOUT_ID(path)
        count = self._out.taps.find_count(words[0] if words else "/")
        count.bytes += size
        return count

    def _guess_body(self, response: Response, flow: Flow) -> Body:
        """Return the body of a response whose request was not seen. Its first chunk shows its type, as after a gap."""
        chunked = "chunked" in response.headers.get("transfer-encoding", "")
        if response.status == 200 and chunked and "x-etcd-cluster-id" in response.headers:
            return _UnidentifiedStream(self, flow)
        if response.status == 200 and response.headers.get("content-type") == "application/json":
            return _MembersBody(self._out)
        return IGNORED

    def join(self, data: bytes, body: Body | None, flow: Flow) -> tuple[int, Body] | None:
        """See ``Conversation.join``. A stream can be joined at a chunk that begins with a frame, as rules join it."""
        previous = body if isinstance(body, fastest(Frames)) and body.kind else self._joined
        for chunk_offset, kind in find_frames(data):
            if previous is not None and previous.kind != kind:
                continue  # a stream keeps its kind, so these bytes only look like a frame
            return chunk_offset, self.stream(kind, flow, previous)
        return None

    def stream(self, kind: str, flow: Flow, known: Body | None = None) -> Frames:
        """Return a decoder that joins a stream in the middle. If the stream is ``known``, its channel is reused."""
        if isinstance(known, fastest(Frames)):
            known.finish()
            channel = known.channel
        else:
            channel = self._out.channel(kind, flow, "etcd")
            self._out.directory.place(channel)  # names both ends by their addresses
        self._joined = self._open_stream(kind, channel, joined=True)
        return self._joined


class _UnidentifiedStream(IgnoredBody):
    """A chunked body whose request was not seen. The first chunk with a complete frame shows which stream it is."""

    def __init__(self, conversation: EtcdConversation, flow: Flow) -> None:
        self._conversation = conversation
        self._flow = flow
        self._inner: Frames | None = None

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        if self._inner is None and (kind := identify_stream(data, start, end)) is not None:
            self._inner = self._conversation.stream(kind, self._flow)
        if self._inner is not None:
            self._inner.feed(data, start, end, mark)


def _begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection begins with one member's request to another, or the response. Other HTTP is rejected.

    Returns None if the bytes in ``start`` do not decide it yet.
    """
    if _REQUEST(start) or _RESPONSE(start):
        return True
    if from_start and start.startswith(b"HTTP/1."):  # its request decides
        return None
    if any(request.startswith(start) for request in _REQUESTS):  # more bytes are needed
        return None
    return False


def _joins(segment: bytes) -> bool:
    return _CHUNK(segment) is not None


def _taps(out: Output) -> PairTaps:
    """Return a function that creates the HTTP parsers for both directions of a connection."""

    def pair(client: Flow, server: Flow, *, joined: bool) -> tuple[Consumer, Consumer]:
        conversation = EtcdConversation(out)
        return (
            HttpTap(conversation, out.taps, client, joined=joined),
            HttpTap(conversation, out.taps, server, joined=joined),
        )

    return pair


CODEC = Codec(
    "etcd",
    "etcd 3.4 to 3.7: HTTP/1.1, the message and msgapp streams, raftpb",
    _begins,
    _taps,
    joins=_joins,
    systems=("etcd*",),
    editable=True,
    signature=rb"\AGET /raft/(probing |stream/(msgapp|message)/)|(?i:\r\nX-Etcd-Cluster-Id:)",
    ordered=frozenset({"message", "msgapp"}),
    answers_last=True,  # from 3.6 on
    heads="raftmon.adapters.etcd.codec.head_scan:HeadScan",
    variant=Variant(
        acks_match=True,
        rejects_name_append=True,
        empty_first=True,
        pre_vote=True,
        changes_typed=True,
        reads_asked=True,
        sends_connected=("message", "msgapp"),
        asks_voters=True,
        founding_term=1,
        stores_before=("MsgVote", "MsgPreVote"),
        heartbeats_match=True,
        shows_snapshots=True,
    ),
)
