"""Delivers Raft messages to etcd nodes from the router, through ``POST /raft``, as a peer would.

Its connections come from the router's own namespace and addresses, so they pass neither the queue nor any rule. What it
sends cannot be mistaken for traffic between nodes. If the nodes share that namespace, a mark on the
sockets has the same effect. It never makes the loop wait.
"""

from __future__ import annotations

import contextlib
import heapq
import http.client
import ipaddress
import itertools
import os
import select
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import orjson

from raftmon.adapters.etcd.codec.raftpb import encode_message
from raftmon.adapters.etcd.editing.handshakes import Handshakes, read_handshakes
from raftmon.adapters.etcd.editing.pipeline import ACCEPTED, RESPONSE_BYTES, Pipeline, RefusedError
from raftmon.adapters.etcd.editing.snapshots import SnapshotDatabase
from raftmon.monitor import cpu
from raftmon.monitor.config import INJECT_MARK
from raftmon.monitor.fidelity import Histogram
from raftmon.monitor.raft.message import KINDS, RaftMessage, Receipt
from raftmon.monitor.rules.actions.kinds import Forge
from raftmon.setup.topology import Link

ETCD_PEER_PORT = 2380
_MAX_WAITING = 10_000
_END_S = 3.0
_REREAD_S = 2.0  # between two readings of a capture that lacks a node
_TIMEOUT_S = 2.0
_SNAPSHOT_TIMEOUT_S = 60.0  # the node responds when the database is on its disk
_PROPOSAL = bytes([8, KINDS.index("MsgProp")])  # the beginning of a raftpb.Message of this type
_MAX_PROPOSALS = 100  # waiting for a leader; with more, the oldest is given up
__all__ = ["ETCD_PEER_PORT", "EtcdPeers", "PostAgent", "copy_message", "encode_message", "forged_message"]


Make = Callable[[Mapping[str, int]], bytes | None]
"""Creates a raftpb.Message when the nodes' ids are known. Returns None if an id of its two ends is missing."""


class PostRequest(NamedTuple):
    """An HTTP request. ``blocks`` are the rest of its body."""

    data: bytes
    blocks: list[bytearray]
    is_proposal: bool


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
            self.forget()
            self._post(target, make, database)

    def forget(self) -> None:
        """Have the ids requested again before the next message."""
        self._knows_all_ids = False

    def connect(self, target: str) -> socket.socket:
        """Return a new connection to a node, which an attached monitor does not queue. Raises OSError."""
        address, port = self._peers[target]
        connection = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
        try:
            with contextlib.suppress(PermissionError):  # then this process has no queue either
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, INJECT_MARK)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(_TIMEOUT_S)
            connection.connect((address, port))
        except OSError:
            connection.close()
            raise
        return connection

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
        connection.sock = self.connect(target)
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

    def build_request(self, target: str, make: bytes | Make, database: SnapshotDatabase | None) -> PostRequest:
        """Return the HTTP request for a message. Raises OSError."""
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
        return PostRequest(header + self._headers + b"\r\n" + body, blocks, is_proposal=body.startswith(_PROPOSAL))

    def _post(self, target: str, make: bytes | Make, database: SnapshotDatabase | None) -> None:
        """Send a message once. Raises OSError."""
        request = self.build_request(target, make, database)
        if request.is_proposal:
            self._propose(target, request.data)
        else:
            timeout_s = _TIMEOUT_S if database is None else _SNAPSHOT_TIMEOUT_S
            self._exchange(target, request.data, request.blocks, timeout_s)

    def _exchange(self, target: str, request: bytes, blocks: list[bytearray], timeout_s: float) -> None:
        """Send a request and further ``blocks`` of its body. Raises RefusedError unless the node accepts it."""
        connection = self._connection(target)
        try:
            connection.settimeout(timeout_s)
            connection.sendall(request)
            for block in blocks:
                connection.sendall(block)
            response = connection.recv(RESPONSE_BYTES)
            if not response:
                raise ConnectionResetError("it closed the connection")
        except OSError:
            self._sockets.pop(target).close()
            raise

        if not response.startswith(ACCEPTED):  # the rest of the response may still be on its way
            self._sockets.pop(target).close()
            raise RefusedError.of(response)

    def _propose(self, target: str, request: bytes) -> None:
        """Send a proposal on a separate connection, because the node does not respond until it knows a leader."""
        # Close the connections of earlier proposals that have their response by now.
        answered, _, _ = select.select(self._proposals, [], [], 0)
        for finished in answered:
            self._proposals.remove(finished)
            finished.close()
        if len(self._proposals) >= _MAX_PROPOSALS:
            self._proposals.popleft().close()

        connection = self.connect(target)
        self._proposals.append(connection)
        connection.sendall(request)

    def _connection(self, target: str) -> socket.socket:
        connection = self._sockets.get(target)
        if connection is None:
            connection = self._sockets[target] = self.connect(target)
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
    receipt: Receipt = field(compare=False)
    is_retry: bool = field(default=False, compare=False)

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
        self._lateness_ns = Histogram()
        self._lateness_lock = threading.Lock()

    def post(
        self,
        target: str,
        make: bytes | Make,
        due_ns: int = 0,
        *,
        database: SnapshotDatabase | None = None,
        on_failure: Callable[[str], None] | None = None,
        receipt: Receipt = lambda _time_ns, _has_arrived: None,
    ) -> None:
        """Deliver a raftpb.Message at ``due_ns``. ``make`` may be a function that gets the nodes' ids.

        ``database`` follows a MsgSnap. ``on_failure(reason)`` is called, on any thread, if the agent cannot deliver a
        message that a peer could have delivered. ``receipt`` is called in the same way when the delivery has ended.
        """
        with self._senders_lock:
            if target not in self._senders:
                peers = EtcdPeers(self._peers, self.capture)
                self._senders[target] = _Sender(target, peers, self._clock_ns, self._is_down, self._add_lateness)
        self._senders[target].post(_Job(due_ns, 0, make, database, on_failure, receipt))

    def _add_lateness(self, late_ns: int) -> None:
        with self._lateness_lock:
            self._lateness_ns.add(late_ns)

    def flush(self) -> None:
        """Deliver all waiting messages at once, in the order of their times."""
        for sender in list(self._senders.values()):
            sender.flush()

    def stats(self) -> dict[str, object]:
        """Return the counters ``sent``, ``failed`` and ``overrun`` (refused, as too many waited), and recent errors.

        ``lateness_ms`` is by how much delayed messages missed their time.
        """
        senders = list(self._senders.values())
        counters = {name: sum(getattr(sender, name) for sender in senders) for name in ("sent", "failed", "overrun")}
        errors = [error for sender in senders for error in sender.errors]
        return {**counters, "errors": errors, "lateness_ms": self._lateness_ns.summary(1e6)}

    def close(self) -> None:
        """Stop. Waiting messages are not sent."""
        for sender in self._senders.values():
            sender.close()


class _Sender:
    """Delivers one node's messages in order, in a separate thread, so that a silent node delays no other one.

    Proposals have a connection of their own, because a node does not answer them until it knows a leader.
    """

    def __init__(
        self,
        target: str,
        peers: EtcdPeers,
        clock_ns: Callable[[], int],
        down: Callable[[str], bool],
        add_lateness: Callable[[int], None],
    ) -> None:
        self._target = target
        self._peers = peers
        self._clock_ns = clock_ns
        self._is_down = down
        self._add_lateness = add_lateness
        self._jobs: list[_Job] = []  # a heap
        self._lock = threading.Lock()
        self._wakeup = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._pipelines: dict[bool, Pipeline[_Job]] = {}  # by whether they carry proposals
        self._numbers = itertools.count()
        self._reached_ns = 0  # when the last wait for the node ended; that wait is not the monitor's lateness
        self._closing = False
        self.sent = self.failed = self.overrun = 0
        self.errors: list[str] = []
        self._thread = threading.Thread(target=self._run, name=f"to {target}", daemon=True)
        self._thread.start()

    def post(self, job: _Job) -> None:
        """Queue a job, or report its failure if the queue is full. Jobs with equal due times keep their order."""
        unanswered = sum(len(pipeline.unanswered) for pipeline in list(self._pipelines.values()))
        if len(self._jobs) + unanswered >= _MAX_WAITING:
            self.overrun += 1
            job.report_failure("too many messages were waiting for their delivery")
            job.receipt(self._clock_ns(), False)
            return
        with self._lock:
            job.number = next(self._numbers)
            heapq.heappush(self._jobs, job)
            if self._jobs[0] is job:
                self._wake()

    def flush(self) -> None:
        with self._lock:
            self._jobs = [replace(job, due_ns=0, number=next(self._numbers)) for job in sorted(self._jobs)]
            self._wake()

    def close(self) -> None:
        with self._lock:
            self._wake()
            self._closing = True
        self._thread.join(timeout=_END_S)

    def _wake(self) -> None:
        if not self._closing:
            os.eventfd_write(self._wakeup, 1)

    def _run(self) -> None:
        """Send each job when it is due, and read the responses, until the sender is closed."""
        # This thread has inherited the CPU and the scheduling policy of the loop.
        cpu.unpin()
        cpu.interactive()
        while self._wait():
            self._send_due()
        for pipeline in self._pipelines.values():
            pipeline.close()
        os.close(self._wakeup)

    def _wait(self) -> bool:
        """Wait until a job is due or a connection is ready, and serve the connections. Return False at the end."""
        with self._lock:
            if self._closing:
                return False
            wait_s = max(0, self._jobs[0].due_ns - self._clock_ns()) / 1e9 if self._jobs else None

        readers: list[Any] = [self._wakeup, *self._pipelines.values()]
        writers = [pipeline for pipeline in self._pipelines.values() if pipeline.has_unsent]
        readable, _, _ = select.select(readers, writers, (), wait_s)
        if self._wakeup in readable:
            os.eventfd_read(self._wakeup)
        for is_proposal, pipeline in list(self._pipelines.items()):
            if pipeline in readable:
                self._read_responses(is_proposal)
        return True

    def _send_due(self) -> None:
        """Send all jobs that are due, in as few writes as possible."""
        now_ns = self._clock_ns()
        while job := self._take_due(now_ns):
            if job.due_ns:
                self._add_lateness(self._clock_ns() - max(job.due_ns, self._reached_ns))
            self._enqueue(job)

        for is_proposal, pipeline in list(self._pipelines.items()):
            try:
                pipeline.write()
            except OSError as error:
                self._replace_pipeline(is_proposal, error)

    def _take_due(self, now_ns: int) -> _Job | None:
        with self._lock:
            is_due = self._jobs and self._jobs[0].due_ns <= now_ns and not self._closing
            return heapq.heappop(self._jobs) if is_due else None

    def _enqueue(self, job: _Job) -> None:
        """Add a job's request to its connection, which is opened if necessary."""
        try:
            request = self._peers.build_request(self._target, job.make, job.database)
            if request.is_proposal not in self._pipelines:
                self._pipelines[request.is_proposal] = Pipeline(self._peers.connect(self._target))
                self._reached_ns = self._clock_ns()
        except OSError as error:
            self._reached_ns = self._clock_ns()
            self._fail(job, error)
        else:
            self._pipelines[request.is_proposal].add(job, request.data, request.blocks)

    def _read_responses(self, is_proposal: bool) -> None:
        try:
            for job, refusal in self._pipelines[is_proposal].read():
                if refusal is None:
                    job.receipt(self._clock_ns(), True)
                    self.sent += 1
                else:
                    self._retry([job], refusal)
        except OSError as error:
            self._replace_pipeline(is_proposal, error)

    def _replace_pipeline(self, is_proposal: bool, error: OSError) -> None:
        pipeline = self._pipelines.pop(is_proposal)
        pipeline.close()
        self._retry(pipeline.unanswered, error)

    def _retry(self, jobs: Collection[_Job], error: OSError) -> None:
        """Send jobs once more. The node may have closed an idle connection, or restarted as another member."""
        self._peers.forget()
        for job in jobs:
            if job.is_retry:
                self._fail(job, error)
            else:
                self._enqueue(replace(job, is_retry=True))

    def _fail(self, job: _Job, error: OSError) -> None:
        """Give up a job, and count that. The last ten errors are kept."""
        job.receipt(self._clock_ns(), False)
        if self._is_down(self._target):
            return
        description = f"{self._target}: {error.strerror or error}"
        # A node that starts or is paused, or that has removed the sender, takes no message from its peers either.
        if not isinstance(error, ConnectionError | TimeoutError | RefusedError):
            job.report_failure(f"a message could not be delivered to {description}")
        self.errors = [*self.errors[-9:], description]
        self.failed += 1
