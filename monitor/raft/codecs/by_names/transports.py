"""Passes the messages of gRPC, net/rpc, HTTP and streams of JSON to a ``NamedReader``."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable
from typing import Any
from urllib.parse import parse_qsl

import orjson

from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.base import Output
from raftmon.monitor.raft.codecs.by_names.reader import Envelope, NamedReader
from raftmon.monitor.raft.codecs.framings import CodecTap, JsonStreamTap, LengthPrefixedTap, made_message
from raftmon.monitor.raft.codecs.grpc_calls import GrpcCalls, GrpcMessage
from raftmon.monitor.raft.codecs.http import HttpCalls, Request, Response, unpacked
from raftmon.monitor.raft.codecs.net_rpc import NetRpcCall, NetRpcTap
from raftmon.monitor.raft.group_finder import CLUES, without_port
from raftmon.monitor.raft.inferences import MessageType
from raftmon.monitor.raft.message import Channel
from raftmon.setup.plugins.raft_wire import NAME, PORT

GRPC = "gRPC"
NET_RPC = "net/rpc"
HTTP = "HTTP"
JSON_LINES = "JSON lines"
PREFIXED_JSON = "JSON after a length"
RESULTS = "results"
"""The channel of the results of calls. A node creates them while it is connected, so they show its current term."""

_FIRST_ERROR_STATUS = 300
_USUAL_HEADER = re.compile(r":.*|grpc-.*|te|host|user-agent|content-(length|type)|accept-encoding|authorization")
_WORD = re.compile(rb'"?([\w-]{1,40})"?')
_Headers = Iterable[tuple[str, str]]  # gRPC calls them metadata


class _NamedMessages:
    """Emits what the reader makes of a transport's messages. Each capture has subclasses with its own ``reader``."""

    codec = NAME
    transport: str
    reader: NamedReader
    out: Output

    def _wrap(self, channel: Channel, label: str, call: Hashable, *, answers: bool, headers: _Headers = ()) -> Envelope:
        """Return what the transport knows about a message. ``answers`` is whether the server's side sent it."""
        if answers and self.transport in (GRPC, NET_RPC, HTTP):
            channel.name = RESULTS
        source = without_port(channel.source or channel.source_address)
        target = without_port(channel.target or channel.target_address)
        has_all_fields = self.transport in (GRPC, NET_RPC)
        clues = {PORT: str(channel.server_port)}
        if not answers:
            parts = filter(None, label.split("/") if "/" in label else label.split("."))
            clues.update((f"path {place}", part) for place, part in enumerate(parts, 1))
            clues.update((f"header {name}", value) for name, value in headers if not _USUAL_HEADER.fullmatch(name))
        return Envelope(self.transport, label, (source, target), call, answers, typed=has_all_fields, clues=clues)

    def _pass_on(self, envelope: Envelope, content: object, channel: Channel, *position: Any) -> bool:
        """Return whether the message is one of Raft. ``position`` is its bytes, first packet and last packet."""
        reading = self.reader.read(envelope, content)
        if reading is not None:
            reading.fields.setdefault("extra", {})[CLUES] = reading.clues
            self.out.message(made_message(self.out, channel, reading.kind, *position, **reading.fields))
        return reading is not None


class NamedGrpc(_NamedMessages, GrpcCalls):
    """Reads unary and streaming calls."""

    transport = GRPC

    def read(self, call: GrpcMessage, raw: bytes, channel: Channel, first: int, mark: int) -> None:
        identity = (self.requests.stream, call.stream)
        metadata = self._stream_headers.get((call.stream, call.request), {})
        envelope = self._wrap(channel, call.method, identity, answers=not call.request, headers=metadata.items())
        self._pass_on(envelope, _convert_protobuf(call.message), channel, raw, first, mark)

    def skip(self, method: str) -> None:
        self.out.taps.inferences.note("gRPC methods that no given .proto describes", method)
        self.out.taps.inferences.add_type(MessageType(method, has_term=False))


def _convert_protobuf(message: Any) -> dict[str, Any]:
    """Return all fields of a protobuf message, including those that are zero."""
    content: dict[str, Any] = {}
    for field in message.DESCRIPTOR.fields:
        value = getattr(message, field.name)
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            content[field.name] = sorted((key, str(item)) for key, item in value.items())
        elif hasattr(value, "extend"):  # a repeated field
            content[field.name] = [_convert_value(field, item) for item in value]
        elif field.message_type is None or message.HasField(field.name):
            content[field.name] = _convert_value(field, value)
        elif field.containing_oneof is None or len(field.containing_oneof.fields) == 1:
            content[field.name] = None  # an unset message; the unused alternatives of a oneof are left out
    return content


def _convert_value(field: Any, value: Any) -> Any:
    """Return a protobuf value as plain data: a message as a dict, an enum as its name."""
    if field.message_type is not None:
        return _convert_protobuf(value)
    if field.enum_type is not None and value in field.enum_type.values_by_number:
        return field.enum_type.values_by_number[value].name
    return value


class NamedHttp(_NamedMessages, HttpCalls):
    """Reads bodies with JSON, and the parameters of requests without one."""

    transport = HTTP
    single_json = True

    def __init__(self, out: Output, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(out, client, server, joined=joined)
        self._calls = 0

    def read(self, head: Request | Response, body: bytes, channel: Channel, first: int, mark: int) -> None:
        """Pass a request's or response's fields to the reader. ``first`` and ``mark`` are its first and last packet."""
        if head.headers.get("content-encoding") == "gzip":
            body = unpacked(body, self.max_message)
        content = _parse_body(body)

        path = query = ""
        if isinstance(head, Request):
            self._calls += 1
            path, _, query = head.path.partition("?")
            content = content if content and isinstance(content, dict | list) else dict(parse_qsl(query))
        elif head.status >= _FIRST_ERROR_STATUS and b"term" not in body.lower():
            return  # an error page, not a refusal of Raft

        identity = (self.requests.stream, self._calls)
        envelope = self._wrap(channel, path, identity, answers=isinstance(head, Response), headers=head.headers.items())
        envelope.clues.update((f"parameter {name}", value) for name, value in parse_qsl(query))
        self._pass_on(envelope, content, channel, body, first, mark)


def _parse_body(body: bytes) -> object:
    """Return a body's JSON, or the word of which it consists. Any other body has no fields."""
    body = body.strip()
    if body.startswith((b"{", b"[{")):
        return orjson.loads(body)
    word = _WORD.fullmatch(body)
    return word[1].decode() if word else {}


class NamedNetRpc(_NamedMessages, NetRpcTap):
    """Takes the names of fields from gob's definitions of types."""

    transport = NET_RPC
    with_zeros = True

    def read(self, call: NetRpcCall, raw: bytes, first: int, mark: int) -> None:
        """Pass an argument or a reply to the reader. The connection and the sequence number identify their call."""
        if not call.error:
            opener = self if call.request else self.peer
            identity = (opener.channel.stream, call.seq)
            envelope = self._wrap(self.channel, call.method, identity, answers=not call.request)
            self._pass_on(envelope, call.body, self.channel, raw, first, mark)


class _NamedJson(_NamedMessages, CodecTap):
    _greeting: dict[str, str] | None = None  # the clues of this side's first object, if that is not one of Raft

    def read(self, content: Any, raw: bytes, first: int, mark: int) -> None:
        opener = self if self.dials else self.peer
        envelope = self._wrap(self.channel, "", opener.channel.stream, answers=not self.dials)
        envelope.clues.update(self._greeting or {})
        is_of_raft = self._pass_on(envelope, content, self.channel, raw, first, mark)
        if self._greeting is None:
            self._greeting = {} if is_of_raft else envelope.clues


class NamedLines(_NamedJson, JsonStreamTap):
    """Reads consecutive JSON objects."""

    transport = JSON_LINES


class NamedPrefixed(_NamedJson, LengthPrefixedTap):
    """Reads JSON objects that follow their length of four bytes."""

    transport = PREFIXED_JSON
