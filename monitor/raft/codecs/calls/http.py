"""Takes single requests and responses out of HTTP/1 connections (RFC 9112). A dropped one resets its connection."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from raftmon.monitor.raft.codecs.call_editor import CallEditor, Failure, Piece
from raftmon.monitor.raft.codecs.framings import JsonEnd, UnitProgress
from raftmon.monitor.raft.codecs.protobuf import Malformed

REQUEST_START = re.compile(rb"(POST|PUT|GET|PATCH|DELETE|HEAD) /")

_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d{1,15})")
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:[^\r]*chunked")
_CHUNK_SIZE = re.compile(rb"[0-9a-fA-F]{1,8}")
_WITHOUT_BODY = re.compile(rb"http/1\.[01] (1\d\d|204|304)")
_MAX_HEAD = 64 << 10


class HttpEditor(CallEditor):
    """A connection is one lane, because responses follow in the order of the requests."""

    def __init__(self) -> None:
        self._answers_head = False
        self._expecting = b""  # the header of a request whose body waits for "100 Continue"

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        if forth and self._expecting:
            return _measure_body(self._expecting, data, 0, progress)
        if data[:1].isspace():
            return len(data) - len(data.lstrip())

        end = data.find(b"\r\n\r\n", 0, _MAX_HEAD)
        if end < 0:
            if len(data) >= _MAX_HEAD or not data[:1].isupper():
                raise Malformed("no HTTP header where one must be")
            return None

        head = bytes(data[:end]).lower()
        if head.startswith(b"http/1.1 101") or b"text/event-stream" in head:
            raise Malformed("the connection continues with another protocol")
        if _expects(head) or _WITHOUT_BODY.match(head) or (not forth and self._answers_head):
            return end + 4
        return _measure_body(head, data, end + 4, progress)

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        if forth:
            head = unit[:_MAX_HEAD].partition(b"\r\n\r\n")[0].lower()
            self._answers_head = head.startswith(b"head ")
            self._expecting = head if _expects(head) else b""
        return Piece(unit, 0, is_partial=forth and bool(self._expecting))

    def fail(self, piece: Piece) -> Failure:
        return Failure(reset=True)


def _expects(head: bytes) -> bool:
    return b"\r\nexpect: 100-continue" in head


def _measure_body(head: bytes, data: bytearray, start: int, progress: UnitProgress) -> int | None:
    if _CHUNKED.search(head):
        return _measure_chunks(data, progress.resume or start, progress)
    if length := _LENGTH.search(head):
        return start + int(length[1])
    if not head.startswith(b"http/"):
        return start

    # The body ends with the connection. If it is JSON, its end is known earlier.
    if data[start : start + 1] != b"{":
        return None
    progress.resume = progress.resume or JsonEnd()
    end: int = progress.resume.feed(data, start)
    return None if end < 0 else end


def _measure_chunks(data: bytearray, start: int, progress: UnitProgress) -> int | None:
    while (line_end := data.find(b"\r\n", start)) >= 0:
        digits = _CHUNK_SIZE.match(bytes(data[start:line_end]))
        if digits is None:
            raise Malformed("no chunk header where one must be")
        size = int(digits[0], 16)
        if not size:
            end = data.find(b"\r\n\r\n", line_end)
            return None if end < 0 else end + 4
        start = line_end + size + 4
        progress.resume = start
    return None


def choose_http(start: bytes) -> HttpEditor | None:
    """See ``ChooseEditor``."""
    return HttpEditor() if REQUEST_START.match(start) else None


HTTP_ROW: Mapping[str, Any] = {
    "begins": lambda start, _from_start: REQUEST_START.match(start) is not None,
    "why_not": "its messages are cut out of their streams, not changed in place",
    "calls": lambda: choose_http,
    "refuses": dict.fromkeys(("duplicate", "replay", "forge"), "a request has exactly one response"),
}
"""The common fields of all codecs over HTTP/1. With them, rules can drop, delay and hold single messages."""
