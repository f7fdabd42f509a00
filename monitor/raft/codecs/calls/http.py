"""Takes single requests and responses out of HTTP/1 connections (RFC 9112). A dropped one resets its connection."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from raftmon.monitor.raft.codecs.call_editor import CallEditor, CallFailure, Piece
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
        self._request_was_head = False
        self._header_awaiting_body = b""  # the header of a request whose body waits for "100 Continue"

    def measure(self, forth: bool, data: bytearray, progress: UnitProgress) -> int | None:
        """Return the size of the first request (if ``forth``) or response, or None if more bytes are needed."""
        if forth and self._header_awaiting_body:
            return _measure_body(self._header_awaiting_body, data, 0, progress)
        if data[:1].isspace():
            return len(data) - len(data.lstrip())  # white space between messages is a unit of its own

        end = data.find(b"\r\n\r\n", 0, _MAX_HEAD)
        if end < 0:
            if len(data) >= _MAX_HEAD or not data[:1].isupper():
                raise Malformed("no HTTP header where one must be")
            return None

        head = bytes(data[:end]).lower()
        if head.startswith(b"http/1.1 101") or b"text/event-stream" in head:
            raise Malformed("the connection continues with another protocol")

        body_start = end + len(b"\r\n\r\n")
        if _expects_continue(head) or _WITHOUT_BODY.match(head) or (not forth and self._request_was_head):
            return body_start
        return _measure_body(head, data, body_start, progress)

    def may_be_endless(self, start: bytearray) -> bool:
        """Whether the unit states no length."""
        head = self._header_awaiting_body or bytes(start[:_MAX_HEAD]).partition(b"\r\n\r\n")[0].lower()
        return _LENGTH.search(head) is None

    def detach(self, forth: bool, unit: bytes, *, editable: bool, is_message: bool) -> Piece:
        """Return the unit unchanged. Of a request (``forth``), remember what decides the size of the next units."""
        if forth:
            head = unit[:_MAX_HEAD].partition(b"\r\n\r\n")[0].lower()
            self._request_was_head = head.startswith(b"head ")
            self._header_awaiting_body = head if _expects_continue(head) else b""
        return Piece(unit, 0)

    def fail(self, piece: Piece) -> CallFailure:
        return CallFailure(reset=True)


def _expects_continue(head: bytes) -> bool:
    return b"\r\nexpect: 100-continue" in head


def _measure_body(head: bytes, data: bytearray, start: int, progress: UnitProgress) -> int | None:
    """Return the end of the body that begins at ``start``, or None if it is not known yet. ``head`` is lower case."""
    if _CHUNKED.search(head):
        return _measure_chunks(data, progress.resume or start, progress)
    if length := _LENGTH.search(head):
        return start + int(length[1])
    if not head.startswith(b"http/"):
        return start  # a request without a length has no body

    # The body ends with the connection. If it is JSON, its end is known earlier.
    if data[start : start + 1] != b"{":
        return None
    progress.resume = progress.resume or JsonEnd()
    end: int = progress.resume.feed(data, start)
    return None if end < 0 else end


def _measure_chunks(data: bytearray, start: int, progress: UnitProgress) -> int | None:
    """Return the end of a chunked body, or None if it is incomplete. ``progress`` keeps the next chunk's offset."""
    while (line_end := data.find(b"\r\n", start)) >= 0:
        digits = _CHUNK_SIZE.match(bytes(data[start:line_end]))
        if digits is None:
            raise Malformed("no chunk header where one must be")
        size = int(digits[0], 16)
        if not size:  # the last chunk, which is followed by trailers and an empty line
            end = data.find(b"\r\n\r\n", line_end)
            return None if end < 0 else end + 4
        start = line_end + size + 4  # with the line ends before and after the chunk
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
