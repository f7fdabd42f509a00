"""Codec for etcd's peer protocol, 3.4 to 3.7 (``bodies.py`` describes the formats).

There are two streams (``message`` and ``msgapp`` v2) in the bodies of GET responses, ``POST /raft`` (the pipeline),
``POST /raft/snapshot``, and the small requests that relate ids to nodes. A stream can be joined at a complete chunk
with a complete, valid frame.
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
from raftmon.monitor.raft.codecs.base import Codec, Output, PairTaps
from raftmon.monitor.raft.codecs.http import IGNORED, Body, HttpTap, IgnoredBody, Request, Response
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.conformance.rules import Variant
from raftmon.monitor.raft.message import Channel

_REQUESTS = tuple(
    method + path
    for method in (b"GET ", b"POST ", b"HEAD ")
    for path in (b"/raft", b"/members", b"/version", b"/leases", b"/downgrade")
)
"""The requests between members: etcdserver/api/etcdhttp/peer.go."""
_REQUEST = re.compile(rb"(?:" + b"|".join(_REQUESTS) + rb")[ /?]").match
_ANSWER = re.compile(rb"HTTP/1\.[01] [^\0]*?\r\nX-Etcd-Cluster-Id:", re.IGNORECASE).match
_CHUNK = re.compile(rb"(?:\A|\r\n)[0-9a-f]{1,8}\r\n(?:\x00|[\x01\x02]\x00\x00\x00\x00)").search


_U64 = struct.Struct(">Q").unpack_from
_CHUNK_HEADER = re.compile(rb"(?:\A|(?<=\r\n))([0-9a-f]{1,8})\r\n")


def message_chunks(data: bytes) -> Iterator[tuple[int, int, int]]:
    """Yield the complete chunks in a segment, as offsets (of the header, of the first byte, after the last byte)."""
    for match in _CHUNK_HEADER.finditer(data):
        start, end = match.end(), match.end() + int(match.group(1), 16)
        if end != start and data[end : end + 2] == b"\r\n":
            yield match.start(), start, end


def looks_like(data: bytes, start: int, end: int) -> str | None:
    """Return the stream to which a chunk's payload belongs. None if its first frame is incomplete or invalid."""
    if not any(data[start:end]):
        return "msgapp" if end - start <= 7 else None
    kind = data[start]
    framing = {0: 8, 1: 17, 2: 9}.get(kind, end)
    if kind == 1 and end - start == 17:  # AppEntries without entries
        return "msgapp" if not any(data[start + 1 : start + 9]) else None
    at = start + framing
    if at + 3 > end or at + _U64(data, at - 8)[0] > end or any(data[start + 1 : start + 4]):
        return None
    stop = at + _U64(data, at - 8)[0]
    try:
        if kind == 1:
            return "msgapp" if read_entry(data, at, stop).index else None
        if data[at] != 8 or data[at + 1] > 23 or data[at + 2] != 16:
            return None
        read_message(data, at, stop)
    except Malformed:
        return None
    return "msgapp" if kind else "message"


_STREAM = re.compile(r"/raft/stream/(msgapp|message)/([0-9a-f]{1,16})$").match


def _hex_id(text: str | None) -> int:
    try:
        return int(text, 16) if text and len(text) <= 16 else 0
    except ValueError:
        return 0


class _Members(IgnoredBody):
    """The body of ``GET /members``, which contains the names of ids."""

    def __init__(self, out: Output) -> None:
        self._out = out
        self._held = bytearray()

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        if len(self._held) + end - start <= 1 << 20:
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


class _Refusal(_Members):
    """The short text of a refusal."""

    def __init__(self, out: Output, channel: Channel, status: int, mark: int) -> None:
        super().__init__(out)
        self._channel, self._status, self._mark = channel, status, mark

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

    def on_request(self, request: Request, flow: Flow, mark: int) -> Body:
        sender = _hex_id(request.headers.get("x-server-from"))
        if sender:
            self._out.directory.seen(sender, flow.source, None)
        receiver = _hex_id(request.headers.get("x-raft-to"))
        if receiver:
            self._out.directory.seen(receiver, flow.target, flow.target_port)
        if request.method != "POST" or request.path not in ("/raft", "/raft/snapshot"):
            return IGNORED
        labels = self._out.directory.labels
        channel = self._out.channel("pipeline" if request.path == "/raft" else "snapshot", flow, "etcd")
        channel.source = labels[sender]
        channel.cluster = request.headers.get("x-etcd-cluster-id", "")
        return PipelineBody(self._out, channel) if request.path == "/raft" else SnapshotBody(self._out, channel)

    def on_response(self, response: Response, flow: Flow, mark: int) -> Body:
        request = response.request
        if request is None:
            return self._unasked(response, flow)
        stream = _STREAM(request.path)
        if request.path == "/members" and response.status == 200:
            return _Members(self._out)
        labels = self._out.directory.labels
        if stream is None:
            if response.status >= 400 and request.path.startswith("/raft"):
                channel = self._out.channel("pipeline" if request.path == "/raft" else "snapshot", flow.reverse, "etcd")
                channel.source = labels[_hex_id(request.headers.get("x-server-from"))]
                return _Refusal(self._out, channel, response.status, mark)
            return IGNORED
        channel = self._out.channel(stream[1], flow, "etcd")
        channel.source = labels[_hex_id(request.headers.get("x-raft-to"))]
        channel.target = labels[_hex_id(stream[2])]
        channel.cluster = request.headers.get("x-etcd-cluster-id", "")
        if response.status != 200:
            return _Refusal(self._out, channel, response.status, mark)
        version = response.headers.get("x-server-version", "?")
        self._out.event("stream opened", channel, f"server version {version}", mark)
        return MsgAppStream(self._out, channel) if stream[1] == "msgapp" else MessageStream(self._out, channel)

    def _unasked(self, response: Response, flow: Flow) -> Body:
        """Return the body of a response whose request was not seen. Its first chunk shows its type, as after a gap."""
        chunked = "chunked" in response.headers.get("transfer-encoding", "")
        if response.status == 200 and chunked and "x-etcd-cluster-id" in response.headers:
            return _Unknown(self, flow)
        if response.status == 200 and response.headers.get("content-type") == "application/json":
            return _Members(self._out)
        return IGNORED

    def join(self, data: bytes, body: Body | None, flow: Flow) -> tuple[int, Body] | None:
        """See ``Conversation.join``. A stream can be joined at a complete chunk that begins with a valid frame."""
        known = body if isinstance(body, MsgAppStream | MessageStream) else self._joined
        for header, start, end in message_chunks(data):
            kind = looks_like(data, start, end)
            if kind is None or (isinstance(known, MsgAppStream | MessageStream) and known.kind != kind):
                continue
            return header, self.stream(kind, flow, known)
        return None

    def stream(self, kind: str, flow: Flow, known: Body | None = None) -> Frames:
        """Return a decoder that joins a stream in the middle. If the stream is ``known``, its channel is reused."""
        if isinstance(known, Frames):
            known.finish()
            channel = known.channel
        else:
            channel = self._out.channel(kind, flow, "etcd")
            self._out.directory.place(channel)
        self._joined = (
            MsgAppStream(self._out, channel, joined=True) if kind == "msgapp" else MessageStream(self._out, channel)
        )
        return self._joined


class _Unknown(IgnoredBody):
    """A chunked body whose request was not seen. The first chunk with a complete frame shows which stream it is."""

    def __init__(self, conversation: EtcdConversation, flow: Flow) -> None:
        self._conversation, self._flow = conversation, flow
        self._inner: Frames | None = None

    def feed(self, data: bytes, start: int, end: int, mark: int) -> None:
        if self._inner is None and (kind := looks_like(data, start, end)) is not None:
            self._inner = self._conversation.stream(kind, self._flow)
        if self._inner is not None:
            self._inner.feed(data, start, end, mark)


def _begins(start: bytes, from_start: bool) -> bool | None:
    """Whether a connection begins with one member's request to another, or the response. Other HTTP is rejected."""
    if _REQUEST(start) or _ANSWER(start):
        return True
    unclear = from_start and start.startswith(b"HTTP/1.")  # its request decides
    return None if unclear or any(one.startswith(start) for one in _REQUESTS) else False


def _joins(segment: bytes) -> bool:
    return _CHUNK(segment) is not None


def _taps(out: Output) -> PairTaps:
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
    ordered=frozenset({"message", "msgapp"}),
    answers_last=True,  # from 3.6 on
    packets="raftmon.adapters.etcd.codec._packets",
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
    ),
)
