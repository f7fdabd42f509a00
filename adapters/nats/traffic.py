"""Follows clients of key-value buckets of NATS JetStream in a capture.

The protocol is described at https://docs.nats.io/reference/reference-protocols/nats-protocol, the buckets in ADR-8 of
nats-architecture-and-design. A write is a message to ``$KV.bucket.key``, and its acknowledgement has its sequence
number. Reads that any server may answer (direct gets) may be late.
"""

from __future__ import annotations

import re
from typing import Any

import orjson

from raftmon.adapters.nats.traffic_commands import (
    BucketSettings,
    NatsReply,
    NatsRequest,
    classify,
    outcome_of,
    parse_headers,
    read_effects,
)
from raftmon.driver.tools.captures.conversation import (
    CLIENT,
    ClientConversation,
    Incomplete,
)
from raftmon.driver.tools.captures.data_sets import UNCERTAIN
from raftmon.driver.tools.captures.effects import (
    OK,
)
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_BEGINS = re.compile(rb"(H?PUB|H?MSG|PING|PONG|SUB|UNSUB|\+OK|-ERR|INFO)\b")
_WITH_BODY = frozenset(("PUB", "HPUB", "MSG", "HMSG"))
_CREDENTIALS = ("user", "nkey", "jwt", "auth_token")


class NatsConversation(ClientConversation):
    """One client of nats-server. Each request has its own inbox, so only missing responses are lost."""

    name = "nats"

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._request_by_inbox: dict[str, NatsRequest] = {}
        self._shared_inboxes: set[str] = set()  # inboxes of several requests at once
        # If the capture began in mid-connection, the login was missed, and the client's account is unknown.
        self._account = f"{UNCERTAIN}{self.client}" if joined else ""
        self.use_space(self._account)

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        if from_start:
            return payload[:8].upper() == b"CONNECT "
        return re.match(rb"(?:(?:UN)?SUB [^\n]*\n)*H?PUB [^\n]* \d+\r\n", payload) is not None

    def resumes(self, side: int, payload: bytes) -> bool:
        return _BEGINS.match(payload) is not None

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        """Return the message at ``offset`` as (verb, subjects, header, body), and the offset after it.

        A message is a line, or a line and a payload: ``PUB subject reply 5``, CRLF, ``hello``, CRLF.
        """
        end = data.find(b"\r\n", offset)
        if end < 0:
            raise Incomplete

        verb, *words = data[offset:end].decode("latin-1").replace("\t", " ").split(" ")
        words = [word for word in words if word]
        verb = verb.upper()
        payload_start = end + 2
        if verb not in _WITH_BODY:
            return (verb, [], b"", data[offset + len(verb) : end]), payload_start

        if not words or not words[-1].isdecimal():
            raise Malformed("a message without its size")
        payload_end = payload_start + int(words[-1])
        if payload_end + 2 > len(data):
            raise Incomplete(payload_end + 2 - offset)

        if verb.startswith("H"):  # the size of the header precedes the total size
            subjects = words[:-2]
            body_start = payload_start + int(words[-2])
        else:
            subjects = words[:-1]
            body_start = payload_start
        return (verb, subjects, data[payload_start:body_start], data[body_start:payload_end]), payload_end + 2

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        """Process a login, request or response that arrived in the packets ``first`` to ``last``."""
        verb, subjects, head, body = message
        if verb == "CONNECT":
            self._log_in(orjson.loads(body))
        elif side == CLIENT and subjects:
            kind, target = classify(subjects[0])
            if kind:
                request = NatsRequest(kind, target, parse_headers(head), body, self.capture.time_ns(last))
                inbox = subjects[1] if len(subjects) > 1 else ""
                self._track_request(request, inbox)
        elif subjects and subjects[0] in self._request_by_inbox:
            reply = NatsReply(parse_headers(head), body)
            self._finish(self._request_by_inbox.pop(subjects[0]), reply, self.capture.time_ns(first))

    def _log_in(self, options: dict[str, Any]) -> None:
        """Take the options of CONNECT. Different users may be in different accounts, each with its own buckets."""
        credentials = tuple(options.get(name) for name in _CREDENTIALS)
        if any(credentials):
            users = self.capture.shared.setdefault("nats users", {})
            self._account = users.setdefault(credentials, f"{UNCERTAIN}user{len(users) + 1}")
            self.use_space(self._account)

    def _track_request(self, request: NatsRequest, inbox: str) -> None:
        """Keep a request until a response arrives at its inbox.

        Without an inbox, or with one that two requests used at once, no response can be attributed. The request is then
        recorded as unanswered.
        """
        if inbox in self._request_by_inbox:
            self._shared_inboxes.add(inbox)
            self._finish(self._request_by_inbox.pop(inbox), reply=None, end_ns=0)
        if inbox and inbox not in self._shared_inboxes:
            self._request_by_inbox[inbox] = request
        else:
            self._finish(request, reply=None, end_ns=0)

    def _finish(self, request: NatsRequest, reply: NatsReply | None, end_ns: int) -> None:
        """Record a request's outcome and its effects on keys. ``reply`` is None if no response was seen."""
        if reply is None:
            self.unanswered()
        outcome = outcome_of(request, reply)
        settings = self.capture.shared.setdefault(self.name, BucketSettings())
        effects = read_effects(settings, request, reply if outcome == OK else None)
        self.record(request.kind, effects, request.call_ns, end_ns, outcome)

    def close(self) -> None:
        for request in self._request_by_inbox.values():
            self._finish(request, None, 0)
        self._request_by_inbox.clear()
