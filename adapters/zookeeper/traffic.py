"""Follows clients of ZooKeeper in a capture (``zookeeper.jute``; ``Record`` and ``ZooDefs`` of ZooKeeper's source).

A read may be late, unless its client sent ``sync`` before it. Its interval then begins with the ``sync``. Even
that read can be stale, because a deposed leader may answer the ``sync`` ("Consistency Guarantees" in ZooKeeper's
``zookeeperInternals.md``).
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import CLIENT, NotUnderstood, SizedConversation
from raftmon.driver.tools.captures.effects import (
    CAS,
    DELETE,
    EXISTS,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    ObservedEffect,
    key_of,
)
from raftmon.driver.tools.captures.reader import CapturedTraffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_CREATES = frozenset((1, 15, 19, 21))  # create, create2, createContainer, createTTL
_DELETE = 2
_EXISTS = 3
_GET = 4
_SET = 5
_SYNC = 9
_CHECK = 13
_MULTI = 14
_HARMLESS = frozenset((-11, 6, 7, 8, 11, 12, _CHECK, 16, 17, 18, 22, *range(100, 108)))
"""Requests about sessions, members, access rights, children and watches, and multiRead."""
_CREATE = 1
_CREATE_CONTAINER = 19
_CREATE_TTL = 21
_ERROR = -1
_OWN_NODES = "/zookeeper/"  # the server writes quotas and its configuration there
_NO_NODE = -101
_NODE_EXISTS = -110
_REFUSED = frozenset((-6, -8, _NO_NODE, -102, -103, -108, _NODE_EXISTS, -111, -114, -119, -120, -125))
"""Errors after which nothing has changed (``KeeperException.Code``)."""
_CONNECTION_LOSS = -4
_CREATE_MODES = range(7)
_PERSISTENT = frozenset((0, 2))
_REQUEST_HEADER = struct.Struct(">ii")
_REPLY_HEADER = struct.Struct(">iqi")
_STAT = struct.Struct(">qqqqiiiqiiq")
_SEQUENTIAL = frozenset((2, 3, 6))
_REQUEST = re.compile(rb"\x00...[\x00-\x7f]...\x00\x00\x00[\x01-\x15]\x00\x00../", re.DOTALL)  # size, xid, type, path
_PING = b"\x00\x00\x00\x08\xff\xff\xff\xfe\x00\x00\x00\x0b"


class _Record:
    """Reads the fields of a record one after the other."""

    def __init__(self, raw: bytes) -> None:
        self._raw = raw
        self._offset = 0

    def _bytes(self, size: int) -> bytes:
        start = self._offset
        self._offset = self._offset + size
        if size < 0 or self._offset > len(self._raw):
            raise Malformed("a record ends early")
        return self._raw[start : self._offset]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self._bytes(size), "big", signed=True)

    def unpack(self, layout: struct.Struct) -> tuple[int, ...]:
        return layout.unpack(self._bytes(layout.size))

    def buffer(self) -> bytes | None:
        size = self.number()
        return None if size < 0 else self._bytes(size)

    def path(self) -> str:
        return key_of(self.buffer() or b"")

    def value(self) -> str | None:
        """Return a node's data. A node with null data exists, so that counts as empty."""
        return text(self.buffer() or b"")

    def next_in_multi(self) -> int | None:
        """Return the type in a MultiHeader, or None at the end."""
        kind = self.number()
        is_last = self.number(size=1)
        self.number()  # the error code
        return None if is_last else kind

    def modified(self) -> int:
        """Return the zxid of the last change in a Stat."""
        return int(_STAT.unpack(self._bytes(_STAT.size))[1])


class _Request(NamedTuple):
    kind: int
    record: _Record
    call_ns: int
    synced_ns: int | None


class ZooKeeperConversation(SizedConversation):
    """One client of ZooKeeper. Requests and responses have numbers, so only missing ones are lost."""

    name = "zookeeper"
    max_message = 1 << 25

    def __init__(self, capture: CapturedTraffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._expects_greeting = [not joined, not joined]
        self._waiting: dict[int, _Request] = {}
        self._synced_ns: int | None = None

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        """Whether a client of ZooKeeper sent this payload. Each message begins with its size in four bytes."""
        if from_start:  # a ConnectRequest of 44 or 45 bytes, with protocol version 0
            return payload[:3] == b"\0\0\0" and payload[3:4] in (b"\x2c", b"\x2d") and payload[4:8] == b"\0\0\0\0"
        is_one_message = int.from_bytes(payload[:4], "big") + 4 == len(payload)
        return payload.startswith(_PING) or (is_one_message and _REQUEST.match(payload) is not None)

    def resumes(self, side: int, payload: bytes) -> bool:
        return len(payload) >= 12 and int.from_bytes(payload[:4], "big") + 4 == len(payload)

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        """Process a message from the packets ``first`` to ``last``. The first one of each side opens the session."""
        if self._expects_greeting[side]:
            self._expects_greeting[side] = False
        elif side == CLIENT:
            self._request(_Record(message), self.capture.time_ns(last))
        else:
            self._response(_Record(message), self.capture.time_ns(first))

    def _request(self, record: _Record, call_ns: int) -> None:
        """Keep a request that reads or changes data under its id (xid), with the time of the last ``sync``."""
        xid, kind = record.unpack(_REQUEST_HEADER)
        if kind == _SYNC:
            self._synced_ns = call_ns
        elif kind not in _HARMLESS:
            self._waiting[xid] = _Request(kind, record, call_ns, self._synced_ns)

    def _response(self, record: _Record, end_ns: int) -> None:
        xid, zxid, error = record.unpack(_REPLY_HEADER)
        if (request := self._waiting.pop(xid, None)) is not None:
            self._finish(request, None if error else record, end_ns, zxid, error)

    def _finish(self, request: _Request, response: _Record | None, end_ns: int, zxid: int, error: int) -> None:
        """Record a request's effects. Its outcome is OK, FAIL (certainly no effect) or INFO (unknown)."""
        kind, record, call_ns, synced_ns = request
        outcome = OK
        if kind in (_GET, _EXISTS):
            effects = _effects_of_read(request, response, error)
            call_ns = synced_ns or call_ns  # a read is only as fresh as the last sync
        elif (kind in (_SET, _DELETE) and error == _NO_NODE) or (kind in _CREATES and error == _NODE_EXISTS):
            # Such a refusal is a successful observation of whether the node exists.
            effects = _effects_of_refusal(kind, record)
        else:
            effects = (
                _effects_of_multi(record, response)
                if kind == _MULTI
                else _effects_of_change(kind, record, response, zxid)
            )
            if error:
                outcome = FAIL if error in _REFUSED else INFO
        self.record(f"request type {kind}", filter(_is_checked, effects), call_ns, end_ns, outcome)

    def close(self) -> None:
        for request in self._waiting.values():
            self.unanswered()
            self._finish(request, response=None, end_ns=request.call_ns, zxid=0, error=_CONNECTION_LOSS)
        self._waiting.clear()


def _is_checked(effect: Effect) -> bool:
    return isinstance(effect, BroadEffect) or not effect.key.startswith(_OWN_NODES)


def _effects_of_read(request: _Request, response: _Record | None, error: int) -> Iterator[Effect]:
    """Yield the value or the absence that a read shows. Without an earlier ``sync``, it may be stale."""
    path = request.record.path()
    late = request.synced_ns is None
    if error == _NO_NODE:
        yield ObservedEffect(READ, path, may_be_late=late, follows_sync=not late)
    elif request.kind == _GET and response is not None:
        yield ObservedEffect(
            READ, path, response.value(), version=response.modified(), may_be_late=late, follows_sync=not late
        )


def _effects_of_refusal(kind: int, request: _Record) -> Iterator[Effect]:
    """Yield what a change shows that failed because its node did, or did not, exist."""
    path = request.path()
    if kind not in _CREATES:
        yield ObservedEffect(READ, path)  # the node was absent
        return

    request.value()  # skip the data
    # A sequential node gets a suffix, so its refusal shows nothing about the requested path.
    if _parse_create_mode(kind, request) not in _SEQUENTIAL:
        yield ObservedEffect(EXISTS, path, found=True)


def _parse_create_mode(kind: int, request: _Record) -> int:
    """Read the rest of a CreateRequest after its data, and return its mode."""
    for _ in range(request.number()):  # the access rights
        request.number()  # permissions
        request.buffer()  # scheme
        request.buffer()  # id
    mode = request.number()
    if kind == _CREATE_TTL:
        request.number(size=8)  # the time to live
    if mode not in _CREATE_MODES:
        raise NotUnderstood
    return mode


def _effects_of_change(kind: int, request: _Record, response: _Record | None, zxid: int) -> Iterator[Effect]:
    """Read one create, set, delete or check from the request, and yield its effects.

    ``zxid`` is the version of a written value, or 0 if it has none.
    """
    path = request.path()
    if kind in _CREATES:
        value = request.value()
        mode = _parse_create_mode(kind, request)
        if response is not None:
            path = response.path()
        elif mode in _SEQUENTIAL:  # only the response has the digits at the end of its name
            paths_with_digits = (path + "0", path + ":")  # a range of keys: ":" follows "9"
            yield BroadEffect(Impact.UNKNOWN, paths_with_digits)
            return
        if mode not in _PERSISTENT or kind == _CREATE_CONTAINER:
            yield BroadEffect(Impact.EXPIRES, path)
        yield ObservedEffect(CAS, path, [None, value], version=zxid)
        return

    if kind == _SET:
        yield ObservedEffect(WRITE, path, request.value(), version=zxid)
    elif kind == _DELETE:
        yield ObservedEffect(DELETE, path)
    elif kind != _CHECK:
        raise NotUnderstood
    request.number()  # the expected version


def _effects_of_multi(request: _Record, response: _Record | None) -> Iterator[Effect]:
    """Yield the effects of a multi. If it failed, its header has no error, but all its results are errors."""
    while (kind := request.next_in_multi()) is not None:
        result_kind = None if response is None else response.next_in_multi()
        if result_kind == _ERROR:
            return
        yield from _effects_of_change(kind, request, response, 0)  # all have one zxid, so it orders none
        if response is not None and result_kind not in (_CREATE, _DELETE, _CHECK):
            response.modified()  # skip the Stat that the other results have
