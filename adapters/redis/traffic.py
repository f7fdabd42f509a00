"""Follows clients of Redis in a capture (RESP2 and RESP3, https://redis.io/docs/latest/develop/reference/protocol-spec/).

Responses come in the order of the requests. If one of either is missing, it is unknown which belong together. Pairs are
then kept back until the connection was idle several times and every response fitted its request.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from raftmon.adapters.redis.traffic_commands import (
    CHANGES_ALL,
    LOST,
    ROWS,
    expires_after_ns,
    is_command,
    key_of,
    keys_with_unknown_effect,
    was_refused,
)
from raftmon.driver.analysis.captures.conversation import CLIENT, Conversation, Incomplete
from raftmon.driver.analysis.captures.operations import FAIL, INFO, OK, WRITE
from raftmon.driver.analysis.captures.reader import Traffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_COMMAND = re.compile(rb"\*\d{1,7}\r\n\$\d{1,3}\r\n([A-Za-z_]{2,20})\r\n")
_INLINE = re.compile(rb"(?i)(PING|SET|GET|INFO|AUTH|QUIT)\b(?![^\r\n]* HTTP/1)[^\r\n]*\r?\n")
_NOT_PAIRED = frozenset(("SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "MONITOR", "SYNC", "PSYNC", "REPLCONF"))
"""After these commands, the server sends messages without a request."""
_IDLE_TIMES = 10


class _Error(str):
    """An error that the server returned."""


class _Push(list[Any]):
    """A message that the server sent without a request."""


class _Request(NamedTuple):
    name: str
    words: list[bytes]
    call_ns: int
    mark: Any
    unknown: list[str]


_LINES: dict[int, Callable[[bytes], Any]] = {
    ord("+"): lambda line: line.decode("latin-1"),
    ord("-"): lambda line: _Error(line.decode("latin-1")),
    ord(":"): int,
    ord("_"): lambda _: None,
    ord("#"): lambda line: int(line == b"t"),
    ord(","): bytes,
    ord("("): bytes,
}
"""Values of one line, by their first byte."""


def read_value(data: bytes, offset: int) -> tuple[Any, int]:
    """Return the value at ``offset``, and the offset after it. Raises Incomplete, or Malformed."""
    end = data.find(b"\r\n", offset)
    if end < 0:
        raise Incomplete
    kind, after = data[offset], end + 2
    if kind in b"$=!":
        size = int(data[offset + 1 : end])
        if size < 0:
            return None, after
        stop = after + size
        if stop + 2 > len(data):
            raise Incomplete(stop + 2 - offset)
        body = data[after:stop]
        return (_Error(body.decode("latin-1")) if kind == 33 else body[4:] if kind == 61 else body), stop + 2
    line = data[offset + 1 : end]
    if kind in b"*~>%|":
        size = int(line) * (2 if kind in b"%|" else 1)
        if size < 0:
            return None, after
        values = []
        for _ in range(size):
            value, after = read_value(data, after)
            values.append(value)
        if kind == 124:  # attributes precede the response itself
            return read_value(data, after)
        if kind == 37:
            names = [repr(name) if isinstance(name, list | dict) else name for name in values[::2]]
            return dict(zip(names, values[1::2], strict=True)), after
        return (_Push(values) if kind == 62 else values), after
    if kind not in _LINES:
        raise Malformed(f"no RESP: {data[offset : offset + 20]!r}")
    return _LINES[kind](line), after


class RedisConversation(Conversation):
    """One client of Redis or Valkey."""

    name = "redis"

    def __init__(self, capture: Traffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._waiting: deque[_Request] = deque()
        self._doubtful: list[tuple[_Request, Any, int]] | None = [] if joined else None
        self._idle = 0
        self._queued: list[_Request] | None = None  # since MULTI
        self._database = 0
        self._followed = True

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """See ``Conversation``. In the middle, a response may have the form of a command."""
        command = _COMMAND.match(payload)
        if from_start:
            return command is not None or _INLINE.match(payload) is not None
        return command is not None and is_command(command.group(1).decode().upper())

    def resumes(self, side: int, payload: bytes) -> bool:
        return payload[:1] in (b"*" if side == CLIENT else b"+-:$*_#,(=!~>%|")

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        if side == CLIENT and data[offset] != 42:
            end = data.find(b"\n", offset)
            if end < 0:
                raise Incomplete
            return data[offset:end].split(), end + 1
        return read_value(data, offset)

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        if not self._followed:
            return
        if side == CLIENT:
            if message:
                self._request(message, last)
        elif type(message) is not _Push:
            self._response(message, first)

    def _request(self, words: list[bytes], mark: Any) -> None:
        name, rest = words[0].decode("latin-1").upper(), words[1:]
        if name in _NOT_PAIRED or (name == "CLIENT" and rest and rest[0].upper() == b"REPLY"):
            self.lose()
            self._followed = False
            return
        call_ns = self.capture.time_ns(mark)
        unknown = [self._key(key) for key in keys_with_unknown_effect(name, rest)]
        if name in CHANGES_ALL:
            unknown = self.observed.known_keys()
        for key in unknown:
            self.observed.begin_unknown(key, call_ns)
        expires_ns = expires_after_ns(name, rest)
        if expires_ns is not None:
            self.observed.may_vanish(self._key(key_of(rest[0])), call_ns + expires_ns)
        self._waiting.append(_Request(name, rest, call_ns, mark, unknown))

    def _key(self, key: str) -> str:
        return f"{self._database}/{key}" if self._database else key

    def _response(self, value: Any, mark: Any) -> None:
        if not self._waiting:  # its request came before the capture, or is missing
            self._doubt()
            return
        request = self._waiting.popleft()
        fits = _fits(request.name, value)
        if self._doubtful is None:
            if fits:
                self._done(request, value, self.capture.time_ns(mark))
            else:
                self._done(request, LOST, request.call_ns)
                self.lose()
            return
        if not fits or not self.capture.acknowledges(mark, request.mark):
            self._doubtful.append((request, LOST, request.call_ns))
            self._doubt()
            return
        self._doubtful.append((request, value, self.capture.time_ns(mark)))
        self._idle += not self._waiting
        if self._idle >= _IDLE_TIMES:
            self._believe()

    def _believe(self) -> None:
        """Accept the pairs that were kept back."""
        pairs, self._doubtful = self._doubtful or [], None
        for request, value, end_ns in pairs:
            self._done(request, value, end_ns)

    def _doubt(self) -> None:
        """Reject the pairs that were kept back: nothing is known but that the requests were sent."""
        pairs, self._doubtful, self._idle = self._doubtful or [], [], 0
        for request, _, _ in pairs:
            self._done(request, LOST, request.call_ns)

    def lose(self) -> None:
        waiting, self._waiting = self._waiting, deque()
        self._doubt()
        for request in waiting:
            self.unanswered()
            self._done(request, LOST, request.call_ns)
        queued, self._queued = self._queued or [], None
        for request in queued:
            self._record(request, LOST, request.call_ns, request.call_ns)

    def close(self) -> None:
        if self._doubtful and not self._waiting:
            self._believe()
        self.lose()

    def _done(self, request: _Request, value: Any, end_ns: int) -> None:
        """Take a request with its response. Inside MULTI, the effects come with EXEC."""
        name = request.name
        if name == "MULTI":
            self._queued = []
        elif name == "DISCARD":
            self._settle(self._queued or [], LOST if value is LOST else end_ns)
            self._queued = None
        elif name == "EXEC":
            queued, self._queued = self._queued or [], None
            refused = [_Error("EXECABORT ") if value is not LOST else LOST] * len(queued)
            values = value if isinstance(value, list) and len(value) == len(queued) else refused
            for one, answer in zip(queued, values, strict=True):
                self._record(one, answer, request.call_ns, end_ns)
            self._settle(queued, LOST if value is LOST else end_ns)
        elif self._queued is not None and name != "WATCH" and (value == "QUEUED" or value is LOST):
            self._queued.append(request)
        else:
            if name == "SENTINEL" and type(value) is list:
                self._learn_masters(request.words, value)
            if name == "SELECT" and value == "OK":
                self._database = int(request.words[0])
            self._record(request, value, request.call_ns, end_ns)
            self._settle([request], LOST if value is LOST else end_ns)

    def _settle(self, requests: list[_Request], end_ns: Any) -> None:
        """Note that requests with an unknown effect have ended, unless their response is lost."""
        for request in requests if end_ns is not LOST else ():
            for key in request.unknown:
                self.observed.end_unknown(key, end_ns)

    def _learn_masters(self, words: list[bytes], value: list[Any]) -> None:
        """Take a sentinel's response. The masters of one name have the same data, one after the other."""
        question = words[0].upper()
        if question == b"GET-MASTER-ADDR-BY-NAME":
            self.observed.same_data(words[1], b":".join(value).decode())
        elif question == b"MASTERS":
            for one in value:
                master = one if isinstance(one, dict) else dict(zip(one[::2], one[1::2], strict=True))
                self.observed.same_data(master[b"name"], f"{master[b'ip'].decode()}:{master[b'port'].decode()}")

    def _record(self, request: _Request, value: Any, call_ns: int, end_ns: int) -> None:
        row = ROWS.get(request.name)
        if row is None:
            return
        outcome = INFO if value is LOST else OK
        if isinstance(value, _Error):
            outcome, value = FAIL if was_refused(value) else INFO, LOST
        for effect in row(request.words, value):
            key = effect.key  # or an empty text, for all keys
            if self._database and key:
                key = self._key(key)
                effect = effect._replace(key=key)
            if effect.f == WRITE and effect.value is None:  # a counter, whose new value is unknown
                if outcome != FAIL:
                    self.observed.begin_unknown(key, call_ns)
            else:
                self.observed.add(self.client, effect, call_ns, end_ns, outcome)


_TEXTS = frozenset(("GET", "HGET", "GETSET", "GETDEL"))
_NUMBERS = frozenset(("INCR", "DECR", "INCRBY", "DECRBY", "DEL", "EXISTS", "HSET", "SETNX", "EXPIRE", "LPUSH", "SADD"))
_DONE = frozenset(("SET", "SETEX", "MSET", "PSETEX", "HMSET"))


def _fits(name: str, value: Any) -> bool:
    """Whether this may be the response to that command."""
    if isinstance(value, _Error) or value == "QUEUED":
        return True
    if name in _TEXTS:
        return value is None or type(value) is bytes
    if name in _NUMBERS:
        return type(value) is int
    return name not in _DONE or value is None or type(value) is str or type(value) is bytes
