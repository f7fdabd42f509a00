"""Follows clients of key-value buckets of NATS JetStream in a capture.

The protocol is described at https://docs.nats.io/reference/reference-protocols/nats-protocol, the buckets in ADR-8 of
nats-architecture-and-design. A write is a message to ``$KV.bucket.key``, and its acknowledgement has its sequence
number. Reads that any server may answer (direct gets) may be late.
"""

from __future__ import annotations

import base64
import re
from typing import Any, NamedTuple

import orjson

from raftmon.driver.analysis.captures.conversation import CLIENT, SERVER, Conversation, Incomplete
from raftmon.driver.analysis.captures.operations import DELETE, FAIL, INFO, OK, READ, WRITE, ObservedEffect, text
from raftmon.driver.analysis.captures.reader import Traffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_KEY = re.compile(r"\$KV\.[^.]+\..+")
_DIRECT = re.compile(r"\$JS\.API\.DIRECT\.GET\.KV_[^.]+\.(\$KV\..+)")
_GET = re.compile(r"\$JS\.API\.(DIRECT|STREAM\.MSG)\.GET\.KV_[^.]+$")
_BEGINS = re.compile(rb"(H?PUB|H?MSG|PING|PONG|SUB|UNSUB|\+OK|-ERR|INFO)\b")
_WITH_BODY = frozenset(("PUB", "HPUB", "MSG", "HMSG"))
_OPERATION = "KV-Operation"


class _Request(NamedTuple):
    """``kind`` is put, get or direct."""

    kind: str
    key: str
    headers: dict[str, str]
    value: str | None
    call_ns: int


def _headers(raw: bytes) -> dict[str, str]:
    """Return a message's header fields, and its status under an empty name."""
    first, *lines = raw.decode("latin-1").split("\r\n")
    found = {name: value.strip() for name, _, value in (line.partition(":") for line in lines) if name}
    return {**found, "": first[8:].strip()}


class NatsConversation(Conversation):
    """One client of nats-server. Each request has its own inbox, so only missing responses are lost."""

    name = "nats"

    def __init__(self, capture: Traffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._waiting: dict[str, _Request] = {}

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        if from_start:
            return payload[:8].upper() == b"CONNECT "
        return re.match(rb"H?PUB \$(KV|JS)\.", payload) is not None

    def resumes(self, side: int, payload: bytes) -> bool:
        return _BEGINS.match(payload) is not None

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        """See ``Conversation``. Return (verb, subjects, header, body)."""
        end = data.find(b"\r\n", offset)
        if end < 0:
            raise Incomplete
        verb, *words = data[offset:end].decode("latin-1").split(" ")
        verb, after = verb.upper(), end + 2
        if verb not in _WITH_BODY:
            return (verb, [], b"", b""), after
        if not words or not words[-1].isdecimal():
            raise Malformed("a message without its size")
        stop = after + int(words[-1])
        if stop + 2 > len(data):
            raise Incomplete(stop + 2 - offset)
        head = after + int(words[-2]) if verb.startswith("H") else after
        return (verb, words[: -2 if verb.startswith("H") else -1], data[after:head], data[head:stop]), stop + 2

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        _, subjects, head, body = message
        if side == CLIENT and len(subjects) == 2:
            self._request(subjects[0], subjects[1], head, body, self.capture.time_ns(last))
        elif side == SERVER and subjects and (request := self._waiting.pop(subjects[0], None)) is not None:
            self._response(request, head, body, self.capture.time_ns(first))

    def _request(self, subject: str, inbox: str, head: bytes, body: bytes, call_ns: int) -> None:
        if direct := _DIRECT.match(subject):
            kind, key = "direct", direct.group(1)
        elif (asked := _GET.match(subject)) and b"last_by_subj" in body:
            kind, key = "direct" if asked.group(1) == "DIRECT" else "get", orjson.loads(body)["last_by_subj"]
        elif _KEY.match(subject):
            kind, key = "put", subject
        else:
            return
        self._waiting[inbox] = _Request(kind, key, _headers(head) if head else {}, text(body), call_ns)

    def _response(self, request: _Request, head: bytes, body: bytes, end_ns: int) -> None:
        headers = _headers(head) if head else {}
        if request.kind == "put":
            if not body:  # status 503: no server took it
                self._put(request, end_ns, FAIL, 0)
            else:
                response = orjson.loads(body)
                self._put(request, end_ns, FAIL if "error" in response else OK, response.get("seq", 0))
            return
        if request.kind == "get":
            response = orjson.loads(body)
            stored = response.get("message")
            if stored is None and response.get("error", {}).get("code") != 404:
                return
            headers = _headers(base64.b64decode(stored["hdrs"])) if stored and "hdrs" in stored else {}
            version = stored["seq"] if stored else 0
            value = text(base64.b64decode(stored.get("data", ""))) if stored else None
        else:
            if headers.get("", "")[:3] not in ("", "404"):
                return
            version = int(headers.get("Nats-Sequence", 0))
            value = text(body) if version else None
        if headers.get(_OPERATION):  # the mark of a deleted key
            value, version = None, 0
        late = request.kind == "direct"
        effect = ObservedEffect(READ, request.key, value, version=version, may_be_late=late)
        self.observed.add(self.client, effect, request.call_ns, end_ns)

    def _put(self, request: _Request, end_ns: int, outcome: int, version: int) -> None:
        if request.headers.get(_OPERATION):
            effect = ObservedEffect(DELETE, request.key)
        else:
            effect = ObservedEffect(WRITE, request.key, request.value, version=version)
        self.observed.add(self.client, effect, request.call_ns, end_ns, outcome)

    def close(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for request in waiting.values():
            self.unanswered()
            if request.kind == "put":
                self._put(request, request.call_ns, INFO, 0)
