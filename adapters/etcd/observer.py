"""Watches everything that a program changes, at each member of etcd.

All members must send the same events, each once and in the order of the revisions. A watch that breaks is resumed from
the next revision at the same member.

These watches speak HTTP/2 on a socket. The package ``grpcio`` keeps a call open when its server announces its end, so a
member that stops would wait 6 s. It also wakes three threads per idle watch several times a second.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from etcd3.etcdrpc import rpc_pb2
from h2.connection import H2Connection
from h2.events import ConnectionTerminated, DataReceived, StreamEnded, StreamReset
from h2.exceptions import ProtocolError

from raftmon.adapters.etcd.adapter import CLIENT_PORT
from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused, range_end
from raftmon.setup.topology import Host

_AGAIN_S, _CONNECT_S, _ASK_S = 0.2, 0.5, 3.0
_POLL_S, _CATCH_UP_S = 0.05, 10.0
_HEADERS = (
    (":method", "POST"), (":scheme", "http"), (":path", "/etcdserverpb.Watch/Watch"), (":authority", "etcd"),
    ("content-type", "application/grpc"), ("te", "trailers"),
)  # fmt: skip
_STREAM = 1
_PREFIX_BYTES = 5  # of each message of gRPC: whether it is compressed, and its length
_WINDOW_BYTES = 1 << 22  # as that of gRPC, because etcd treats a slow watch differently


def _responses(connection: socket.socket, create: Any) -> Iterator[Any]:
    """Yield the responses to a watch, until the member ends it or announces its own end.

    Raises OSError and ProtocolError.
    """
    request = rpc_pb2.WatchRequest(create_request=create).SerializeToString()
    http, held = H2Connection(), bytearray()
    http.initiate_connection()
    http.send_headers(_STREAM, _HEADERS)
    http.send_data(_STREAM, len(request).to_bytes(_PREFIX_BYTES) + request)
    for stream in (None, _STREAM):
        http.increment_flow_control_window(_WINDOW_BYTES, stream)
    while True:
        if unsent := http.data_to_send():
            connection.sendall(unsent)
        if not (received := connection.recv(1 << 16)):
            return
        for event in http.receive_data(received):
            if isinstance(event, ConnectionTerminated | StreamEnded | StreamReset):
                return
            if isinstance(event, DataReceived):
                held += event.data
                http.acknowledge_received_data(event.flow_controlled_length, _STREAM)
            while len(held) >= (end := _PREFIX_BYTES + int.from_bytes(held[1:_PREFIX_BYTES])):
                yield rpc_pb2.WatchResponse.FromString(bytes(held[_PREFIX_BYTES:end]))
                del held[:end]


class _MemberWatch:
    """One member's events by revision. ``skipped`` are ranges of revisions that were compacted meanwhile."""

    def __init__(self, host: Host, prefix: str, first: int, name: str) -> None:
        self.host, self.name = host, name
        self.events: defaultdict[int, list[str]] = defaultdict(list)
        self.skipped: list[range] = []
        self.wrong: list[str] = []
        self.next = first
        self._prefix = prefix.encode()
        self.began, self._over = threading.Event(), threading.Event()
        self._connection: socket.socket | None = None
        self._thread = threading.Thread(target=self._watch, name=f"watch-{host.name}", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the watch."""
        self._over.set()
        if self._connection is not None:
            with contextlib.suppress(OSError):
                self._connection.shutdown(socket.SHUT_RDWR)

    def _watch(self) -> None:
        start, end = self._prefix, range_end(self._prefix)
        while not self._over.is_set():
            create = rpc_pb2.WatchCreateRequest(key=start, range_end=end, start_revision=self.next)
            with (
                contextlib.suppress(OSError, ProtocolError),
                socket.create_connection((self.host.address, CLIENT_PORT), _CONNECT_S) as self._connection,
            ):
                self._connection.settimeout(None)
                if self._over.is_set():  # meanwhile
                    return
                for response in _responses(self._connection, create):
                    self.began.set()
                    if response.canceled:
                        if response.compact_revision > self.next:
                            self.skipped.append(range(self.next, response.compact_revision))
                            self.next = response.compact_revision
                        break
                    self._take(response)
            self._over.wait(_AGAIN_S)

    def _take(self, response: Any) -> None:
        """Record the events of a response. All events of one revision come in the same response."""
        for number, event in enumerate(response.events):
            revision = event.kv.mod_revision
            if revision < self.next - bool(number):
                self.wrong.append(
                    f"{self.host.name} sent an event of revision {revision} to a watch that had got one of revision "
                    f"{self.next - 1}"
                )
            self.events[revision].append(f"{'delete' if event.type else 'put'} {event.kv.key.decode()}")
            self.next = max(self.next, revision + 1)


class EtcdObserver:
    """A watch at every member, for the keys with a prefix, and at the end a second one from the same revision on."""

    def __init__(self, hosts: Sequence[Host], prefix: str, first: int) -> None:
        self._prefix, self._first = prefix, first
        self._watches = [_MemberWatch(host, prefix, first, host.name) for host in hosts]
        for watch in self._watches:  # on a busy machine, a short program could end before
            watch.began.wait(_CATCH_UP_S)

    def close(self) -> None:
        """End the watches."""
        for watch in self._watches:
            watch.close()

    def wrong(self) -> list[str]:
        """Return what is wrong with the events, once all watches have the one of a last write, or after a timeout."""
        hosts = [watch.host for watch in self._watches]
        try:
            with contextlib.closing(EtcdApi(f"{hosts[0].address}:{CLIENT_PORT}", _ASK_S)) as member:
                last = member.put(f"{self._prefix}0/~", "")
        except EtcdRefused:  # without a last event, none is certainly missing
            return []
        self._watches += [_MemberWatch(one, self._prefix, self._first, f"{one.name} later") for one in hosts]
        deadline = time.monotonic() + _CATCH_UP_S
        while min(watch.next for watch in self._watches) <= last and time.monotonic() < deadline:
            time.sleep(_POLL_S)
        found = [text for watch in self._watches for text in watch.wrong[:1]]
        for revision in sorted({revision for watch in self._watches for revision in list(watch.events)}):
            sent = {
                watch.name: sorted(watch.events.get(revision, ()))
                for watch in self._watches
                if not any(revision in one for one in watch.skipped)
            }
            if len({tuple(events) for events in sent.values()}) > 1:
                received = "; ".join(f"{name} {', '.join(events) or 'nothing'}" for name, events in sent.items())
                return [*found, f"watches of revision {revision} differ: {received}"]
        return found
