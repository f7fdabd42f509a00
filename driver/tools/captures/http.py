"""Pairs the requests and responses of HTTP/1.1 connections. Each interface over HTTP is a subclass."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import parse_qsl, unquote, urlsplit

from raftmon.driver.tools.captures.conversation import TappedConversation
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.http import Request, Response, body_taps, unpacked
from raftmon.monitor.raft.codecs.protobuf import Malformed

_MAX_WAITING = 64
_UNREADABLE = (Malformed, ValueError, IndexError, KeyError, TypeError, AttributeError, RecursionError)


class HttpExchange(NamedTuple):
    """A request with its response. ``status`` is 0 if that is not in the capture."""

    method: str
    path: str
    parameters: dict[str, str]
    body: bytes
    headers: Mapping[str, str]
    call_ns: int
    end_ns: int = 0
    status: int = 0
    response: bytes = b""


class _PendingRequest(NamedTuple):
    head: Request
    exchange: HttpExchange
    last_packet: Any


class HttpConversation(TappedConversation):
    """One client of an interface over HTTP. Subclasses write ``exchange``."""

    max_message = 64 << 20
    requests = responses = None  # there are no channels

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        # The HTTP parsers ("taps") use ``out`` and ``waiting``, and call ``read`` with each message.
        self.out = capture
        self.waiting: deque[Request] = deque()
        self._pending: deque[_PendingRequest] = deque()
        self._taps = body_taps(self, client, server, joined=joined)

    def exchange(self, exchange: HttpExchange) -> None:
        """Record the operations of a request."""
        raise NotImplementedError

    def close(self) -> None:
        for tap in self._taps:
            tap.end()
        while self._pending:
            self._give_up_oldest()

    def understood(self, read: Any, raw: bytes, *arguments: Any) -> None:
        """Call ``read(*arguments)``. If this cannot parse the message ``raw``, count its bytes as not understood."""
        try:
            read(*arguments)
        except _UNREADABLE as error:
            self.capture.taps.not_understood(len(raw), error)

    def read(self, head: Request | Response, body: bytes, _channel: None, first: Any, mark: Any) -> None:
        """Process a complete request or response. Responses are in the order of the requests."""
        if isinstance(head, Request):
            self._add_request(head, body, last_packet=mark)
        else:
            self._pair_response(head, body, first_packet=first)

    def _add_request(self, head: Request, body: bytes, last_packet: Any) -> None:
        """Keep a request until its response comes."""
        url = urlsplit(head.path)
        parameters = dict(reversed(parse_qsl(url.query, keep_blank_values=True)))  # the first one of a name counts
        path = unquote(url.path, "latin-1")
        exchange = HttpExchange(head.method, path, parameters, body, head.headers, self.capture.time_ns(last_packet))

        self._pending.append(_PendingRequest(head, exchange, last_packet))
        if len(self._pending) > _MAX_WAITING:
            self._give_up_oldest()

    def _pair_response(self, head: Response, body: bytes, first_packet: Any) -> None:
        """Record a response with its request. Older requests will not get a response any more."""
        if not any(pending.head is head.request for pending in self._pending):
            return  # its request came before the capture, or is missing
        while self._pending[0].head is not head.request:
            self._give_up_oldest()
        if not self.capture.acknowledges(first_packet, self._pending[0].last_packet):
            self._give_up_oldest()  # the server sent this before it had the complete request
            return

        exchange = self._pending.popleft().exchange
        if head.headers.get("content-encoding") == "gzip":
            body = unpacked(body, self.max_message)
        self.exchange(exchange._replace(end_ns=self.capture.time_ns(first_packet), status=head.status, response=body))

    def _give_up_oldest(self) -> None:
        """Record the oldest request, whose response is not in the capture."""
        exchange = self._pending.popleft().exchange
        self.unanswered()
        self.understood(self.exchange, exchange.body, exchange)
