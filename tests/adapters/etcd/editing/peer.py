"""A fake of etcd's peer port."""

import contextlib
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import orjson

from raftmon.adapters.etcd.codec.raftpb import encode_message
from raftmon.monitor.raft.message import KINDS

PROPOSAL = encode_message(KINDS.index("MsgProp"), 1, 2)


class Peer:
    """A member's peer port as far as the agent needs it: its members, its version, and what was posted to it."""

    def __init__(self, port: int = 0, member: int = 7) -> None:
        self.got: list[bytes] = []
        self.refuses: int | None = None
        self.led = threading.Event()  # without a leader a proposal is kept, and not answered
        self.members = {"n1": member}
        self.urls: dict[str, list[str]] = {}
        self.paths: list[str] = []  # of all requests
        self._open: list[Any] = []
        peer = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def setup(self) -> None:
                super().setup()
                peer._open.append(self.connection)

            def log_message(self, format: str, *args: Any) -> None:
                pass

            def _say(self, status: int, body: bytes = b"") -> None:
                self.send_response(status)
                self.send_header("X-Etcd-Cluster-Id", "c1")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def do_GET(self) -> None:
                peer.paths.append(self.path)
                members = [
                    {"name": name, "id": number, "peerURLs": peer.urls.get(name)}
                    for name, number in peer.members.items()
                ]
                self._say(200, orjson.dumps(members if self.path == "/members" else {"etcdserver": "3.5.0"}))

            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                peer.paths.append(self.path)
                if body.startswith(PROPOSAL):
                    peer.led.wait()
                if peer.refuses is not None and body != str(peer.refuses).encode():
                    self._say(403, b"cannot process message to mismatch member")
                    return
                peer.got.append(body)
                self._say(204)

        self._server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        self._server.daemon_threads = True
        self._server.handle_error = lambda *_: None  # an agent that is closed resets its connections
        self.port: int = self._server.server_address[1]
        self.address = ("127.0.0.1", self.port)
        threading.Thread(target=self._server.serve_forever, args=(0.002,), daemon=True).start()

    def die(self) -> None:
        self.led.set()
        self._server.shutdown()
        self._server.server_close()
        for one in self._open:
            with contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)


@contextlib.contextmanager
def started_again(peer: Peer, member: int = 7) -> Iterator[Peer]:
    """Another process at the same port."""
    peer.die()
    again = Peer(peer.port, member)
    try:
        yield again
    finally:
        again.die()
