"""The control socket: JSON lines over a Unix socket that only its owner may use, for many clients at once."""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from raftmon.monitor.control.client import short_address
from raftmon.monitor.control.operations import Control
from raftmon.setup.errors import InputError, RaftmonError

_MAX_CLIENTS = 64
_LINE_BYTES = 8 << 20
_WATCH_S = 1.0
_SEND_BUFFER_BYTES = 8 << 20


class ControlServer:
    """Serves ``control`` on the socket ``path`` (mode 0600) until ``close``, each client on a thread of its own.

    Raises InputError if it cannot.
    """

    def __init__(self, path: Path, make_control: Callable[[], Control]) -> None:
        self._path = path
        self._make_control = make_control
        self._clients: dict[socket.socket, threading.Thread] = {}
        self._socket = _listen(path)
        self._ending = threading.Event()
        self._thread = threading.Thread(target=self._accept, name="control", daemon=True)

    def start(self) -> None:
        """Start answering requests."""
        self._thread.start()

    def close(self) -> None:
        """Stop answering requests, after the answers to those that were read, and remove the socket."""
        self._ending.set()
        clients = dict(self._clients)
        for connection in (self._socket, *clients):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RD)  # wakes the thread that waits for it, and lets it send its answer

        deadline = time.monotonic() + 2
        for thread in (self._thread, *clients.values()):
            if thread.is_alive():  # else it never began to answer
                thread.join(timeout=max(0, deadline - time.monotonic()))

        self._socket.close()
        with contextlib.suppress(OSError):
            self._path.unlink()

    def _accept(self) -> None:
        """Accept clients until the monitor ends, and serve each on its own thread. Other users are turned away."""
        control = self._make_control()
        threading.Thread(target=control.follow_scripts, args=(self._ending,), name="scripts", daemon=True).start()
        while not self._ending.is_set():
            try:
                client, _ = self._socket.accept()
            except OSError:  # it was closed, or there are too many open files
                self._ending.wait(0.1)
                continue
            if not _is_owner(client) or len(self._clients) >= _MAX_CLIENTS:
                client.close()
                continue

            thread = threading.Thread(target=self._serve, args=(control, client), name="control-client", daemon=True)
            self._clients[client] = thread
            thread.start()

    def _serve(self, control: Control, client: socket.socket) -> None:
        """Answer a client's requests until it disconnects, then end its subscriptions to messages."""
        subscriptions: list[Callable[[], Any]] = []  # the functions that end them
        try:
            with client:  # closed last: a client that waits for it knows that its subscriptions have ended
                try:
                    self._handle_requests(control, client, subscriptions)
                finally:
                    for end in subscriptions:
                        end()
        except OSError:  # the client is gone, or the monitor ends
            pass
        finally:
            del self._clients[client]

    def _handle_requests(self, control: Control, client: socket.socket, subscriptions: list[Callable[[], Any]]) -> None:
        """Respond to each line until the client closes, or sends a line that is too long."""

        def send(response: dict[str, Any]) -> None:
            client.sendall(orjson.dumps(response, default=str) + b"\n")

        with client.makefile("rb") as lines:
            while (line := lines.readline(_LINE_BYTES)) and len(line) < _LINE_BYTES:
                response, watches = _answer(control, line, client, subscriptions)
                if response is not None:
                    send(response)
                while watches and not self._ending.wait(_WATCH_S):  # "watch" repeats the counters from now on
                    send({**(response or {}), "result": control.stats()})


def _answer(
    control: Control, line: bytes, client: socket.socket, subscriptions: list[Callable[[], Any]]
) -> tuple[dict[str, Any] | None, bool]:
    """Return the answer to a request, None if it was sent already, and whether the client watches the counters."""
    request_id: Any = None
    try:
        request = orjson.loads(line)
        if not isinstance(request, dict):
            raise InputError("a request is one JSON object on one line")
        request_id = request.get("id")
        if request.get("op") == "take":
            # The connection becomes a stream of messages. The queue loop writes them, and must never block.
            if subscriptions:
                raise InputError("this connection already receives messages: take messages on a new one")
            client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
            subscriptions.append(
                control.take(request, lambda line: client.send(line, socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL))
            )
            return None, False
        return {"id": request_id, "ok": True, "result": control.answer(request)}, request.get("op") == "watch"
    except orjson.JSONDecodeError as error:
        failure: RaftmonError = InputError(f"that is not JSON: {error}")
    except RaftmonError as error:
        failure = error
    except Exception as error:
        failure = RaftmonError(f"the monitor failed on this: {error!r}")
    return {"id": request_id, "ok": False, "error": str(failure), "status": failure.exit_status}, False


def _is_owner(connection: socket.socket) -> bool:
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, user, _ = struct.unpack("3i", credentials)
    return user in (os.geteuid(), 0)


def _listen(path: Path) -> socket.socket:
    """Return a listening Unix socket at ``path`` that only its owner can use. Raises InputError."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    old_umask = os.umask(0o177)
    try:
        with short_address(path) as address:
            path.unlink(missing_ok=True)
            listener.bind(address)
        listener.listen(_MAX_CLIENTS)
    except OSError as error:
        listener.close()
        advice = "choose a folder that can hold sockets, for a run with --store"
        raise InputError(f"cannot make the control socket {path}: {error.strerror}; {advice}") from error
    finally:
        os.umask(old_umask)
    return listener
