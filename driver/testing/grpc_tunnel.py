"""Lets gRPC channels that are created on a client host connect from there.

grpcio opens its sockets on threads that all channels of a process share, so the caller's namespace means nothing to it.
Those threads stay on the router. A channel of a client host gets a proxy (HTTP CONNECT, RFC 9110, 9.3.6), which opens
the connection on that host, and passes on its bytes, its end and its reset.
"""

from __future__ import annotations

import contextlib
import functools
import os
import select
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from typing import Any

from raftmon.driver.testing.client_host import find_client_host, on_host, on_router
from raftmon.setup.topology import NODE_NET

_CHUNK_BYTES = 1 << 16
_RESET_AT_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER
_PROXY_OPTIONS = ("grpc.http_proxy", "grpc.enable_http_proxy")
_NO_PROXY_VARIABLE = "no_grpc_proxy"  # overrides no_proxy, which gRPC applies even to a channel's own proxy
_lock = threading.Lock()


@functools.cache
def tunnel_grpc() -> object:
    """Give the later channels of client hosts their proxy. Return a channel that keeps gRPC's threads on the router."""
    import grpc
    from grpc import _channel
    from grpc.aio import _channel as _async_channel

    for channel_class in (_channel.Channel, _async_channel.Channel):
        channel_class.__init__ = _with_proxy(channel_class.__init__)
    return grpc.insecure_channel("127.0.0.1:1")  # it is never used, so it never connects


def _with_proxy(initialize: Callable[..., None]) -> Callable[..., None]:
    @functools.wraps(initialize)
    def initialize_with_proxy(channel: object, target: str, options: Any, *arguments: Any, **keywords: Any) -> None:
        with _lock, contextlib.ExitStack() as stack:
            if (host := find_client_host()) is not None:
                others = (option for option in options or () if option[0] not in _PROXY_OPTIONS)
                options = (*others, ("grpc.http_proxy", _start_proxy(host)))
                stack.enter_context(_ignore_no_proxy())
            with on_router():
                initialize(channel, target, options, *arguments, **keywords)

    return initialize_with_proxy


@contextlib.contextmanager
def _ignore_no_proxy() -> Iterator[None]:
    """Exempt no address from the proxy of a channel that is created in the block."""
    original = os.environ.get(_NO_PROXY_VARIABLE)
    os.environ[_NO_PROXY_VARIABLE] = ""
    try:
        yield
    finally:
        if original is None:
            del os.environ[_NO_PROXY_VARIABLE]
        else:
            os.environ[_NO_PROXY_VARIABLE] = original


@functools.cache
def _start_proxy(host: str) -> str:
    """Start the proxy of a client host, and return its URL. It ends with the sandbox."""
    # gRPC may also connect on the caller's thread. Every host reaches this address of the router, past the monitor.
    address = f"{NODE_NET}.1.1"
    with on_router():
        listener = socket.create_server((address, 0))

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=_serve, args=(listener.accept()[0], host), daemon=True).start()

    threading.Thread(target=accept, name=f"grpc-proxy-{host}", daemon=True).start()
    return f"http://{address}:{listener.getsockname()[1]}"


def _serve(channel: socket.socket, host: str) -> None:
    """Serve one connection of a channel. Any failure resets both ends."""
    with channel, contextlib.ExitStack() as stack:
        ends = [channel]
        try:
            family, address = _read_target(channel)
            with on_host(host):
                server = stack.enter_context(socket.socket(family))
            ends.append(server)
            for end in ends:
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            _connect(server, address, channel)
            channel.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
            _copy_both_ways(channel, server)
        except (OSError, ValueError):
            for end in ends:
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_AT_CLOSE)


def _read_target(channel: socket.socket) -> tuple[int, Any]:
    """Return the family and the address of ``CONNECT HOST:PORT HTTP/1.0``."""
    request = b""
    while not request.endswith(b"\r\n\r\n"):
        if not (data := channel.recv(_CHUNK_BYTES)) or len(request) > _CHUNK_BYTES:
            raise ConnectionAbortedError
        request += data
    _method, target, *_ = request.decode().split()
    name, _, port = target.rpartition(":")
    family, *_, address = socket.getaddrinfo(name.strip("[]"), int(port), type=socket.SOCK_STREAM)[0]
    return family, address


def _connect(server: socket.socket, address: Any, channel: socket.socket) -> None:
    """Connect, unless the channel gives up first."""
    server.setblocking(False)
    with contextlib.suppress(BlockingIOError):
        server.connect(address)
    events = select.poll()
    events.register(channel, select.POLLIN)
    events.register(server, select.POLLOUT)
    if channel.fileno() in dict(events.poll()) or server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise ConnectionAbortedError
    server.setblocking(True)


def _copy_both_ways(first: socket.socket, second: socket.socket) -> None:
    """Pass on bytes until one end closes. A direction that is stalled does not hold up the other."""
    other = {first: second, second: first}
    unsent = {first: b"", second: b""}
    while True:
        events = select.poll()
        for end in other:
            events.register(end, (select.POLLOUT if unsent[end] else 0) | (0 if unsent[other[end]] else select.POLLIN))
        ready = dict(events.poll())
        for end in other:
            event = ready.get(end.fileno(), 0)
            if event & select.POLLOUT:
                unsent[end] = unsent[end][end.send(unsent[end], socket.MSG_DONTWAIT) :]
            if event & ~select.POLLOUT:
                if not (data := end.recv(_CHUNK_BYTES)):
                    return
                unsent[other[end]] += data
