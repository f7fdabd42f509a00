"""Connects a Maelstrom node's stdin and stdout to TCP: ``bridge.py NAME n1=ADDRESS,... PROGRAM [ARGUMENT ...]``.

Messages between nodes are sent as they are, one per line. A client sends ``{"id": 1, "body": ...}``, and receives the
node's reply in the same form. This script needs only the standard library.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import json
import re
import socket
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

CLIENT_PORT = 7000
PEER_PORT = 7001

_MAX_LINE_BYTES = 1 << 26
_MAX_QUEUED_LINES = 10_000
_CONNECT_S = 0.5
_UNACKNOWLEDGED_MS = 2000
"""After this time a connection is given up, so that TCP's backoff does not prolong a partition."""
_CLIENT_NUMBERS = 10**7
_SHOWN_BYTES = 200


class ProtocolError(Exception):
    """The node wrote a line that cannot be delivered."""


def _encode(message: Mapping[str, Any]) -> bytes:
    return json.dumps(message).encode() + b"\n"


class Bridge:
    """Routes the messages of the node ``name``. ``addresses`` has all nodes, in the same order on each of them."""

    def __init__(self, name: str, addresses: Mapping[str, str], node_input: asyncio.StreamWriter) -> None:
        self._name = name
        self._addresses = addresses
        self._names = list(addresses)
        self._node_input = node_input
        self._outgoing = {peer: asyncio.Queue[bytes](_MAX_QUEUED_LINES) for peer in addresses if peer != name}
        self._clients: dict[str, Callable[[dict[str, Any]], object]] = {}
        # After a restart, a reply to an earlier client must not reach a new one.
        self._numbers = itertools.count(int(time.monotonic() * 1000) % _CLIENT_NUMBERS)

    def _add_client(self, receive: Callable[[dict[str, Any]], object]) -> str:
        """Return a new client's name. Any node may reply to it, so its number encodes its bridge."""
        client = f"c{next(self._numbers) * len(self._names) + self._names.index(self._name)}"
        self._clients[client] = receive
        return client

    def route(self, line: bytes) -> None:
        """Pass a message on towards its destination. Raises ProtocolError."""
        try:
            message = json.loads(line)
            destination = str(message["dest"])
            body = dict(message["body"])
        except (ValueError, KeyError, TypeError, RecursionError) as error:
            raise ProtocolError(f"{line[:_SHOWN_BYTES]!r} is not a Maelstrom message: log to stderr") from error

        # ``home`` is the node whose bridge delivers the message. A client's number encodes it.
        home = destination
        if re.fullmatch(r"c\d+", destination):
            home = self._names[int(destination[1:]) % len(self._names)]

        if home in self._outgoing:
            with contextlib.suppress(asyncio.QueueFull):
                self._outgoing[home].put_nowait(line)
        elif home != self._name:
            raise ProtocolError(f"{destination} is not a node, and Maelstrom's services are not available")
        elif destination == self._name:
            self._node_input.write(line)
        elif destination in self._clients:
            self._clients[destination](body)

    async def serve(self) -> None:
        """Initialize the node, and then exchange messages with peers and clients."""
        initialized = asyncio.Event()
        client = self._add_client(lambda _body: initialized.set())
        self._submit(client, {"type": "init", "msg_id": 1, "node_id": self._name, "node_ids": self._names})
        print("raftmon: sent init; clients can connect after init_ok", file=sys.stderr)
        await initialized.wait()

        for handle, port in ((self._serve_peer, PEER_PORT), (self._serve_client, CLIENT_PORT)):
            await asyncio.start_server(handle, self._addresses[self._name], port, limit=_MAX_LINE_BYTES)
        await asyncio.gather(*map(self._send_to, self._outgoing))

    def _submit(self, client: str, body: Mapping[str, Any]) -> None:
        self._node_input.write(_encode({"id": body["msg_id"], "src": client, "dest": self._name, "body": body}))

    async def _send_to(self, peer: str) -> NoReturn:
        """Send the peer's queue. Messages for an unreachable peer are lost, as in Maelstrom's partitions."""
        queue = self._outgoing[peer]
        writer = None
        while True:
            line = await queue.get()
            try:
                if writer is None or writer.is_closing():
                    connecting = asyncio.open_connection(self._addresses[peer], PEER_PORT)
                    _, writer = await asyncio.wait_for(connecting, _CONNECT_S)
                    connection = writer.get_extra_info("socket")
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, _UNACKNOWLEDGED_MS)
                writer.write(line)
                await writer.drain()
            except OSError:
                writer = None
                while not queue.empty():
                    queue.get_nowait()

    async def _serve_peer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while (line := await reader.readline()).endswith(b"\n"):
                with contextlib.suppress(ProtocolError):  # a packet rule has damaged the line
                    self.route(line)
                await self._node_input.drain()

    async def _serve_client(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass a client's requests to the node, and return the first reply to each, until the client disconnects."""
        awaited_id: int | None = None

        def receive(body: dict[str, Any]) -> None:
            nonlocal awaited_id
            # Several nodes may reply to one request.
            if awaited_id is not None and body.get("in_reply_to") == awaited_id:
                writer.write(_encode({"id": awaited_id, "body": body}))
                awaited_id = None

        client = self._add_client(receive)
        with contextlib.suppress(OSError), contextlib.closing(writer):
            while (line := await reader.readline()).endswith(b"\n"):
                request = json.loads(line)
                awaited_id = request["id"]
                self._submit(client, {**request["body"], "msg_id": awaited_id})
                await self._node_input.drain()
        del self._clients[client]


async def run_node(name: str, addresses: Mapping[str, str], argv: Sequence[str]) -> int:
    """Run the node until it ends or breaks the protocol, and return the exit status."""
    pipe = asyncio.subprocess.PIPE
    node = await asyncio.create_subprocess_exec("env", *argv, stdin=pipe, stdout=pipe, limit=_MAX_LINE_BYTES)
    assert node.stdin is not None
    assert node.stdout is not None
    bridge = Bridge(name, addresses, node.stdin)

    async with asyncio.TaskGroup() as tasks:
        serving = tasks.create_task(bridge.serve())
        try:
            while line := await node.stdout.readline():
                if line.strip():
                    bridge.route(line)
        except ProtocolError as error:
            print(f"raftmon: {error}", file=sys.stderr)
            with contextlib.suppress(ProcessLookupError):
                node.kill()
            await node.wait()
            return 1
        finally:
            serving.cancel()
    return await node.wait()


if __name__ == "__main__":
    own_name, members, *command = sys.argv[1:]
    sys.exit(asyncio.run(run_node(own_name, dict(member.split("=") for member in members.split(",")), command)))
