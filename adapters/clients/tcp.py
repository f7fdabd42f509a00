"""TCP connections to one node, for clients that implement a protocol themselves. Each request is sent once."""

from __future__ import annotations

import contextlib
import math
import socket
import time
from abc import ABC, abstractmethod
from typing import Any

import orjson

from raftmon.adapters.base import Definite, Indefinite, NoConnection


def open_connection(address: tuple[str, int], timeout_s: float) -> socket.socket:
    """Return a connection without Nagle's algorithm. Raises NoConnection, because nothing was sent."""
    try:
        connection = socket.create_connection(address, timeout_s)
    except OSError as error:
        raise NoConnection(f"no connection to {address[0]}, nothing was sent: {error}") from error
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def was_reset(connection: socket.socket | None) -> bool:
    """Whether an idle connection has got a reset, as after a power cut. A request on it could not be sent."""
    return connection is not None and connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != 0


def receive_bytes(connection: socket.socket, deadline: float) -> bytes:
    """Return the next bytes, at most 64 KiB. Raises OSError after ``deadline`` (``time.monotonic()``) or at the end."""
    left_s = deadline - time.monotonic()
    if left_s <= 0:
        raise TimeoutError("timed out")

    connection.settimeout(left_s)
    data = connection.recv(1 << 16)
    if not data:
        raise ConnectionResetError("the connection was closed")
    return data


class RequestClient(ABC):
    """Sends JSON requests to one node. Each response has the request's ``id``.

    It connects for the first request, and again after any failure. Subclasses define the protocol in ``_encode``,
    ``_next`` and ``_unasked``.
    """

    def __init__(self, address: tuple[str, int], timeout_s: float) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None
        self._buffer = b""
        self._last_id = 0

    def _encode(self, request: dict[str, Any]) -> bytes:
        return orjson.dumps(request)

    @abstractmethod
    def _next(self) -> dict[str, Any] | None:
        """Remove the next complete message from the buffer, and return it. None if there is none yet."""

    def _unasked(self, message: dict[str, Any]) -> bytes:
        """Return the reply to a message that is not a response. Empty for no reply."""
        return b""

    def _exchange(self, request: dict[str, Any], *, read: bool, max_wait_s: float = math.inf) -> dict[str, Any]:
        """Send one request, and return its response. Raises Definite or Indefinite. A failed ``read`` is Definite."""
        deadline = time.monotonic() + min(self._timeout_s, max_wait_s)
        if was_reset(self._socket):
            self.close()
        if self._socket is None:
            self._socket = open_connection(self._address, self._timeout_s)
            self._buffer = b""

        self._last_id += 1
        try:
            self._socket.sendall(self._encode({"id": self._last_id, **request}))
            while True:
                while (message := self._next()) is None:
                    self._buffer += receive_bytes(self._socket, deadline)
                if message.get("id") == self._last_id:
                    return message
                # The server sent this message by itself, and may expect a reply.
                if reply := self._unasked(message):
                    self._socket.sendall(reply)
        except (OSError, ValueError) as error:
            self.close()  # a late response must not be taken for that of the next request
            failure = Definite if read else Indefinite
            raise failure(f"sent, but no answer from {self._address[0]}: {error}") from error

    def close(self) -> None:
        """Close the connection."""
        if self._socket is not None:
            with contextlib.suppress(OSError):
                self._socket.close()
            self._socket = None
