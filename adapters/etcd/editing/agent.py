"""Delivers Raft messages to etcd nodes from the router, through ``POST /raft``, as a peer would.

Its connections come from the router's own namespace and addresses, so they pass neither the queue nor any rule. What it
sends cannot be mistaken for traffic between nodes. It never makes the loop wait.
"""

from __future__ import annotations

import contextlib
import heapq
import http.client
import ipaddress
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import orjson

from raftmon.adapters.etcd.codec.raftpb import encode_message
from raftmon.adapters.etcd.editing.handshakes import Handshakes, read_handshakes
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor import cpu
from raftmon.monitor.raft.message import KINDS, RaftMessage
from raftmon.monitor.rules.actions.kinds import Forge
from raftmon.setup.topology import Link

ETCD_PEER_PORT = 2380
_MAX_WAITING = 10_000
_END_S = 3.0
_REREAD_S = 2.0  # between two readings of a capture that lacks a node
_TIMEOUT_S = 2.0
_SNAPSHOT_TIMEOUT_S = 60.0  # the node responds when the database is on its disk
_RESPONSE_BYTES = 65536
_ACCEPTED = b"HTTP/1.1 204"
_PROPOSAL = bytes([8, KINDS.index("MsgProp")])  # the beginning of a raftpb.Message of this type
_MOST_PROPOSALS = 100  # waiting for a leader; with more, the oldest is given up
__all__ = ["ETCD_PEER_PORT", "EtcdPeers", "PostAgent", "copy_message", "encode_message", "forged_message"]


Make = Callable[[Mapping[str, int]], bytes | None]
"""Creates a raftpb.Message when the nodes' ids are known. Returns None if an id of its two ends is missing."""


class RefusedError(OSError):
    """The node answered, but did not accept the message."""


class UnknownMemberError(OSError):
    """The id of a message's sender or receiver is unknown."""


class NoMemberListError(OSError):
    """The server does not list its members, as etcd does."""


class EtcdPeers:
    """Posts messages to nodes, by name -> (address, port), on one connection each. It is for a single thread.

    ``capture`` is the recording of the nodes' packets, which shows the ports and ids of servers other than etcd.
    """

    def __init__(self, peers: Mapping[str, tuple[str, int]], capture: Path | None = None) -> None:
        self._capture = capture
        self._handshakes = Handshakes()
        self._next_reading_s = 0.0
        self._peers = dict(peers)
        self._sockets: dict[str, socket.socket] = {}
        self._proposals: deque[socket.socket] = deque()
        self._contacted: set[str] = set()
        self._headers = b""
        self._knows_all_ids = False
        self.ids: dict[str, int] = {}

    def post(self, target: str, make: bytes | Make, database: SnapshotDatabase | None = None) -> None:
        """Send a raftpb.Message, and return when the node has accepted it. Raises OSError.

        ``make`` is the message, or a function that gets the nodes' ids. A node without a leader keeps a forwarded
        proposal until there is one, and accepts all other messages in the meantime. So this does not wait for the
        response to a proposal. ``database`` follows a MsgSnap.
        """
        was_contacted = target in self._contacted
        self._contacted.add(target)
        try:
            self._post(target, make, database)
        except (ConnectionError, RefusedError):
            if not was_contacted:
                raise
            # The node was restarted since, perhaps as another member, so learn its ids again.
            self._knows_all_ids = False
            self._post(target, make, database)

    def learn(self, target: str) -> None:
        """Request the cluster's id, its version and its members' ids, until all are known. Raises OSError."""
        if self._knows_all_ids:
            return

        try:
            self._request_members(target)
        except (ConnectionError, NoMemberListError) as error:
            recorded = self._find_handshakes()
            address, presumed_port = self._peers[target]
            port = recorded.ports.get(target)
            if port is None or (port == presumed_port and isinstance(error, ConnectionError)):
                raise
            self._peers[target] = (address, port)
            self._adopt(recorded.ids, recorded.cluster, recorded.version)

    def _find_handshakes(self) -> Handshakes:
        is_complete = len(self._handshakes.ids) == len(self._peers)
        if self._capture is not None and not is_complete and time.monotonic() >= self._next_reading_s:
            self._handshakes = read_handshakes(self._capture, self._peers)
            self._next_reading_s = time.monotonic() + _REREAD_S
        return self._handshakes

    def _request_members(self, target: str) -> None:
        connection = http.client.HTTPConnection(*self._peers[target], timeout=_TIMEOUT_S)
        try:
            connection.request("GET", "/members")
            response = connection.getresponse()
            members = orjson.loads(response.read()) or []  # null until a restarted node has applied its log
            cluster = response.headers["X-Etcd-Cluster-Id"]
            connection.request("GET", "/version")
            version = orjson.loads(connection.getresponse().read())["etcdserver"]
        except (http.client.HTTPException, ValueError, KeyError, TypeError) as error:
            raise NoMemberListError(f"it does not speak as etcd does: {error!r}") from error
        finally:
            connection.close()

        ids = {name: member["id"] for member in members if (name := self._find_node(member))}
        self._adopt(ids, cluster, version)

    def _adopt(self, ids: Mapping[str, int], cluster: str, version: str) -> None:
        self._knows_all_ids = len(ids) >= len(self._peers)
        self.ids.update(ids)  # a node that has just started may not have read every name from its log yet
        self._headers = (
            f"X-Etcd-Cluster-ID: {cluster}\r\nX-Server-Version: {version}\r\nX-Min-Cluster-Version: 3.0.0\r\n"
            "Content-Type: application/protobuf\r\n"
        ).encode()

    def _find_node(self, member: Mapping[str, Any]) -> str | None:
        """Return the node at one of a member's peer URLs, or else the member's name. ``--node`` may give any name."""
        for url in member.get("peerURLs") or ():
            with contextlib.suppress(OSError, ValueError):
                parts = urlsplit(url)
                resolved = socket.getaddrinfo(parts.hostname, parts.port, type=socket.SOCK_STREAM)
                addresses = {ipaddress.ip_address(socket_address[0]) for *_, socket_address in resolved}
                for node, (address, port) in self._peers.items():
                    if port == parts.port and ipaddress.ip_address(address) in addresses:
                        return node
        return member.get("name")

    def give_up_proposals(self) -> None:
        """Cancel the proposals that still wait for a leader."""
        while self._proposals:
            self._proposals.popleft().close()

    def close(self) -> None:
        """Close every connection."""
        self.give_up_proposals()
        while self._sockets:
            self._sockets.popitem()[1].close()

    def _post(self, target: str, make: bytes | Make, database: SnapshotDatabase | None) -> None:
        """Build the HTTP request for a message, and send it once. Raises OSError."""
        self.learn(target)
        body = make if isinstance(make, bytes) else make(self.ids)
        if body is None:
            raise UnknownMemberError("no member has the name or the address of the message's sender or receiver")

        path = "/raft"
        blocks: list[bytearray] = []
        if database is not None:
            path = "/raft/snapshot"
            body = len(body).to_bytes(8, "big") + body
            blocks = database.blocks

        address, port = self._peers[target]
        size = len(body) + sum(map(len, blocks))
        header = f"POST {path} HTTP/1.1\r\nHost: {address}:{port}\r\nContent-Length: {size}\r\n".encode()
        request = header + self._headers + b"\r\n" + body
        if body.startswith(_PROPOSAL):
            self._propose(target, request)
        else:
            self._exchange(target, request, blocks, _TIMEOUT_S if database is None else _SNAPSHOT_TIMEOUT_S)

    def _exchange(self, target: str, request: bytes, blocks: list[bytearray], timeout_s: float) -> None:
        """Send a request and further ``blocks`` of its body. Raises RefusedError unless the node accepts it."""
        connection = self._connection(target)
        try:
            connection.settimeout(timeout_s)
            connection.sendall(request)
            for block in blocks:
                connection.sendall(block)
            response = connection.recv(_RESPONSE_BYTES)
            if not response:
                raise ConnectionResetError("it closed the connection")
        except OSError:
            self._sockets.pop(target).close()
            raise

        if not response.startswith(_ACCEPTED):  # the rest of the response may still be on its way
            self._sockets.pop(target).close()
            status_line, _, rest = response.partition(b"\r\n")
            status = status_line[len("HTTP/1.1 ") :]
            _, _, response_body = rest.rpartition(b"\r\n\r\n")
            reason = (status + b" " + response_body[:100]).decode("utf-8", "replace").strip()
            raise RefusedError(f"the node answered {reason}")

    def _propose(self, target: str, request: bytes) -> None:
        """Send a proposal on a separate connection, because the node does not respond until it knows a leader."""
        # Close the connections of earlier proposals that have their response by now.
        answered, _, _ = select.select(self._proposals, [], [], 0)
        for finished in answered:
            self._proposals.remove(finished)
            finished.close()
        if len(self._proposals) >= _MOST_PROPOSALS:
            self._proposals.popleft().close()

        connection = socket.create_connection(self._peers[target], _TIMEOUT_S)
        self._proposals.append(connection)
        connection.sendall(request)

    def _connection(self, target: str) -> socket.socket:
        connection = self._sockets.get(target)
        if connection is None:
            connection = self._sockets[target] = socket.create_connection(self._peers[target], _TIMEOUT_S)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection


def _message_factory(source: str, target: str, kind: str, **fields: Any) -> Make:
    """Return a function that encodes this message from the nodes' ids by name, or returns None if one is missing."""

    def make(ids: Mapping[str, int]) -> bytes | None:
        if source not in ids or target not in ids:
            return None
        return encode_message(KINDS.index(kind), ids[source], ids[target], **fields)

    return make


def forged_message(link: Link, action: Forge) -> Make:
    """Return the function that creates a rule's forged message for a link."""
    return _message_factory(
        link.source,
        link.target,
        action.kind,
        term=action.term,
        log_term=action.log_term,
        index=action.index,
        commit=action.commit,
        reject=action.reject,
    )


def copy_message(message: RaftMessage, target: str) -> Make:
    """Return the function that creates a copy of a recorded message, addressed to ``target``."""
    return _message_factory(
        message.source or "",
        target,
        message.kind,
        term=message.term,
        log_term=message.log_term,
        index=message.index,
        commit=message.commit,
        reject=message.reject,
        hint=message.reject_hint,
        context=message.context,
        entries=message.entries,
    )


@dataclass(order=True, slots=True)
class _Job:
    due_ns: int
    number: int
    make: bytes | Make = field(compare=False)
    database: SnapshotDatabase | None = field(compare=False)
    on_failure: Callable[[str], None] | None = field(compare=False)

    def report_failure(self, reason: str) -> None:
        if self.on_failure is not None:
            self.on_failure(reason)


class PostAgent:
    """Delivers messages to nodes. ``peers`` maps node names to (address, port) of their peer ports.

    ``post`` may be called on any thread. ``down`` returns whether a node's process has ended. Messages to such a node
    are lost like those of its peers, and do not count as failures. ``capture`` is that of ``EtcdPeers``.
    """

    def __init__(
        self,
        peers: Mapping[str, tuple[str, int]],
        clock_ns: Callable[[], int] = time.monotonic_ns,
        *,
        down: Callable[[str], bool] = lambda _node: False,
    ) -> None:
        self._peers = dict(peers)
        self.capture: Path | None = None
        self._is_down = down
        self._clock_ns = clock_ns
        self._senders: dict[str, _Sender] = {}
        self._senders_lock = threading.Lock()

    def post(
        self,
        target: str,
        make: bytes | Make,
        due_ns: int = 0,
        *,
        database: SnapshotDatabase | None = None,
        on_failure: Callable[[str], None] | None = None,
    ) -> None:
        """Deliver a raftpb.Message at ``due_ns``. ``make`` may be a function that gets the nodes' ids.

        ``database`` follows a MsgSnap. ``on_failure(reason)`` is called, on any thread, if the agent cannot deliver a
        message that a peer could have delivered.
        """
        with self._senders_lock:
            if target not in self._senders:
                peers = EtcdPeers(self._peers, self.capture)
                self._senders[target] = _Sender(target, peers, self._clock_ns, self._is_down)
        self._senders[target].post(_Job(due_ns, 0, make, database, on_failure))

    def stats(self) -> dict[str, object]:
        """Return the counters ``sent``, ``failed`` and ``overrun`` (refused, as too many waited), and recent errors."""
        senders = list(self._senders.values())
        counters = {name: sum(getattr(sender, name) for sender in senders) for name in ("sent", "failed", "overrun")}
        return {**counters, "errors": [error for sender in senders for error in sender.errors]}

    def close(self) -> None:
        """Stop. Waiting messages are not sent."""
        for sender in self._senders.values():
            sender.close()


class _Sender:
    """Delivers one node's messages in order, in a separate thread, so that a silent node delays no other one."""

    def __init__(self, target: str, peers: EtcdPeers, clock_ns: Callable[[], int], down: Callable[[str], bool]) -> None:
        self._target = target
        self._peers = peers
        self._clock_ns = clock_ns
        self._is_down = down
        self._jobs: list[_Job] = []
        self._wake = threading.Condition()
        self._number = 0
        self._closing = False
        self.sent = self.failed = self.overrun = 0
        self.errors: list[str] = []
        self._thread = threading.Thread(target=self._run, name=f"to {target}", daemon=True)
        self._thread.start()

    def post(self, job: _Job) -> None:
        """Queue a job, or report its failure if the queue is full. Jobs with equal due times keep their order."""
        with self._wake:
            if len(self._jobs) >= _MAX_WAITING:
                self.overrun += 1
                job.report_failure("too many messages were waiting for their delivery")
                return
            self._number += 1
            job.number = self._number
            heapq.heappush(self._jobs, job)
            self._wake.notify()

    def close(self) -> None:
        with self._wake:
            self._closing = True
            self._wake.notify()
        self._thread.join(timeout=_END_S)

    def _run(self) -> None:
        """Send each job when it is due, until the sender is closed. The first job of the heap is the earliest."""
        cpu.unpin()  # the loop's thread, which started this one, may be pinned to a CPU
        while True:
            with self._wake:
                while not self._closing and (not self._jobs or self._jobs[0].due_ns > self._clock_ns()):
                    wait_s = (self._jobs[0].due_ns - self._clock_ns()) / 1e9 if self._jobs else None
                    self._wake.wait(wait_s)
                if self._closing:
                    return
                job = heapq.heappop(self._jobs)
            self._send(job)
            del job  # frees a snapshot's database

    def _send(self, job: _Job) -> None:
        """Deliver a job's message, and count the result. The last ten errors are kept."""
        try:
            self._peers.post(self._target, job.make, job.database)
        except OSError as error:
            if self._is_down(self._target):
                return
            description = f"{self._target}: {error.strerror or error}"
            # A node that starts or is paused, or that has removed the sender, takes no message from its peers either.
            if not isinstance(error, ConnectionError | TimeoutError | RefusedError):
                job.report_failure(f"a message could not be delivered to {description}")
            self.errors = [*self.errors[-9:], description]
            self.failed += 1
        else:
            self.sent += 1
