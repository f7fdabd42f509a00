"""An HTTP/1.1 connection on which requests do not wait for the responses to earlier ones (RFC 9112, 9.3.2)."""

from __future__ import annotations

import re
import socket
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Generic, TypeVar

ACCEPTED = b"HTTP/1.1 204"
RESPONSE_BYTES = 65536
_MAX_PARTS_PER_WRITE = 512
_HEADER_END = b"\r\n\r\n"
_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d{1,9})\r\n", re.IGNORECASE)
_SERVER_BUFFER_BYTES = 4096
_PADDING = b"\r\nX-Padding: " + b"x" * _SERVER_BUFFER_BYTES + b"\r\n"

Token = TypeVar("Token")


class RefusedError(OSError):
    """The node answered, but did not accept the message."""

    @classmethod
    def of(cls, response: bytes) -> RefusedError:
        """Return the error with the status of a response, and the beginning of its body."""
        status_line, _, _ = response.partition(b"\r\n")
        _, _, body = response.partition(_HEADER_END)
        reason = status_line[len("HTTP/1.1 ") :] + b" " + body[:100]
        return cls(f"the node answered {reason.decode('utf-8', 'replace').strip()}")


class Pipeline(Generic[Token]):
    """No method waits. ``unanswered`` has a token for each request without a response, the oldest first."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.unanswered: deque[Token] = deque()
        self.fileno = connection.fileno
        self.close = connection.close
        self._connection = connection
        self._unsent: deque[memoryview] = deque()
        self._received = bytearray()

    @property
    def has_unsent(self) -> bool:
        """Whether ``write`` has something to do."""
        return bool(self._unsent)

    def add(self, token: Token, request: bytes, blocks: Iterable[bytearray]) -> None:
        """Queue a request, and further ``blocks`` of its body.

        After a response, etcd may wait for another byte from its socket although it has buffered the next request. So
        a request that follows an unanswered one is made larger than that buffer.
        """
        if self.unanswered and len(request) <= _SERVER_BUFFER_BYTES:
            request = request.replace(b"\r\n", _PADDING, 1)
        self.unanswered.append(token)
        self._unsent.append(memoryview(request))
        self._unsent.extend(memoryview(block) for block in blocks if block)

    def write(self) -> None:
        """Send as much as the socket takes. Raises OSError."""
        if not self._unsent:
            return
        try:
            written = self._connection.sendmsg(islice(self._unsent, _MAX_PARTS_PER_WRITE))
        except BlockingIOError:
            return
        while self._unsent and written >= len(self._unsent[0]):
            written -= len(self._unsent.popleft())
        if written:
            self._unsent[0] = self._unsent[0][written:]

    def read(self) -> Iterator[tuple[Token, RefusedError | None]]:
        """Yield the requests that were answered, each with its refusal if it has one. Raises OSError."""
        try:
            data = self._connection.recv(RESPONSE_BYTES)
        except BlockingIOError:
            return
        if not data:
            raise ConnectionResetError("it closed the connection")

        self._received += data
        while response := self._take_response():
            refusal = None if response.startswith(ACCEPTED) else RefusedError.of(response)
            yield self.unanswered.popleft(), refusal
        if len(self._received) > RESPONSE_BYTES:
            raise RefusedError("the node's response is too long")

    def _take_response(self) -> bytes | None:
        """Return the next response if it is complete. Raises RefusedError if the following ones cannot be found."""
        size = self._received.find(_HEADER_END)
        if size < 0:
            return None
        size += len(_HEADER_END)
        length = _CONTENT_LENGTH.search(self._received, 0, size)
        if not self.unanswered or not (length or self._received.startswith(ACCEPTED)):
            raise RefusedError.of(bytes(self._received))

        size += int(length[1]) if length else 0
        if size > len(self._received):
            return None
        response = bytes(self._received[:size])
        del self._received[:size]
        return response
