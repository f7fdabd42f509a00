"""gRPC on one socket and in the caller's thread, for the many short connections of a search.

A channel of the package ``grpcio`` costs several times as much CPU time, and its threads wake up while it is idle. It
also keeps a stream open when the server announces its end, so a member that stops would wait 6 s.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from collections.abc import Callable, Iterator
from typing import Any
from urllib.parse import unquote

import grpc
import hpack

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GOAWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM, _ACK, _END_HEADERS = 1, 1, 4
_HEAD, _SETTING = struct.Struct(">BHBBI"), struct.Struct(">HI")  # a frame's length has three bytes
_INITIAL_WINDOW_SIZE = 4
_FIRST_WINDOW, _LARGEST_WINDOW, _LARGEST_FRAME = 65535, 2**31 - 1, 16384
_PREFIX_BYTES = 5  # of each message: whether it is compressed, and its length
_CONNECT_S = 0.5
_CODES = {str(code.value[0]): code for code in grpc.StatusCode}


class CallFailed(grpc.RpcError):  # type: ignore[misc]
    """A call ended with an error. It has the methods of the errors of ``grpcio``."""

    def __init__(self, code: grpc.StatusCode, details: str) -> None:
        self.code, self.details = lambda: code, lambda: details


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return _HEAD.pack(0, len(payload), kind, flags, stream) + payload


def _headers(method: str, timeout_s: float | None) -> bytes:
    fields = {
        ":method": "POST",
        ":scheme": "http",
        ":path": method,
        ":authority": "etcd",
        "te": "trailers",
        "content-type": "application/grpc",
        **({"grpc-timeout": f"{timeout_s * 1000:.0f}m"} if timeout_s else {}),
    }
    return "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items()).encode()


class _Connection:
    """HTTP/2 with one stream at a time. The server may send 2 GB. Raises OSError."""

    def __init__(self, address: tuple[str, int]) -> None:
        self.socket = socket.create_connection(address, _CONNECT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.ending = False
        """Whether the server has announced its end."""
        self._fields = hpack.Decoder()
        self._stream, self._received = -1, bytearray()
        self._initial = self._window = self._stream_window = _FIRST_WINDOW  # what the server takes
        self._unsent = _PREFACE + _frame(_SETTINGS, 0, 0, _SETTING.pack(_INITIAL_WINDOW_SIZE, _LARGEST_WINDOW))
        self._unsent += _frame(_WINDOW_UPDATE, 0, 0, (_LARGEST_WINDOW - _FIRST_WINDOW).to_bytes(4))

    def exchange(self, headers: bytes, body: bytes, deadline: float | None) -> Iterator[bytes | dict[str, str]]:
        """Yield the parts of a response's body, then its last header fields. Without a deadline, it is a stream."""
        self._stream, self._stream_window = self._stream + 2, self._initial
        self._unsent += _frame(_HEADERS, _END_HEADERS, self._stream, headers)
        while deadline is not None or not self.ending:
            while (size := min(len(body), self._window, self._stream_window, _LARGEST_FRAME)) > 0:
                last = size == len(body) and deadline is not None
                self._unsent += _frame(_DATA, _END_STREAM if last else 0, self._stream, body[:size])
                body, self._window, self._stream_window = body[size:], self._window - size, self._stream_window - size
            kind, flags, stream, payload = self._next_frame(deadline)
            if kind == _HEADERS:
                fields: dict[Any, Any] = dict(self._fields.decode(payload))
                if flags & _END_STREAM:
                    yield fields
                    return
            elif kind == _DATA:
                yield payload
            elif stream in (0, self._stream):
                self._control(kind, flags, stream, payload)
        raise ConnectionError("the server ends")

    def _next_frame(self, deadline: float | None) -> tuple[int, int, int, bytes]:
        received = self._received
        while len(received) < (end := _HEAD.size + int.from_bytes(received[:3])):
            self.socket.settimeout(None if deadline is None else max(deadline - time.monotonic(), 1e-6))
            if self._unsent:
                self.socket.sendall(self._unsent)
                self._unsent = b""
            if not (more := self.socket.recv(1 << 16)):
                raise ConnectionError("the connection was closed")
            received += more
        _, _, kind, flags, stream = _HEAD.unpack_from(received)
        payload = bytes(received[_HEAD.size : end])
        del received[:end]
        return kind, flags, stream, payload

    def _control(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        if kind == _PING and not flags & _ACK:
            self._unsent += _frame(_PING, _ACK, 0, payload)
        elif kind == _SETTINGS and not flags & _ACK:
            initial = dict(_SETTING.iter_unpack(payload)).get(_INITIAL_WINDOW_SIZE, self._initial)
            self._initial, self._stream_window = initial, self._stream_window + initial - self._initial
            self._unsent += _frame(_SETTINGS, _ACK, 0)
        elif kind == _WINDOW_UPDATE and stream:
            self._stream_window += int.from_bytes(payload)
        elif kind == _WINDOW_UPDATE:
            self._window += int.from_bytes(payload)
        elif kind == _GOAWAY:
            self.ending = True
        elif kind == _RESET:
            raise ConnectionError("the server has reset the call")


class PlainChannel:
    """A channel to ``target`` (``IP:port``) on which stubs make calls with one response, one at a time.

    It connects for a call if it has no connection. Close it while it is idle: it reads only during a call, and a server
    that stops waits for each connection.
    """

    def __init__(self, target: str) -> None:
        address, _, port = target.rpartition(":")
        self._address = (address, int(port))
        self._connection: _Connection | None = None

    def close(self) -> None:
        """Close the connection. The call of another thread fails."""
        connection, self._connection = self._connection, None
        if connection is not None:
            with contextlib.suppress(OSError), connection.socket:
                connection.socket.shutdown(socket.SHUT_RDWR)

    def responses(self, method: str, request: bytes, timeout_s: float | None = None) -> Iterator[bytes]:
        """Yield the responses to a request. Raises CallFailed.

        A call without a timeout lasts until the server announces its end.
        """
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        try:
            connection = self._connection = self._connection or _Connection(self._address)
        except OSError as error:
            raise CallFailed(grpc.StatusCode.UNAVAILABLE, f"failed to connect: {error}") from error
        body, held, status = len(request).to_bytes(_PREFIX_BYTES) + request, bytearray(), None
        try:
            for part in connection.exchange(_headers(method, timeout_s), body, deadline):
                if isinstance(part, dict):
                    status = part
                    break
                held += part
                while len(held) >= (end := _PREFIX_BYTES + int.from_bytes(held[1:_PREFIX_BYTES])):
                    yield bytes(held[_PREFIX_BYTES:end])
                    del held[:end]
        except OSError as error:
            late = isinstance(error, TimeoutError)
            raise CallFailed(grpc.StatusCode["DEADLINE_EXCEEDED" if late else "UNAVAILABLE"], str(error)) from error
        finally:
            if status is None or connection.ending:
                self.close()
        assert status is not None
        if (code := _CODES.get(status.get("grpc-status", ""), grpc.StatusCode.UNKNOWN)) is not grpc.StatusCode.OK:
            raise CallFailed(code, unquote(status.get("grpc-message", "")))

    def unary_unary(
        self,
        method: str,
        request_serializer: Callable[[Any], bytes],
        response_deserializer: Callable[[bytes], Any],
        **_: Any,
    ) -> Callable[..., Any]:
        """Return the function of a stub's method. It sends no metadata."""

        def call(request: Any, timeout: float, **_: Any) -> Any:
            (response,) = self.responses(method, request_serializer(request), timeout)
            return response_deserializer(response)

        return call

    def unary_stream(self, *_: Any, **__: Any) -> None:
        """Leave out a stub's method with a stream."""

    stream_stream = unary_stream
