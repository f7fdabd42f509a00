"""A server that speaks a part of RESP, and can return values that were replaced."""

from __future__ import annotations

import contextlib
import socket
import ssl
import subprocess
import threading
from pathlib import Path


class SmallRedis:
    """SET and GET on a port of 127.0.0.1. With ``stale``, GET returns the value before the last SET."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.stale = False
        self._values: dict[bytes, list[bytes]] = {}
        self._tls = tls
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        if self._tls is not None:
            connection = self._tls.wrap_socket(connection, server_side=True)
        with connection, connection.makefile("rb") as requests:
            while line := requests.readline():
                words = []
                for _ in range(int(line[1:])):
                    size = int(requests.readline()[1:])
                    words.append(requests.read(size + 2)[:-2])
                connection.sendall(self._response(words))

    def _response(self, words: list[bytes]) -> bytes:
        if words[0] == b"SET":
            self._values.setdefault(words[1], []).append(words[2])
            return b"+OK\r\n"
        values = self._values.get(words[1])
        if not values:
            return b"$-1\r\n"
        value = values[-2 if self.stale else -1]
        return b"$%d\r\n%s\r\n" % (len(value), value)

    def close(self) -> None:
        self._listener.close()


def ask(client: socket.socket, *words: str) -> bytes:
    """Send a command, and return the response, which is one of the short ones above."""
    client.sendall(f"*{len(words)}\r\n".encode() + b"".join(b"$%d\r\n%s\r\n" % (len(w), w.encode()) for w in words))
    return client.recv(1 << 16)


def certificate(folder: Path) -> Path:
    """Make a certificate for 127.0.0.1, in one file with its key."""
    path = folder / "server.pem"
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-newkey",
            "rsa:2048",
            "-nodes",
            "-days",
            "2",
            "-subj",
            "/CN=127.0.0.1",
            "-keyout",
            folder / "key.pem",
            "-out",
            path,
        ],
        check=True,
        capture_output=True,
    )
    path.write_bytes(path.read_bytes() + (folder / "key.pem").read_bytes())
    return path
