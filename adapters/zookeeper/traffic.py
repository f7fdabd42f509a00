"""Follows clients of ZooKeeper in a capture (``zookeeper.jute``; ``Record`` and ``ZooDefs`` of ZooKeeper's source).

A read may be late, unless its client sent ``sync`` before it. Its interval then begins with the ``sync``.
"""

from __future__ import annotations

import re
import struct
from typing import Any, NamedTuple

from raftmon.driver.analysis.captures.conversation import CLIENT, SizedConversation
from raftmon.driver.analysis.captures.operations import (
    CAS,
    DELETE,
    EXISTS,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    ObservedEffect,
    text,
)
from raftmon.driver.analysis.captures.reader import Traffic
from raftmon.monitor.packets.tcp_table import Flow
from raftmon.monitor.raft.codecs.protobuf import Malformed

_CREATES = frozenset((1, 15, 19, 21))  # create, create2, createContainer, createTTL
_DELETE, _EXISTS, _GET, _SET, _SYNC, _CHECK, _MULTI = 2, 3, 4, 5, 9, 13, 14
_KNOWN = _CREATES | {_DELETE, _EXISTS, _GET, _SET, _SYNC, _MULTI}
_NO_NODE, _NODE_EXISTS = -101, -110
_UNCERTAIN = frozenset((-4, -7, -112, -118, -1, -2, -3))  # connection loss, timeout, expired, moved, system errors
_STAT = struct.Struct(">qqqqiiiqiiq")
_SEQUENTIAL = frozenset((2, 3, 6))
_REQUEST = re.compile(rb"\x00...[\x00-\x7f]...\x00\x00\x00[\x01-\x0f]\x00\x00../", re.DOTALL)  # size, xid, type, path
_PING = b"\x00\x00\x00\x08\xff\xff\xff\xfe\x00\x00\x00\x0b"


class _Record:
    """Reads the fields of a record one after the other."""

    def __init__(self, raw: bytes) -> None:
        self._raw, self._offset = raw, 0

    def _bytes(self, size: int) -> bytes:
        start, self._offset = self._offset, self._offset + size
        if size < 0 or self._offset > len(self._raw):
            raise Malformed("a record ends early")
        return self._raw[start : self._offset]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self._bytes(size), "big", signed=True)

    def buffer(self) -> bytes | None:
        size = self.number()
        return None if size < 0 else self._bytes(size)

    def path(self) -> str:
        return text(self.buffer()) or ""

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

    name, max_message = "zookeeper", 1 << 25

    def __init__(self, capture: Traffic, client: Flow, server: Flow, *, joined: bool) -> None:
        super().__init__(capture, client, server, joined=joined)
        self._greeting = [not joined, not joined]
        self._waiting: dict[int, _Request] = {}
        self._synced_ns: int | None = None

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        if from_start:  # a ConnectRequest of 44 or 45 bytes, with protocol version 0
            return payload[:3] == b"\0\0\0" and payload[3:4] in (b"\x2c", b"\x2d") and payload[4:8] == b"\0\0\0\0"
        whole = int.from_bytes(payload[:4], "big") + 4 == len(payload)
        return payload.startswith(_PING) or (whole and _REQUEST.match(payload) is not None)

    def resumes(self, side: int, payload: bytes) -> bool:
        return len(payload) >= 12 and int.from_bytes(payload[:4], "big") + 4 == len(payload)

    def take(self, side: int, message: Any, first: Any, last: Any) -> None:
        if self._greeting[side]:
            self._greeting[side] = False
        elif side == CLIENT:
            self._request(_Record(message), self.capture.time_ns(last))
        else:
            self._response(_Record(message), self.capture.time_ns(first))

    def _request(self, record: _Record, call_ns: int) -> None:
        xid, kind = record.number(), record.number()
        if xid > 0 and kind in _KNOWN:
            if kind == _SYNC:
                self._synced_ns = call_ns
            self._waiting[xid] = _Request(kind, record, call_ns, self._synced_ns)

    def _response(self, record: _Record, end_ns: int) -> None:
        xid, zxid, error = record.number(), record.number(8), record.number()
        request = self._waiting.pop(xid, None)
        if request is None:
            return
        if request.kind != _MULTI:
            self._operation(request, record, end_ns, zxid, error)
            return
        while True:  # its operations happen at the same time. The zxid is that of all, and so orders none
            kind, is_last, _ = request.record.number(), request.record.number(1), request.record.number()
            if is_last or kind not in _KNOWN | {_CHECK}:
                return
            if kind == _CHECK:
                request.record.path(), request.record.number()
            else:
                self._operation(request._replace(kind=kind), None, end_ns, 0, error)

    def _operation(self, request: _Request, response: _Record | None, end_ns: int, zxid: int, error: int) -> None:
        kind, record, call_ns, synced_ns = request
        if kind == _SYNC:
            return
        outcome = OK if not error else INFO if error in _UNCERTAIN else FAIL
        path, version = record.path(), zxid if outcome == OK else 0
        late = synced_ns is None
        begin_ns = call_ns if synced_ns is None else synced_ns
        effect: ObservedEffect | None = None
        if kind in _CREATES:
            value = text(record.buffer())
            for _ in range(record.number()):  # the access rights
                record.number(), record.buffer(), record.buffer()
            flags = record.number()
            if flags in _SEQUENTIAL:  # the response has its name
                if response is None or error:
                    return
                path = response.path()
            if flags:
                self.observed.may_vanish(path, call_ns)
            if error == _NODE_EXISTS:
                effect, outcome = ObservedEffect(EXISTS, path, found=True), OK
            else:
                effect = ObservedEffect(CAS, path, [None, value], version=version)
        elif error == _NO_NODE:
            is_read = kind in (_GET, _EXISTS)
            effect, outcome = ObservedEffect(READ, path, may_be_late=is_read and late), OK
            call_ns = begin_ns if is_read else call_ns
        elif kind == _SET:
            effect = ObservedEffect(WRITE, path, text(record.buffer()), version=version)
        elif kind == _DELETE:
            effect = ObservedEffect(DELETE, path)
        elif kind == _GET and outcome == OK and response is not None:
            value = text(response.buffer())
            effect, call_ns = ObservedEffect(READ, path, value, version=response.modified(), may_be_late=late), begin_ns
        if effect is not None:
            self.observed.add(self.client, effect, call_ns, end_ns, outcome)

    def close(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for request in waiting.values():
            self.unanswered()
            if request.kind in _CREATES | {_DELETE, _SET}:
                self._operation(request, None, request.call_ns, 0, -4)
