"""Streams of watchers whose client is unusual: it reads late, or it has closed its sending side."""

from __future__ import annotations

import contextlib
import queue
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from typing import Any

import grpc
from etcd3.etcdrpc import rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd.channels import open_channel
from raftmon.adapters.etcd.endpoint import find_endpoint, make_metadata
from raftmon.adapters.etcd.features.keyspace import Keyspace
from raftmon.adapters.etcd.features.wording import name_revisions
from raftmon.driver.testing.fixtures.anomalies import Anomaly
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import NotSetUp, Undecided
from raftmon.driver.testing.server_features.features import scale_limit_s
from raftmon.setup.topology import Host

_STREAM_S = 30.0
_BLOCKING_WATCHERS = 2
_BLOCKING_BYTES = 200_000
"""The first response of this size fills the connection, so that the second one blocks the stream."""
_WATCHERS = 200
"""More than the 128 responses that etcd queues for a stream."""
_SYNC_S = 0.25
"""etcd serves watchers that are behind every 0.1 s."""


class WatchStream:
    """A stream of watchers at one member. etcd numbers them from 0. ``revisions`` has those of each one's events."""

    def __init__(self, cluster: TestCluster, node: Host, token: str = "") -> None:
        self.revisions: defaultdict[int, list[int]] = defaultdict(list)
        self.created: set[int] = set()
        self.cancellations = 0
        self._cluster = cluster
        self._node = node
        self._token = token
        self._limit_s = scale_limit_s(cluster, _STREAM_S)
        self._heard_s = time.monotonic()
        self._is_half_closed = False
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        endpoint = find_endpoint(cluster.inner.adapter, node)
        # Without the probe, the connection buffers at most 64 kB.
        self._channel = open_channel(endpoint.target, endpoint.tls, ("grpc.http2.bdp_probe", 0))
        self._responses: Iterator[Any] = rpc_pb2_grpc.WatchStub(self._channel).Watch(
            iter(self._requests.get, None), timeout=self._limit_s, metadata=make_metadata(token)
        )

    def create(self, key: str, end: bytes = b"", first: int = 0) -> None:
        """Request a watcher of a key or a range, from a revision on."""
        request = rpc_pb2.WatchCreateRequest(key=key.encode(), range_end=end, start_revision=first)
        self._requests.put(rpc_pb2.WatchRequest(create_request=request))

    def cancel(self, watcher: int) -> None:
        """Request the end of a watcher."""
        self._requests.put(rpc_pb2.WatchRequest(cancel_request=rpc_pb2.WatchCancelRequest(watch_id=watcher)))

    def half_close(self) -> None:
        """Tell the member that no further request follows. The watchers must go on."""
        self._is_half_closed = True
        self._requests.put(None)

    def read_until(self, condition: Callable[[], object], what: str) -> None:
        """Receive responses until a condition holds. Raises Undecided, because etcd promises no time for ``what``."""
        if not self._receive_until(condition):
            raise Undecided(f"{self._node.name} did not send {what} within {self._limit_s:.0f} s")

    def await_event(self, watcher: int, key: str, revision: int) -> bool:
        """Wait for an event. Return False if the stream has long been silent, and a new stream gets the event.

        Raises Undecided if the member is only slow.
        """
        if self._receive_until(lambda: revision in self.revisions[watcher]):
            return True
        if time.monotonic() - self._heard_s < self._limit_s / 2:
            raise Undecided(f"{self._node.name} was still sending earlier events after {self._limit_s:.0f} s")
        with contextlib.closing(WatchStream(self._cluster, self._node, self._token)) as control:
            control.create(key, first=revision)
            control.read_until(lambda: revision in control.revisions[0], f"revision {revision} to any watcher")
        return False

    def _receive_until(self, condition: Callable[[], object]) -> bool:
        """Receive responses until a condition holds. Return False if it does not within the stream's time limit."""
        try:
            while not condition():
                self._record(next(self._responses))
        except (grpc.RpcError, StopIteration) as error:
            if isinstance(error, grpc.RpcError) and error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                return False
            if isinstance(error, StopIteration) and self._is_half_closed:
                text = f"{self._node.name} ended a stream of watchers whose client had only closed its sending side"
                raise Anomaly("half-closed stream", text) from None
            raise NotSetUp(f"a stream of watchers at {self._node.name} broke: {error}") from error
        return True

    def _record(self, response: Any) -> None:
        self._heard_s = time.monotonic()
        watcher = response.watch_id
        if response.canceled and response.created and watcher in self.created:
            text = f"{self._node.name} refused a watch under the ID of watcher {watcher}, which ends that watcher"
            raise Anomaly("refusal ends a watcher", text)
        if response.canceled:
            self.cancellations += 1
        elif response.created:
            self.created.add(watcher)
        if response.events and watcher not in self.created:
            text = f"{self._node.name} sent events to watcher {watcher} before the response that announces its ID"
            raise Anomaly("events before creation", text)
        self.revisions[watcher] += [event.kv.mod_revision for event in response.events]

    def close(self) -> None:
        """End the stream."""
        self._requests.put(None)
        self._channel.close()


def check_slow_client(cluster: TestCluster, keys: Keyspace, node: Host) -> int:
    """Create and cancel watchers, and write, while nothing is read. Each must get all events. Return their number."""
    prefix = f"{keys.name}/"
    watchers = range(_BLOCKING_WATCHERS, _BLOCKING_WATCHERS + _WATCHERS)
    keys.put(node, "w", size=_BLOCKING_BYTES)
    with contextlib.closing(WatchStream(cluster, node)) as stream:
        for _ in range(_BLOCKING_WATCHERS):
            stream.create(f"{prefix}w", first=keys.revision)
        time.sleep(_SYNC_S)
        for _ in watchers:
            stream.create(f"{prefix}a", f"{prefix}b".encode(), keys.first_revision)
        time.sleep(_SYNC_S)
        stream.cancel(0)
        keys.put(node, "a", "a")

        expected = [revision for revision, _is_delete, key, _value in keys.state["events"] if key == "a"]
        for watcher in watchers:
            received = stream.revisions[watcher]
            stream.await_event(watcher, f"{prefix}a", keys.revision)
            who = f"watcher {watcher} of a slow client of {node.name}"
            if missed := set(expected) - set(received):
                raise Anomaly("slow client", f"{who} missed {name_revisions(missed)}")
            if received != expected:
                raise Anomaly("slow client", f"{who} got events twice, or in the wrong order")
    return _WATCHERS


def check_half_closed_stream(cluster: TestCluster, keys: Keyspace, node: Host) -> None:
    """Require events on a stream whose client sends nothing more, as the JSON gateway does after its request."""
    with contextlib.closing(WatchStream(cluster, node)) as stream:
        stream.create(f"{keys.name}/a", first=keys.revision + 1)
        stream.half_close()
        stream.read_until(lambda: stream.created, "a response to a watch request")
        for _ in range(2):  # the first event may precede the end of the requests
            keys.put(node, "a")
            if not stream.await_event(0, f"{keys.name}/a", keys.revision):
                text = f"a watcher on a half-closed stream of {node.name} missed revision {keys.revision}"
                raise Anomaly("half-closed stream", text)
