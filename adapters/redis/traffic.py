"""Follows clients of Redis in a capture (RESP2 and RESP3, https://redis.io/docs/latest/develop/reference/protocol-spec/).

Responses come in the order of the requests. If one of either is missing, it is unknown which belong together. Pairs are
then kept back until the connection was idle several times and every response fitted its request.

A key may have an expiry from before the capture. So a hash that vanishes after HSET counts as lost only if the capture
shows a deletion or a flush before the HSET.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from raftmon.adapters.redis.traffic_commands import LOST, NAMES, ROWS, reach_of, was_refused
from raftmon.driver.tools.captures.conversation import ANY_EFFECT, CLIENT, ClientConversation, Incomplete
from raftmon.driver.tools.captures.data_sets import UNCERTAIN
from raftmon.driver.tools.captures.effects import (
    ALL_KEYS,
    FAIL,
    INFO,
    OK,
    BroadEffect,
    Impact,
    TimedEffect,
)
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_COMMAND = re.compile(rb"\*\d{1,7}\r\n\$\d{1,3}\r\n([A-Za-z_.-]{2,40})\r\n")
_INLINE = re.compile(rb"([A-Za-z_]{2,20})\b(?![^\r\n]* HTTP/1)[^\r\n]*\r?\n")
_INLINE_WORD = re.compile(rb"""(?=\S)([^ \t\r\n"']*)(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)')?""")
_ESCAPE = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
_ESCAPED = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
_NOT_PAIRED = frozenset(
    (
        "SUBSCRIBE",
        "PSUBSCRIBE",
        "SSUBSCRIBE",
        "UNSUBSCRIBE",
        "PUNSUBSCRIBE",
        "SUNSUBSCRIBE",
        "MONITOR",
        "SYNC",
        "PSYNC",
        "REPLCONF",
    )
)
"""After these commands, the server sends messages without a request."""
_IDLE_TIMES_TO_TRUST = 10

# The first bytes of some types of RESP
_ARRAY = ord("*")
_BULK_ERROR = ord("!")
_VERBATIM_STRING = ord("=")
_ATTRIBUTES = ord("|")
_MAP = ord("%")
_PUSH = ord(">")


class _Error(str):
    """An error that the server returned."""


_ABORTED = _Error("EXECABORT ")


class _Push(list[Any]):
    """A message that the server sent without a request."""


class _Request(NamedTuple):
    name: str
    words: list[bytes]
    call_ns: int
    mark: Any
    unknown: Sequence[TimedEffect]


_LINE_PARSERS: dict[int, Callable[[bytes], Any]] = {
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
    """Return the RESP value at ``offset``, and the offset after it. Raises Incomplete, or Malformed.

    Its first byte is the type. The rest of that line is the value (``:42``), or the size of what follows the CRLF
    (``$5`` bytes, ``*3`` values). A negative size means null.
    """
    end = data.find(b"\r\n", offset)
    if end < 0:
        raise Incomplete
    kind = data[offset]
    next_offset = end + 2

    if kind in b"$=!":  # strings with a size
        size = int(data[offset + 1 : end])
        if size < 0:
            return None, next_offset
        body_end = next_offset + size
        if body_end + 2 > len(data):
            raise Incomplete(body_end + 2 - offset)
        body = data[next_offset:body_end]
        if kind == _BULK_ERROR:
            return _Error(body.decode("latin-1")), body_end + 2
        if kind == _VERBATIM_STRING:
            body = body[len(b"txt:") :]
        return body, body_end + 2

    line = data[offset + 1 : end]
    if kind in b"*~>%|":  # aggregates; maps and attributes count pairs
        size = int(line) * (2 if kind in b"%|" else 1)
        if size < 0:
            return None, next_offset
        values = []
        for _ in range(size):
            value, next_offset = read_value(data, next_offset)
            values.append(value)
        if kind == _ATTRIBUTES:  # they precede the response itself
            return read_value(data, next_offset)
        if kind == _MAP:
            # Lists and dicts cannot be the keys of a dict.
            names = [repr(name) if isinstance(name, list | dict) else name for name in values[::2]]
            return dict(zip(names, values[1::2], strict=True)), next_offset
        return (_Push(values) if kind == _PUSH else values), next_offset

    if kind not in _LINE_PARSERS:
        raise Malformed(f"no RESP: {data[offset : offset + 20]!r}")
    return _LINE_PARSERS[kind](line), next_offset


def _split_inline(line: bytes) -> list[bytes]:
    """Return the words of an inline command, with quotes and escapes as in Redis' ``sdssplitargs``."""

    def unescape(escape: re.Match[bytes]) -> bytes:
        hex_digits, character = escape.groups()
        return bytes([int(hex_digits, 16)]) if hex_digits else _ESCAPED.get(character, character)

    return [
        bare + _ESCAPE.sub(unescape, double_quoted) + single_quoted.replace(b"\\'", b"'")
        for bare, double_quoted, single_quoted in _INLINE_WORD.findall(line)
    ]


def _ends_pairing(name: str, words: list[bytes]) -> bool:
    """Whether requests and responses no longer alternate after this command."""
    if name == "CLIENT":
        return [word.upper() for word in words] in ([b"REPLY", b"OFF"], [b"REPLY", b"SKIP"])
    return name in _NOT_PAIRED


class RedisConversation(ClientConversation):
    """One client of Redis or Valkey."""

    name = "redis"

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        """With ``joined``, the capture began in the middle of the connection."""
        super().__init__(capture, client, server, joined=joined)
        self._unanswered_requests: deque[_Request] = deque()
        # (request, response, its time) while it is uncertain which belong together. None while that is certain.
        self._tentative_pairs: list[tuple[_Request, Any, int]] | None = [] if joined else None
        self._idle_count = 0  # how often all requests had a response during that uncertainty
        self._transaction: list[_Request] | None = None  # the commands since MULTI
        self._is_paired = True  # false after commands such as SUBSCRIBE, when the server sends without requests
        if joined:
            self._forget_database()

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """Whether a client of Redis sent this payload.

        In the middle of a connection, a response may have the form of a command, so the command's name must be known.
        The same holds for inline commands, which are plain lines.
        """
        command = _COMMAND.match(payload)
        if from_start:
            if command is not None:
                return True
            command = _INLINE.match(payload)
        name = "" if command is None else command[1].decode().upper()
        return name in ROWS or name in NAMES

    def resumes(self, side: int, payload: bytes) -> bool:
        return payload[:1] in (b"*" if side == CLIENT else b"+-:$*_#,(=!~>%|")

    def message(self, side: int, data: bytes, offset: int) -> tuple[Any, int]:
        """Return the command or response at ``offset``, and the offset after it. Raises Incomplete."""
        if side == CLIENT and data[offset] != _ARRAY:
            # An inline command is a plain line of words.
            end = data.find(b"\n", offset)
            if end < 0:
                raise Incomplete
            return _split_inline(data[offset:end]), end + 1
        if side != CLIENT and not self._is_paired:  # it may be a replica's copy of the data, which is not RESP
            return _Push(), len(data)
        return read_value(data, offset)

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        """Process a command or response from the packets ``first`` to ``last``. Unsolicited messages are skipped."""
        if side == CLIENT:
            if message:
                self._handle_request(message, last)
        elif type(message) is not _Push:
            self._handle_response(message, first)

    def _handle_request(self, words: list[bytes], mark: Any) -> None:
        """Keep a command, which ended in the packet ``mark``, until its response arrives."""
        name = words[0].decode("latin-1").upper()
        arguments = words[1:]
        call_ns = self.capture.time_ns(mark)
        unknown: Sequence[TimedEffect] = ()
        if name not in ROWS:
            # Its exact effect is not modelled, so the keys that it may change are unknown from now on.
            if reaches := reach_of(name, arguments):
                unknown = self.observed.begin_unknown(self.client, name, reaches, call_ns)
            elif _ends_pairing(name, arguments):
                self.lose()
                self._is_paired = False

        request = _Request(name, arguments, call_ns, mark, unknown)
        if self._is_paired:
            self._unanswered_requests.append(request)
        else:
            self._record(request, LOST, call_ns, end_ns=call_ns)  # no response can be attributed to it

    def _forget_database(self) -> None:
        self.use_space(f"{UNCERTAIN}{self.client}")

    def _handle_response(self, value: Any, mark: Any) -> None:
        """Pair a response from the packet ``mark`` with the oldest request. One that does not fit shows a gap."""
        if not self._unanswered_requests:  # its request came before the capture, or is missing
            self._reject_tentative_pairs()
            return

        request = self._unanswered_requests.popleft()
        fits = _may_respond_to(request.name, value)
        if self._tentative_pairs is None:
            if fits:
                self._handle_pair(request, value, self.capture.time_ns(mark))
            else:
                self._handle_pair(request, LOST, request.call_ns)
                self.lose()
            return

        # After a gap, the pairing may be off. It is trusted once all requests were answered often enough.
        if not fits or not self.capture.acknowledges(mark, request.mark):
            self._tentative_pairs.append((request, LOST, request.call_ns))
            self._reject_tentative_pairs()
            return
        self._tentative_pairs.append((request, value, self.capture.time_ns(mark)))
        if not self._unanswered_requests:
            self._idle_count += 1
        if self._idle_count >= _IDLE_TIMES_TO_TRUST:
            self._accept_tentative_pairs()

    def _accept_tentative_pairs(self) -> None:
        """Accept the pairs that were kept back."""
        pairs = self._tentative_pairs or []
        self._tentative_pairs = None
        for request, value, end_ns in pairs:
            self._handle_pair(request, value, end_ns)

    def _reject_tentative_pairs(self) -> None:
        """Reject the pairs that were kept back: nothing is known but that the requests were sent."""
        pairs = self._tentative_pairs or []
        self._tentative_pairs = []
        self._idle_count = 0
        for request, _, _ in pairs:
            self._handle_pair(request, LOST, request.call_ns)

    def lose(self) -> None:
        """Handle a gap in the capture: record all pending commands with an unknown outcome."""
        waiting = self._unanswered_requests
        self._unanswered_requests = deque()
        self._reject_tentative_pairs()
        for request in waiting:
            self.unanswered()
            self._handle_pair(request, LOST, request.call_ns)

        queued = self._transaction or []
        self._transaction = None
        for request in queued:
            self._record(request, LOST, request.call_ns, request.call_ns)

    def close(self) -> None:
        if self._tentative_pairs and not self._unanswered_requests:
            self._accept_tentative_pairs()
        self.lose()

    def _handle_pair(self, request: _Request, value: Any, end_ns: int) -> None:
        """Take a request with its response. Inside MULTI, the effects come with EXEC."""
        name = request.name
        if value == "QUEUED" and self._transaction is None and name in ROWS:  # MULTI is not in the capture
            self._transaction = []

        if name == "EXEC":
            self._execute(request, value, end_ns)
        elif name == "MULTI":
            if value == "OK":
                self._transaction = []
        elif self._transaction is None or isinstance(value, _Error):
            self._record(request, value, request.call_ns, end_ns)
        elif name in ("DISCARD", "RESET"):
            self._end_transaction([_ABORTED] * len(self._transaction), request.call_ns, end_ns)
            self._record(request, value, request.call_ns, end_ns)
        else:
            self._transaction.append(request)

    def _execute(self, request: _Request, value: Any, end_ns: int) -> None:
        """Record the commands of a transaction with the response to its EXEC."""
        size = len(self._transaction or ())
        if isinstance(value, list) and len(value) == size:
            self._end_transaction(value, request.call_ns, end_ns)
        elif isinstance(value, list):  # some of its commands are not in the capture, and SELECT may be among them
            self._end_transaction([_ABORTED] * size, request.call_ns, end_ns)
            self.record("EXEC", [ANY_EFFECT], request.call_ns, end_ns)
            self._forget_database()
        elif value is None or (isinstance(value, _Error) and was_refused(value)):  # None: a watched key has changed
            self._end_transaction([_ABORTED] * size, request.call_ns, end_ns)
        else:
            self._end_transaction([LOST] * size, request.call_ns, end_ns)

    def _end_transaction(self, values: list[Any], call_ns: int, end_ns: int) -> None:
        for request, value in zip(self._transaction or (), values, strict=True):
            self._record(request, value, call_ns, end_ns)
        self._transaction = None

    def _follow_state(self, request: _Request, value: Any) -> None:
        """Take a command that was not refused, and that may change the state of the connection or the server."""
        name = request.name
        if name == "SELECT" and value == "OK":
            database = int(request.words[0])
            self.use_space(str(database) if database else "")  # the default database has no name
        elif name == "RESET" and value == "RESET":
            self.use_space("")
        elif name in ("SELECT", "RESET"):  # its outcome is unknown
            self._forget_database()
        elif name == "SENTINEL" and type(value) is list:
            self._learn_masters(request.words, value)
        elif name == "CONFIG" and _enables_eviction(request.words):
            eviction = BroadEffect(Impact.EXPIRES, ALL_KEYS, all_spaces=True, is_lasting=True)
            self.record(name, [eviction], request.call_ns, request.call_ns)

    def _learn_masters(self, words: list[bytes], value: list[Any]) -> None:
        """Learn from a sentinel's response that a server is the master of a name.

        Successive masters share their data.
        """
        subcommand = words[0].upper()
        if subcommand == b"GET-MASTER-ADDR-BY-NAME":
            self.observed.same_data(words[1], b":".join(value).decode())
        elif subcommand == b"MASTERS":
            for description in value:
                master = description
                if not isinstance(description, dict):  # RESP2 has a list of alternating names and values
                    master = dict(zip(description[::2], description[1::2], strict=True))
                self.observed.same_data(master[b"name"], f"{master[b'ip'].decode()}:{master[b'port'].decode()}")

    def _record(self, request: _Request, value: Any, call_ns: int, end_ns: int) -> None:
        """Record a command's effects on keys, given its response ``value``, or LOST. The outcome INFO means unknown."""
        find_effects = ROWS.get(request.name)
        if find_effects is None:  # the command is not modelled
            if value is not LOST:  # even an error may come after a change, as in a script
                self.observed.end_unknown(request.unknown, end_ns)
            if not isinstance(value, _Error):
                self._follow_state(request, value)
            return

        outcome = INFO if value is LOST else OK
        if isinstance(value, _Error):
            outcome = FAIL if was_refused(value) else INFO
            value = LOST
        self.record(request.name, find_effects(request.words, value), call_ns, end_ns, outcome)


def _enables_eviction(words: list[bytes]) -> bool:
    """Whether the arguments of CONFIG set a limit on the memory, or a policy that removes keys at the limit."""
    # The words are: SET name value [name value …].
    settings = {name.lower(): value.lower() for name, value in zip(words[1::2], words[2::2], strict=False)}
    is_limited = settings.get(b"maxmemory", b"0") != b"0"
    evicts = settings.get(b"maxmemory-policy", b"noeviction") != b"noeviction"
    return (is_limited or evicts) and words[0].upper() == b"SET"


_RETURN_TEXT = frozenset(("GET", "HGET", "GETSET", "GETDEL"))
_RETURN_NUMBER = frozenset(
    ("INCR", "DECR", "INCRBY", "DECRBY", "DEL", "EXISTS", "HSET", "SETNX", "EXPIRE", "LPUSH", "SADD")
)
_RETURN_STATUS = frozenset(("SET", "SETEX", "MSET", "PSETEX", "HMSET"))


def _may_respond_to(name: str, value: Any) -> bool:
    """Whether this may be the response to that command."""
    if isinstance(value, _Error) or value == "QUEUED":
        return True
    if name in _RETURN_TEXT:
        return value is None or type(value) is bytes
    if name in _RETURN_NUMBER:
        return type(value) is int
    if name in _RETURN_STATUS:
        return value is None or type(value) is str or type(value) is bytes
    return True
