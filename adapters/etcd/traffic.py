"""Follows clients of etcd's gRPC interface in a capture (``etcdserverpb``, api/etcdserverpb/rpc.proto).

If a connection began before the capture, the names of its calls are references to lost header fields. The fields of a
call's messages then show which method it is.

The messages of the JSON gateway (https://etcd.io/docs/v3.5/dev-guide/api_grpc_gateway/) are those of gRPC, written as
JSON. They are translated back, so that both have one table of commands.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from raftmon.adapters.etcd.outcomes import ETCD, code_name
from raftmon.adapters.outcomes import judge
from raftmon.driver.analysis.captures.conversation import Conversation, TappedConversation
from raftmon.driver.analysis.captures.http import Exchange, HttpConversation
from raftmon.driver.analysis.captures.operations import CAS, DELETE, FAIL, INFO, OK, READ, WRITE, ObservedEffect, text
from raftmon.driver.analysis.captures.reader import Traffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.http2 import PREFACE, Http2Tap
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.codecs.protobuf_message import message

Message = dict[int, list[Any]]
_LARGEST = 1 << 26
_NEEDED = frozenset((":path", "grpc-status", "grpc-message"))
_PARTIAL = frozenset((4, 8, 9))  # fields of a RangeRequest: an old revision, or no values
_MOST_KEYS = 1_000_000
_OTHER_FRAMES = (0, 4, 6, 8)  # DATA, SETTINGS, PING, WINDOW_UPDATE


def _last(fields: Message, number: int, default: Any = 0) -> Any:
    return fields[number][-1] if number in fields else default


def _key(fields: Message, number: int = 1) -> str:
    return text(_last(fields, number, b"")) or ""


class _Call:
    """One call. ``status`` is that of gRPC, None before it came."""

    __slots__ = ("call_ns", "end_ns", "method", "reason", "request", "response", "status")

    def __init__(self, method: str) -> None:
        self.method, self.call_ns, self.end_ns = method, 0, 0
        self.request: bytes | bytearray = b""
        self.response: bytes | bytearray = b""
        self.status: int | None = None
        self.reason = ""


def _longer(held: bytes | bytearray, data: bytes) -> bytearray:
    longer = held if isinstance(held, bytearray) else bytearray(held)
    longer += data
    return longer


class _Revisions:
    """What responses have shown of the keys: the newest revision and value of each."""

    def __init__(self) -> None:
        self.newest: dict[str, tuple[int, str | None]] = {}
        self.leased: list[str] = []  # keys of the current request that vanish with a lease

    def note(self, effect: ObservedEffect) -> None:
        """Take an effect whose response was captured."""
        if len(self.newest) >= _MOST_KEYS:
            self.newest.clear()  # what a condition on a revision requires is unknown then
        if effect.version >= self.newest.get(effect.key, (1,))[0]:
            self.newest[effect.key] = (effect.version, effect.value[1] if effect.f == CAS else effect.value)


Row = Callable[[_Revisions, Message, Message | None], Iterator[ObservedEffect]]
"""(revisions, request, response or None) -> effects. Numbers are those of the fields in rpc.proto and kv.proto."""


def _range(_: _Revisions, request: Message, response: Message | None) -> Iterator[ObservedEffect]:
    """RangeRequest: 1 key, 2 range_end, 4 revision, 7 serializable, 8 keys_only, 9 count_only."""
    if response is None or (not _PARTIAL.isdisjoint(request) and any(_last(request, number) for number in _PARTIAL)):
        return
    late = bool(_last(request, 7))
    for raw in response.get(2, ()):
        pair = message(raw)
        yield ObservedEffect(READ, _key(pair), text(_last(pair, 5, b"")), version=_last(pair, 3), may_be_late=late)
    if 2 not in response and 2 not in request:
        yield ObservedEffect(READ, _key(request), may_be_late=late)


def _put(revisions: _Revisions, request: Message, response: Message | None) -> Iterator[ObservedEffect]:
    """PutRequest: 1 key, 2 value, 3 lease, 5 ignore_value. The revision is in the response's header."""
    if _last(request, 3):
        revisions.leased.append(_key(request))
    if _last(request, 5):  # only the lease changes
        return
    revision = 0 if response is None else int(_last(message(_last(response, 1, b"")), 3))  # of the header
    yield ObservedEffect(WRITE, _key(request), text(_last(request, 2, b"")), version=revision)


def _delete_range(_: _Revisions, request: Message, response: Message | None) -> Iterator[ObservedEffect]:
    """DeleteRangeRequest: 1 key, 2 range_end. DeleteRangeResponse: 2 deleted."""
    if 2 in request:
        yield ObservedEffect(DELETE, _key(request), _key(request, 2))
    else:
        yield ObservedEffect(DELETE, _key(request), found=None if response is None else bool(_last(response, 2)))


def _txn(revisions: _Revisions, request: Message, response: Message | None) -> Iterator[ObservedEffect]:
    """TxnRequest: 1 compare, 2 success, 3 failure. TxnResponse: 2 succeeded, 3 responses."""
    expected = _expected(revisions, request)
    if response is None:
        branches = [(2, expected), (3, {})]
    else:
        branches = [(2, expected)] if _last(response, 2) else [(3, {})]
    for branch, known in branches:
        operations = request.get(branch, [])
        if response is not None and branch == 2:
            puts = {_key(message(_last(message(raw), 2))) for raw in operations if 2 in message(raw)}
            yield from (ObservedEffect(READ, key, value) for key, value in known.items() if key not in puts)
        responses = [None] * len(operations) if response is None else response.get(3, [])
        for raw, answer in zip(operations, responses, strict=True):
            for number, (body, *_) in message(raw).items():
                inner = None if answer is None else message(_last(message(answer), number, b""))
                if inner is not None and response is not None:
                    inner.setdefault(1, response[1])  # the header is only in the outer response
                for effect in _OPERATIONS[number](revisions, message(body), inner):
                    if effect.f == WRITE and effect.key in known:
                        yield effect._replace(f=CAS, value=[known[effect.key], effect.value])
                    else:
                        yield effect


def _expected(revisions: _Revisions, request: Message) -> dict[str, str | None]:
    """Return the values that a transaction's conditions require, by key.

    Compare: 1 result (0: equal), 2 target (0 version, 1 create, 2 mod, 3 value), 3 key, 4 to 7 the expected values,
    64 range_end.
    """
    expected: dict[str, str | None] = {}
    for raw in request.get(1, ()):
        compare = message(raw)
        key, target = _key(compare, 3), _last(compare, 2)
        if _last(compare, 1) or 64 in compare:
            continue
        if target == 3:
            expected[key] = text(_last(compare, 7, b""))
        elif target in (0, 1, 2) and not _last(compare, 4 + target):
            expected[key] = None
        elif target == 2 and revisions.newest.get(key, (0,))[0] == _last(compare, 6):
            expected[key] = revisions.newest[key][1]
    return expected


_OPERATIONS: dict[int, Row] = {1: _range, 2: _put, 3: _delete_range, 4: _txn}
METHODS: dict[str, Row] = {"Range": _range, "Put": _put, "DeleteRange": _delete_range, "Txn": _txn}
_SERVICE = "/etcdserverpb.KV/"


def record(
    conversation: Conversation,
    row: Row,
    request: Message,
    response: Message | None,
    call_ns: int,
    end_ns: int,
    error: tuple[int, str] | None = None,
) -> None:
    """Record the effects of a call. ``error`` has gRPC's code and its message."""
    shared = conversation.capture.shared
    revisions: _Revisions = shared.get("etcd") or shared.setdefault("etcd", _Revisions())
    outcome = OK
    if response is None:
        outcome = INFO
        if error is None:
            conversation.unanswered()
        else:
            code, reason = error
            known = judge(ETCD, code_name(code), reason)
            outcome = FAIL if known is not None and known.definite else INFO
    for effect in row(revisions, request, response):
        if effect.f != READ or outcome == OK:
            conversation.observed.add(conversation.client, effect, call_ns, end_ns or call_ns, outcome)
            if outcome == OK:
                revisions.note(effect)
    while revisions.leased:
        conversation.observed.may_vanish(revisions.leased.pop(), call_ns)


class _Half:
    """The client's or the server's half of each call (``Http2Streams``)."""

    def __init__(self, conversation: EtcdClientConversation, *, asks: bool) -> None:
        self._conversation, self._asks = conversation, asks
        self.lose = conversation.lose

    def headers(self, stream: int, found: dict[str, str]) -> None:
        calls = self._conversation.calls
        if self._asks:
            calls[stream] = _Call(found.get(":path") or next((name for name in found if name[:1] == "?"), "?"))
        elif (call := calls.get(stream)) is not None:
            call.end_ns = call.end_ns or self._conversation.now_ns()
            if "grpc-status" in found:
                call.status, call.reason = int(found["grpc-status"] or 0), found.get("grpc-message", "")

    def body(self, stream: int, data: bytes, mark: Any) -> None:
        """See ``Http2Streams``. A message follows its length, in five bytes."""
        if (call := self._conversation.calls.get(stream)) is None:
            return
        if self._asks:
            call.request = _longer(call.request, data) if call.request else data
            call.call_ns = self._conversation.capture.time_ns(mark)
            return
        call.response = _longer(call.response, data) if call.response else data
        if len(call.response) > 5 and len(call.response) >= 5 + int.from_bytes(call.response[1:5], "big"):
            self._conversation.finish(stream)
        elif len(call.response) > _LARGEST:
            raise Malformed("a response beyond all bounds")

    def ended(self, stream: int) -> None:
        if not self._asks:
            self._conversation.finish(stream)

    def end(self) -> None:
        """See ``Http2Streams``."""


class EtcdClientConversation(TappedConversation):
    """One client of etcd."""

    name = "etcd"

    def __init__(self, capture: Traffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self.calls: dict[int, _Call] = {}
        self._shapes: dict[str, Counter[str]] = {}
        self._taps = tuple(
            Http2Tap(
                _Half(self, asks=asks),
                capture,  # type: ignore[arg-type]
                client=asks,
                joined=joined,
                names_lost=True,
                only=_NEEDED,
            )
            for asks in (True, False)
        )

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """See ``Conversation``. In the middle: HEADERS that have ``:method: POST`` among the first fields."""
        if from_start:
            return PREFACE.startswith(payload[: len(PREFACE)])
        place = 0
        while place + 9 < len(payload) and payload[place + 3] in _OTHER_FRAMES:
            place += 9 + int.from_bytes(payload[place : place + 3], "big")
        frame = payload[place : place + 15]
        return len(frame) > 10 and frame[0] == 0 and frame[3] == 1 and frame[4] & 4 > 0 and 0x83 in frame[9:]

    def now_ns(self) -> int:
        """Return the time of the server's current packet."""
        return self.capture.time_ns(self._taps[1].mark)

    def lose(self) -> None:
        """See ``Conversation``. References to header fields get other numbers, so known methods are forgotten."""
        self._shapes.clear()
        for stream in list(self.calls):
            self.finish(stream)

    def close(self) -> None:
        self.lose()

    def finish(self, stream: int) -> None:
        """Record a call that has ended, or whose response is lost."""
        call = self.calls.pop(stream, None)
        if call is None or len(call.request) < 5:
            return
        if call.request[0] or call.response[:1] == b"\1":
            self.capture.taps.not_understood(len(call.request), ValueError("the messages are compressed"))
            return
        request = message(bytes(call.request[5:]))
        response = message(bytes(call.response[5:])) if call.response else None
        row = METHODS.get(self._method(call.method, request, response).removeprefix(_SERVICE))
        if row is None:
            return
        error = (call.status, call.reason) if call.status else None
        record(self, row, request, response, call.call_ns, call.end_ns, error)

    def _method(self, named: str, request: Message, response: Message | None) -> str:
        """Return the method of a call, or an empty text if it is unknown.

        References to the same lost header field are the same method. All of them must have the shape of one method.
        """
        if not named.startswith("?"):
            return named
        shapes = self._shapes.setdefault(named, Counter())
        shape = "" if response is None else _shape(request, response)
        if response is not None:
            shapes[shape] += 1
        known = [one for one in shapes if one]
        return known[0] if len(known) == 1 and shape in ("", known[0]) else ""


def _shape(request: Message, response: Message) -> str:
    """Return the method that has messages with these fields. An empty text if several have them, or none."""
    try:
        header = message(_last(response, 1, b""))
        if not {1, 2, 3} <= set(header) <= {1, 2, 3, 4} or not all(isinstance(one[0], int) for one in header.values()):
            return ""
        if isinstance(_last(response, 3), bytes) or _compares(_last(request, 1, b"")):
            return "Txn"
    except (Malformed, TypeError):
        return ""
    if isinstance(_last(response, 2, b""), int):
        return "DeleteRange"
    if {2, 4} <= set(response) or set(request) <= {1}:
        return "Range"
    return "Put" if 2 in request and set(request) <= {1, 2, 3, 4, 5, 6} else ""


def _compares(raw: bytes) -> bool:
    """Whether these bytes are a ``Compare``."""
    try:
        found = message(raw)
    except Malformed:
        return False
    return isinstance(_last(found, 3), bytes) and set(found) <= {1, 2, 3, 4, 5, 6, 7, 64}


_PATH = re.compile(r"/v3(?:alpha|beta)?/kv/(range|put|deleterange|txn)")
_START = re.compile(rb"POST /v3(?:alpha|beta)?/")
_ROWS = {"range": "Range", "put": "Put", "deleterange": "DeleteRange", "txn": "Txn"}


def _from_json(text: bytes, kind: Any) -> Message:
    """Return the fields of a message that is written as JSON. Those that its class lacks are left out."""
    from google.protobuf import json_format

    try:
        return message(json_format.Parse(text, kind(), ignore_unknown_fields=True).SerializeToString())
    except json_format.ParseError as error:
        raise Malformed(str(error)) from error


class EtcdGatewayConversation(HttpConversation):
    """One client of etcd's JSON gateway."""

    name = "etcd"

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        return _START.match(payload) is not None

    def exchange(self, exchange: Exchange) -> None:
        found = _PATH.fullmatch(exchange.path)
        if found is None or exchange.method != "POST":
            return
        from etcd3.etcdrpc import rpc_pb2  # takes 0.3 s, and few captures have such clients

        method = _ROWS[found.group(1)]
        asked, answered = (getattr(rpc_pb2, f"{method}{part}") for part in ("Request", "Response"))
        request = _from_json(exchange.body, asked)
        response, error = None, None
        if exchange.status == 200:
            response = _from_json(exchange.response, answered)
        elif exchange.status:
            body = json.loads(exchange.response)
            error = (int(body.get("code", 2)), str(body.get("message", "")))
        record(self, METHODS[method], request, response, exchange.call_ns, exchange.end_ns, error)
