"""Follows clients of etcd's gRPC interface in a capture (``etcdserverpb``, api/etcdserverpb/rpc.proto).

If a connection began before the capture, the names of its calls are references to lost header fields. The fields of a
call's messages may show which method it is. Until they do, its effect is unknown.

The messages of the JSON gateway (https://etcd.io/docs/v3.5/dev-guide/api_grpc_gateway/) are those of gRPC, written as
JSON. They are translated back, so that both have one table of commands.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from raftmon.adapters.etcd.outcomes import ETCD, code_name
from raftmon.adapters.etcd.traffic_commands import (
    GRANT,
    HARMLESS,
    KV,
    METHODS,
    REVOKE,
    CapturedLeases,
    KnownRevisions,
    Message,
    last_field,
    revision_of,
)
from raftmon.adapters.etcd.traffic_shapes import has_etcd_header, identify_method, possible_reach
from raftmon.adapters.outcomes import judge
from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import (
    ANY_EFFECT,
    ClientConversation,
    NotUnderstood,
    TappedConversation,
)
from raftmon.driver.tools.captures.effects import (
    CAS,
    FAIL,
    INFO,
    OK,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    Reach,
    TimedEffect,
)
from raftmon.driver.tools.captures.http import HttpConversation, HttpExchange
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.http2 import PREFACE, Http2Tap
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.codecs.protobuf_message import message

_MAX_RESPONSE_BYTES = 1 << 26
_NEEDED_HEADERS = frozenset((":path", "grpc-status", "grpc-message"))
_SERVICES = ("/etcdserverpb.", "/v3lockpb.", "/v3electionpb.")
_UNNAMED = "unidentified calls"
_MAX_HELD = 10_000  # unidentified calls
_PREFIX_BYTES = 5  # before a message of gRPC: whether it is compressed, and its size
_OTHER_FRAMES = (0, 4, 6, 8)  # DATA, SETTINGS, PING, WINDOW_UPDATE
_FRAME_HEADER_BYTES = 9  # of HTTP/2: three of length, the type, the flags, four of the stream
_HEADERS_FRAME = 1
_END_HEADERS = 4
_METHOD_POST = 0x83  # in HPACK's static table


class _Call:
    """One call. ``status`` is that of gRPC, None before it came."""

    __slots__ = ("call_ns", "end_ns", "method", "reason", "request", "response", "status")

    def __init__(self, method: str) -> None:
        self.method = method
        self.call_ns = 0
        self.end_ns = 0
        self.request: bytes | bytearray = b""
        self.response: bytes | bytearray = b""
        self.status: int | None = None
        self.reason = ""


def _append_bytes(collected: bytes | bytearray, data: bytes) -> bytearray:
    buffer = collected if isinstance(collected, bytearray) else bytearray(collected)
    buffer += data
    return buffer


def _first_message(body: bytes | bytearray) -> Message | None:
    """Return the first message of one half of a call, or None if it is incomplete."""
    end = _PREFIX_BYTES + int.from_bytes(body[1:_PREFIX_BYTES], "big")
    return message(bytes(body[_PREFIX_BYTES:end])) if len(body) >= end else None


@dataclass(slots=True)
class _ParsedCall:
    """A call with its messages. ``error`` has gRPC's code and its message."""

    request: Message
    response: Message | None
    call_ns: int
    end_ns: int
    error: tuple[int, str] | None


@dataclass(slots=True)
class _EtcdState:
    """What all connections to etcd have shown.

    ``possible_puts`` maps (key, value, revision) of unidentified calls to their connection and reference.
    ``local_call_ns`` is the time of the last gRPC call that a server's gateway may have sent.
    """

    revisions: dict[str, KnownRevisions] = field(default_factory=dict)
    leases: CapturedLeases = field(default_factory=CapturedLeases)
    possible_puts: dict[tuple[bytes, str | None, int], tuple[EtcdClientConversation, str]] = field(default_factory=dict)
    local_call_ns: int = 0


class _CallRecorder:
    """Records the calls of one connection."""

    def __init__(self, conversation: ClientConversation) -> None:
        self._conversation = conversation
        self.state: _EtcdState = conversation.capture.shared.setdefault("etcd", _EtcdState())
        cluster = conversation.observed.cluster_of(conversation.server)
        self._revisions = self.state.revisions.setdefault(cluster, KnownRevisions())

    def record(self, method: str, call: _ParsedCall, *, may_be_copy: bool = False) -> None:
        """Record the effects of a call. With ``may_be_copy``, they may have been recorded already."""
        request = call.request
        response = call.response
        call_ns = call.call_ns
        end_ns = call.end_ns
        conversation = self._conversation
        outcome = OK if response is not None else _outcome_of(call.error)

        find_effects = METHODS.get(method)
        if find_effects is None:  # not a known call on keys: it concerns a lease, is harmless, or may do anything
            if method == GRANT and response is not None:
                # LeaseGrantResponse: 2 ID, 3 TTL
                self.state.leases.grant(last_field(response, 2), last_field(response, 3), call_ns)
            elif method == REVOKE:
                self.state.leases.revoke(last_field(request, 1), call_ns)
            elif not method.startswith(HARMLESS):
                conversation.record(method, [ANY_EFFECT], call_ns, end_ns, outcome)
            return

        if response is None and call.error is None:
            conversation.unanswered()
        effects = find_effects(self._revisions, request, response)
        if may_be_copy:
            effects = map(_without_result, effects)
        conversation.record(method, effects, call_ns, end_ns, outcome)

        # Each key that this call wrote with a lease may vanish when the lease ends.
        while self._revisions.leased:
            key, lease_id = self._revisions.leased.pop()
            expiry = BroadEffect(Impact.EXPIRES, key)
            timed = conversation.observed.add_broad(conversation.client, expiry, call_ns, end_ns, outcome)
            self.state.leases.attach(lease_id, timed)
        if self.state.possible_puts and response is not None and method == KV + "Range":
            self._identify_puts(response)

    def _identify_puts(self, response: Message) -> None:
        """Identify earlier calls of unknown method as puts, if this read returns their key, value and revision."""
        # RangeResponse: 2 kvs. KeyValue: 1 key, 3 mod_revision, 5 value.
        for pair in map(message, response.get(2, ())):
            key = last_field(pair, 1)
            value = text(last_field(pair, 5, b""))
            revision = last_field(pair, 3)
            written = (key, value, revision)
            if written in self.state.possible_puts:
                conversation, reference = self.state.possible_puts.pop(written)
                conversation.identify(reference, KV + "Put")


def _outcome_of(error: tuple[int, str] | None) -> int:
    """Return the outcome of a call without a response message."""
    known = None if error is None else judge(ETCD, code_name(error[0]), error[1])
    return FAIL if known is not None and known.definite else INFO


def _without_result(effect: Effect) -> Effect:
    """Return an effect without the result that only its first execution has."""
    if isinstance(effect, BroadEffect):
        return effect
    return effect._replace(f=WRITE, value=effect.value[1]) if effect.f == CAS else effect._replace(found=None)


class _CallDirection:
    """The client's or the server's half of each call (``Http2Streams``)."""

    def __init__(self, conversation: EtcdClientConversation, *, asks: bool) -> None:
        self._conversation = conversation
        self._is_client = asks
        self.lose = conversation.lose

    def headers(self, stream: int, found: dict[str, str]) -> None:
        """Begin a call at the client's header fields, or note its end and status at the server's."""
        calls = self._conversation.calls
        if self._is_client:
            # A field that was defined before the capture began has a name with "?". It then represents the method.
            lost_fields = (name for name in found if name.startswith("?"))
            calls[stream] = _Call(found.get(":path") or next(lost_fields, "?"))
        elif (call := calls.get(stream)) is not None:
            call.end_ns = call.end_ns or self._conversation.now_ns()
            if "grpc-status" in found:
                call.status = int(found["grpc-status"] or 0)
                call.reason = found.get("grpc-message", "")

    def body(self, stream: int, data: bytes, mark: Any) -> None:
        """Collect the bytes of a request or response, and finish the call when a response message is complete."""
        if (call := self._conversation.calls.get(stream)) is None:
            return
        if self._is_client:
            call.request = _append_bytes(call.request, data) if call.request else data
            call.call_ns = self._conversation.capture.time_ns(mark)
            return

        call.response = _append_bytes(call.response, data) if call.response else data
        # The prefix of a message is one byte of flags, and its length.
        message_end = _PREFIX_BYTES + int.from_bytes(call.response[1:_PREFIX_BYTES], "big")
        if len(call.response) > _PREFIX_BYTES and len(call.response) >= message_end:
            self._conversation.finish(stream)
        elif len(call.response) > _MAX_RESPONSE_BYTES:
            raise Malformed("a response over the size limit")

    def ended(self, stream: int) -> None:
        if not self._is_client:
            self._conversation.finish(stream)

    def reset(self, stream: int) -> None:
        self.ended(stream)

    def end(self) -> None:
        """See ``Http2Streams``."""


class EtcdClientConversation(TappedConversation):
    """One client of etcd."""

    name = "etcd"
    is_certain = False  # other services use HTTP/2, too

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self.calls: dict[int, _Call] = {}
        self._recorder = _CallRecorder(self)
        self._is_local = client.source in (server.source, "127.0.0.1")
        self._gaps = 0
        self._methods: dict[str, str] = {}  # by reference; empty if its calls contradict each other
        self._unidentified: dict[str, list[tuple[_ParsedCall, list[TimedEffect]]]] = {}
        self._taps = tuple(
            Http2Tap(
                _CallDirection(self, asks=asks),
                capture,  # type: ignore[arg-type]
                client=asks,
                joined=joined,
                names_lost=True,
                only=_NEEDED_HEADERS,
            )
            for asks in (True, False)
        )

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """Whether a client's payload looks like gRPC: HTTP/2's preface or, in mid-connection, the HEADERS of a POST."""
        if from_start:
            return PREFACE.startswith(payload[: len(PREFACE)])

        # Skip other frames. A frame begins with three bytes of length, its type and its flags.
        offset = 0
        while offset + _FRAME_HEADER_BYTES < len(payload) and payload[offset + 3] in _OTHER_FRAMES:
            offset += _FRAME_HEADER_BYTES + int.from_bytes(payload[offset : offset + 3], "big")

        first_fields = payload[offset + _FRAME_HEADER_BYTES : offset + _FRAME_HEADER_BYTES + 6]
        if len(first_fields) < 2:
            return False
        length_high_byte, _, _, frame_type, flags = payload[offset : offset + 5]
        is_headers = length_high_byte == 0 and frame_type == _HEADERS_FRAME and bool(flags & _END_HEADERS)
        return is_headers and _METHOD_POST in first_fields

    def now_ns(self) -> int:
        """Return the time of the server's current packet."""
        return self.capture.time_ns(self._taps[1].mark)

    def lose(self) -> None:
        """See ``ClientConversation``. References to header fields get other numbers, so known methods are forgotten."""
        self.close()
        self._gaps += 1
        self._methods.clear()
        self._unidentified.clear()

    def close(self) -> None:
        for stream in list(self.calls):
            self.finish(stream)

    def finish(self, stream: int) -> None:
        """Record a call that has ended, or whose response is lost."""
        call = self.calls.pop(stream, None)
        if call is None:
            return
        method = call.method
        is_unnamed = method.startswith("?")  # its name was sent before the capture began
        if method.startswith(_SERVICES):
            self.confirm()  # the server is etcd
        elif not is_unnamed:
            self.capture.counts["other services"] += 1
            return
        if call.request[:1] == b"\1" or call.response[:1] == b"\1":
            self.capture.taps.not_understood(len(call.request), ValueError("the messages are compressed"))
            return

        request = _first_message(call.request)
        if request is None:
            return
        error = (call.status, call.reason) if call.status else None
        parsed = _ParsedCall(request, _first_message(call.response), call.call_ns, call.end_ns, error)
        if self._is_local:
            self._recorder.state.local_call_ns = max(call.call_ns, self._recorder.state.local_call_ns)
        if is_unnamed:
            self._record_unnamed(f"{self._gaps}{method}", parsed)
        else:
            self._recorder.record(method, parsed)

    def identify(self, reference: str, method: str) -> None:
        """Note which method a ``reference`` means, and record the calls that were waiting for that.

        HTTP/2 sends a method's name once, and then refers to it by a number. The capture may lack that first time.
        """
        if reference.endswith("?"):  # these calls have no field in common
            return
        if self._methods.setdefault(reference, method) != method:
            self._methods[reference] = ""  # its calls contradict each other
            return
        for call, effects in self._unidentified.pop(reference, ()):
            self.observed.retract_unknown(_UNNAMED, effects)
            self._recorder.record(method, call)

    def _record_unnamed(self, reference: str, call: _ParsedCall) -> None:
        """Record a call whose method is only a ``reference`` to a name that the capture lacks.

        The method follows from the call's messages, or from earlier calls with that reference. Else the call is held.
        """
        if call.response is not None and has_etcd_header(call.response):
            self.confirm()
        method = identify_method(call.request, call.response)
        if method:
            self.identify(reference, method)
        else:
            method = self._methods.get(reference, "")

        if method:
            self._recorder.record(method, call)
        elif reaches := possible_reach(call.request, call.response):  # the keys that it may have changed
            self._hold(reference, call, reaches)
        else:
            self._recorder.record(REVOKE, call)  # the only call without a key that removes keys

    def _hold(self, reference: str, call: _ParsedCall, reaches: list[Reach]) -> None:
        """Record a call as one with an unknown effect, until its method is identified."""
        effects = self.observed.begin_unknown(self.client, _UNNAMED, reaches, call.call_ns)
        if call.response is not None or _outcome_of(call.error) == FAIL:
            self.observed.end_unknown(effects, call.end_ns)
        held = self._unidentified.setdefault(reference, [])
        if len(held) < _MAX_HELD:
            held.append((call, effects))
        self._note_possible_put(reference, call)

    def _note_possible_put(self, reference: str, call: _ParsedCall) -> None:
        """Remember what a call has written if it is a put. A read of that value at that revision proves it."""
        key = last_field(call.request, 1)  # the field numbers of PutRequest
        value = last_field(call.request, 2, b"")
        if call.response is not None and has_etcd_header(call.response) and value and isinstance(value, bytes):
            puts = self._recorder.state.possible_puts
            written = (key, text(value), revision_of(call.response))
            puts.setdefault(written, (self, reference))
            if len(puts) > _MAX_HELD:
                oldest = next(iter(puts))
                del puts[oldest]


_VERSION = re.compile(r"^/v3(?:alpha|beta)?/")
_START = re.compile(rb"POST /v3(?:alpha|beta)?/")
_GATEWAY_METHODS = {
    "kv/range": KV + "Range",
    "kv/put": KV + "Put",
    "kv/deleterange": KV + "DeleteRange",
    "kv/txn": KV + "Txn",
    "lease/grant": GRANT,
    "lease/revoke": REVOKE,
    "kv/lease/revoke": REVOKE,
}
_HARMLESS_PATHS = (
    "watch",
    "lease/",
    "kv/lease/",
    "kv/compaction",
    "cluster/",
    "maintenance/",
    "auth/",
    "election/leader",
    "election/observe",
)


def _from_json(body: bytes, name: str, *, skips_unknown: bool) -> Message:
    """Return the fields of the message ``name``, which is written as JSON. Raises NotUnderstood."""
    from etcd3.etcdrpc import rpc_pb2  # takes 0.3 s, and few captures have such clients
    from google.protobuf import json_format

    try:
        parsed = json_format.Parse(body, getattr(rpc_pb2, name)(), ignore_unknown_fields=skips_unknown)
    except json_format.ParseError as error:
        raise NotUnderstood(str(error)) from error
    return message(parsed.SerializeToString())


def _gateway_error(exchange: HttpExchange) -> tuple[int, str] | None:
    """Return gRPC's code and message, if the response has them."""
    try:
        body = {} if exchange.status == HTTPStatus.OK else json.loads(exchange.response)
        return int(body["code"]), str(body.get("message", ""))
    except (ValueError, KeyError, TypeError, RecursionError):
        return None


class EtcdGatewayConversation(HttpConversation):
    """One client of etcd's JSON gateway."""

    name = "etcd"

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        return _START.match(payload) is not None

    def exchange(self, exchange: HttpExchange) -> None:
        """Record a JSON request and its response as the gRPC call that they represent."""
        path = _VERSION.sub("", exchange.path)
        if exchange.method in ("GET", "HEAD") or (path not in _GATEWAY_METHODS and path.startswith(_HARMLESS_PATHS)):
            return

        succeeded = exchange.status == HTTPStatus.OK
        error = _gateway_error(exchange)
        try:
            method = _GATEWAY_METHODS[path]
            name = method.rpartition("/")[2]
            request = _from_json(exchange.body, f"{name}Request", skips_unknown=False)
            response = _from_json(exchange.response, f"{name}Response", skips_unknown=True) if succeeded else None
        except (KeyError, ValueError):  # an unknown path or message may have changed anything, unless it is a read
            effects = [] if path == "kv/range" else [ANY_EFFECT]
            self.record(path, effects, exchange.call_ns, exchange.end_ns, OK if succeeded else _outcome_of(error))
            return

        # The gateway passes each request to its own server by gRPC, and a capture on that host has both.
        recorder = _CallRecorder(self)
        call = _ParsedCall(request, response, exchange.call_ns, exchange.end_ns, error)
        recorder.record(method, call, may_be_copy=recorder.state.local_call_ns >= exchange.call_ns)
