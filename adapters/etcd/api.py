"""Calls etcd's own operations: compaction, revisions, transactions, leases, maintenance (etcd API v3).

It is for scenarios and tests that need a specific operation at a specific node. Each call is sent once. Values are
strings.
"""

from __future__ import annotations

import collections
import contextlib
import hashlib
import itertools
import re
import threading
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple, TypeVar

import grpc
from etcd3.etcdrpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd.channels import open_channel, range_end, watch_requests
from raftmon.adapters.etcd.endpoint import Endpoint, LoginFailed, Metadata, make_metadata, needs_login
from raftmon.adapters.etcd.plain_grpc import CallFailed
from raftmon.setup.errors import RaftmonError

T = TypeVar("T")

_PAGE_KEYS = 10_000
_REVOKED_AT_ONCE = 16
_SHA256_BYTES = 32
_SECTOR_BYTES = 512


class EtcdRefused(RaftmonError):
    """etcd returned an error. ``code`` is gRPC's name of it, and ``details`` is etcd's message."""

    def __init__(self, error: grpc.RpcError) -> None:
        self.code: str = error.code().name
        self.details: str = error.details() or ""
        super().__init__(f"etcd answered {self.code}: {self.details}")


@contextlib.contextmanager
def _translate_errors() -> Iterator[None]:
    """Raise EtcdRefused instead of gRPC's error."""
    try:
        yield
    except grpc.RpcError as error:
        raise EtcdRefused(error) from error
    except LoginFailed as error:
        raise EtcdRefused(CallFailed(grpc.StatusCode.UNAUTHENTICATED, str(error))) from error


_ALARMS = {1: "NOSPACE", 2: "CORRUPT"}
"""By their numbers in etcd's rpc.proto: the client library does not know all of them."""


class Event(NamedTuple):
    """One event of a watch: ``put`` or ``delete``, key, value (None for a delete), revision."""

    type: str
    key: str
    value: str | None
    revision: int


class Watched(NamedTuple):
    """A response to a watch.

    ``watch`` is the watch's number on the stream (-1 for all of them), and ``events`` are its events. ``compacted`` is
    the revision of the compaction that ended it, or 0. ``revision`` is the store's revision when the response was
    written.
    """

    watch: int
    events: tuple[Event, ...]
    compacted: int = 0
    revision: int = 0


class EtcdApi:
    """The API of one node, with the TLS and the user of its endpoint. Raises EtcdRefused if etcd returns an error.

    ``channel`` opens another kind of channel to the endpoint's target than that of ``grpcio``.
    """

    def __init__(self, endpoint: Endpoint, timeout_s: float = 5.0, channel: Callable[[str], Any] | None = None) -> None:
        self._endpoint = endpoint
        self.target = self._endpoint.target
        self._channel = channel(self.target) if channel else open_channel(self.target, self._endpoint.tls)
        self._timeout_s = timeout_s
        self._kv = rpc_pb2_grpc.KVStub(self._channel)
        self._lease = rpc_pb2_grpc.LeaseStub(self._channel)
        self._maintenance = rpc_pb2_grpc.MaintenanceStub(self._channel)

    def close(self) -> None:
        """Close the channel."""
        self._channel.close()

    def _send(self, send: Callable[[Metadata], T]) -> T:
        """Return the result of ``send`` with the metadata of the endpoint's user."""

        def send_with_token(token: str) -> T:
            with _translate_errors():
                return send(make_metadata(token))

        with _translate_errors():
            return self._endpoint.send_as_user(send_with_token, self._timeout_s)

    def _call(self, stub: Any, request: Any, timeout_s: float | None = None) -> Any:
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        return self._send(lambda metadata: stub(request, timeout=limit_s, metadata=metadata))

    def _stream(self, stub: Any, make_request: Callable[[], Any], timeout_s: float) -> Generator[Any, None, None]:
        """Yield the responses of a call. The first one shows whether etcd accepts the user."""
        with contextlib.ExitStack() as cleanup, _translate_errors():

            def begin(metadata: Metadata) -> Iterable[Any]:
                call = stub(make_request(), timeout=timeout_s, metadata=metadata)
                cleanup.callback(call.cancel)
                first = next(call, None)
                reason = getattr(first, "cancel_reason", "")  # a watch is refused by a response
                if self._endpoint.user and needs_login(reason):
                    raise CallFailed(grpc.StatusCode.PERMISSION_DENIED, reason)
                return () if first is None else itertools.chain([first], call)

            yield from self._send(begin)

    def log_in(self, user: str, password: str) -> None:
        """Send later requests as this user, if authentication is enabled."""
        request = rpc_pb2.AuthenticateRequest(name=user, password=password)
        response = self._call(rpc_pb2_grpc.AuthStub(self._channel).Authenticate, request)
        self._endpoint = Endpoint(self.target, tls=self._endpoint.tls)  # other clients share the previous one
        self._endpoint.token = response.token

    def put(self, key: str, value: str, lease: int = 0) -> int:
        """Write a key, and return the revision."""
        request = rpc_pb2.PutRequest(key=key.encode(), value=value.encode(), lease=lease)
        return int(self._call(self._kv.Put, request).header.revision)

    def put_many(self, key: str, value: str, count: int, at_once: int = 256) -> int:
        """Write a key ``count`` times, with ``at_once`` writes in flight, and return the last revision."""
        request = rpc_pb2.PutRequest(key=key.encode(), value=value.encode())
        return self._repeat(self._kv.Put, request, count, at_once)

    def delete_many(self, key: str, count: int, at_once: int = 256) -> int:
        """Delete a key ``count`` times, with ``at_once`` requests in flight, and return the last revision."""
        return self._repeat(self._kv.DeleteRange, rpc_pb2.DeleteRangeRequest(key=key.encode()), count, at_once)

    def _repeat(self, stub: Any, request: Any, count: int, at_once: int) -> int:
        pending: collections.deque[Any] = collections.deque()
        revision = int(self._call(stub, request).header.revision) if count > 0 else 0  # this one may log in
        metadata = make_metadata(self._endpoint.token)
        with _translate_errors():
            for _ in range(count - 1):
                pending.append(stub.future(request, timeout=self._timeout_s, metadata=metadata))
                if len(pending) == at_once:
                    oldest = pending.popleft()
                    revision = max(revision, int(oldest.result().header.revision))
            for future in pending:
                revision = max(revision, int(future.result().header.revision))
        return revision

    def get(self, key: str, revision: int = 0, *, serializable: bool = False) -> str | None:
        """Return the value at a revision (0: the current one), or None if there is none."""
        request = rpc_pb2.RangeRequest(key=key.encode(), revision=revision, serializable=serializable)
        pairs = self._call(self._kv.Range, request).kvs
        return pairs[0].value.decode(errors="replace") if pairs else None

    def delete(self, key: str) -> int:
        """Delete a key, and return the revision."""
        return int(self._call(self._kv.DeleteRange, rpc_pb2.DeleteRangeRequest(key=key.encode())).header.revision)

    def delete_matching(self, pattern: re.Pattern[bytes]) -> int:
        """Delete the keys that match a pattern as a whole, and return their number. Neighbours take one request."""
        count = 0
        page = rpc_pb2.RangeRequest(key=b"\0", range_end=b"\0", keys_only=True, limit=_PAGE_KEYS)
        while keys := [pair.key for pair in self._call(self._kv.Range, page).kvs]:
            for matches, group in itertools.groupby(keys, lambda key: bool(pattern.fullmatch(key))):
                if matches:
                    neighbours = list(group)
                    request = rpc_pb2.DeleteRangeRequest(key=neighbours[0], range_end=neighbours[-1] + b"\0")
                    count += self._call(self._kv.DeleteRange, request).deleted
            page.key = keys[-1] + b"\0"
        return count

    def compact(self, revision: int, *, physical: bool = True) -> None:
        """Discard the history before a revision. ``physical`` waits until this is complete."""
        self._call(self._kv.Compact, rpc_pb2.CompactionRequest(revision=revision, physical=physical))

    def put_and_read_at(self, key: str, expected: str, write: tuple[str, str], read: tuple[str, int]) -> bool:
        """Return whether ``key`` has the value ``expected``. Only then write (key, value), and read (key, revision)."""
        compare = rpc_pb2.Compare(
            result=rpc_pb2.Compare.EQUAL, target=rpc_pb2.Compare.VALUE, key=key.encode(), value=expected.encode()
        )
        write_key, write_value = write
        read_key, read_revision = read
        put = rpc_pb2.PutRequest(key=write_key.encode(), value=write_value.encode())
        get = rpc_pb2.RangeRequest(key=read_key.encode(), revision=read_revision)
        success = [rpc_pb2.RequestOp(request_put=put), rpc_pb2.RequestOp(request_range=get)]
        return bool(self._call(self._kv.Txn, rpc_pb2.TxnRequest(compare=[compare], success=success)).succeeded)

    def watch(self, key: str, from_revision: int, count: int, timeout_s: float = 5.0) -> list[Event]:
        """Return the first ``count`` events of a watch from a revision on, or fewer if no more arrive in time."""
        events: list[Event] = []
        try:
            for response in self._stream_watches([(key, b"", from_revision)], timeout_s):
                events += map(_parse_event, response.events)
                if len(events) >= count:
                    break
        except EtcdRefused as error:
            if error.code != "DEADLINE_EXCEEDED":
                raise
        return events

    def watch_all(self, prefix: str, from_revision: int) -> Iterator[Event]:
        """Yield every event under a prefix from a revision on, until the client is closed or its timeout has passed."""
        for response in self._stream_watches([(prefix, range_end(prefix.encode()), from_revision)], self._timeout_s):
            yield from map(_parse_event, response.events)

    def watches(self, key: str, count: int, from_revision: int = 0, *, progress: bool = False) -> Iterator[Watched]:
        """Yield the responses to ``count`` watches of one key on one stream, from a revision (0: the current one) on.

        The first responses only report that a watch was created. ``progress`` immediately requests the watches'
        progress. A response is received only when the caller takes it, so a caller that pauses is a slow client, for
        which etcd has to queue.
        """
        with self._open_small_buffer_channel() as channel:
            for response in self._stream_watches(
                [(key, b"", from_revision)] * count, self._timeout_s, channel, progress=progress
            ):
                events = tuple(map(_parse_event, response.events))
                yield Watched(response.watch_id, events, response.compact_revision, response.header.revision)

    def _stream_watches(
        self,
        watches: Sequence[tuple[str, bytes, int]],
        timeout_s: float,
        channel: grpc.Channel | None = None,
        *,
        progress: bool = False,
        progress_s: float | None = None,
    ) -> Generator[Any, None, None]:
        """Yield the responses to watches (key, end of the range, first revision) that share a stream.

        Their progress is requested at once with ``progress``, and every ``progress_s``.
        """
        stopped = threading.Event()
        create_requests = [
            rpc_pb2.WatchCreateRequest(key=key.encode(), range_end=end, start_revision=revision)
            for key, end, revision in watches
        ]
        stub = rpc_pb2_grpc.WatchStub(channel or self._channel)
        make_requests = partial(watch_requests, create_requests, stopped, progress_s, at_once=progress)
        try:
            yield from self._stream(stub.Watch, make_requests, timeout_s)
        finally:
            stopped.set()

    def grant(self, ttl_s: int, lease: int = 0) -> int:
        """Create a lease, and return its id. etcd chooses the id unless ``lease`` is given."""
        return int(self._call(self._lease.LeaseGrant, rpc_pb2.LeaseGrantRequest(TTL=ttl_s, ID=lease)).ID)

    def keep_alive(self, lease: int) -> int:
        """Renew a lease once. Return its new time to live in seconds, or 0 if it does not exist."""
        requests = [rpc_pb2.LeaseKeepAliveRequest(ID=lease)]
        responses = self._stream(self._lease.LeaseKeepAlive, lambda: iter(requests), self._timeout_s)
        with contextlib.closing(responses):
            return int(next(responses).TTL)

    def revoke(self, lease: int) -> None:
        """End a lease. Its keys are deleted."""
        self._call(self._lease.LeaseRevoke, rpc_pb2.LeaseRevokeRequest(ID=lease))

    def revoke_all(self, leases: Iterable[int]) -> None:
        """End leases, many at a time. Those that have ended already are no error."""

        def revoke(lease: int) -> None:
            try:
                self.revoke(lease)
            except EtcdRefused as error:
                if error.code != "NOT_FOUND":
                    raise

        with ThreadPoolExecutor(_REVOKED_AT_ONCE) as pool:
            list(pool.map(revoke, leases))

    def time_to_live(self, lease: int) -> int:
        """Return a lease's remaining time in seconds, or -1 if it does not exist."""
        return int(self._call(self._lease.LeaseTimeToLive, rpc_pb2.LeaseTimeToLiveRequest(ID=lease)).TTL)

    def defragment(self, timeout_s: float = 60.0) -> None:
        """Defragment this node's database."""
        self._call(self._maintenance.Defragment, rpc_pb2.DefragmentRequest(), timeout_s)

    def snapshot(self, timeout_s: float = 60.0) -> int:
        """Receive a snapshot of this node's database, verify it, and return the size of the database in bytes.

        etcd appends the SHA-256 of the file, whose size is a multiple of 512 (``etcdctl snapshot status`` checks the
        same). Raises RaftmonError if the checksum is missing or wrong.
        """
        checksum = hashlib.sha256()
        tail = b""
        size = 0
        for part in self.snapshot_parts(timeout_s):
            size += len(part)
            tail += part
            # The stream ends with its checksum, so the latest bytes are held back from the hash.
            checksum.update(tail[:-_SHA256_BYTES])
            tail = tail[-_SHA256_BYTES:]

        if size % _SECTOR_BYTES != _SHA256_BYTES:
            raise RaftmonError(f"etcd's snapshot of {size:,} B has no checksum at its end: it was cut off")
        if checksum.digest() != tail:
            raise RaftmonError(f"etcd's snapshot of {size:,} B does not have the checksum that it says")
        return size - _SHA256_BYTES

    def snapshot_parts(self, timeout_s: float = 60.0) -> Generator[bytes, None, None]:
        """Yield a snapshot of the node's database. etcd keeps its read transaction open while the caller pauses."""
        with self._open_small_buffer_channel() as channel:
            stub = rpc_pb2_grpc.MaintenanceStub(channel).Snapshot
            with contextlib.closing(self._stream(stub, rpc_pb2.SnapshotRequest, timeout_s)) as parts:
                yield from (part.blob for part in parts)

    def _open_small_buffer_channel(self) -> grpc.Channel:
        """Return a separate connection that buffers at most 64 kB. The rest stays on the server until it is read."""
        return open_channel(self.target, self._endpoint.tls, ("grpc.http2.bdp_probe", 0))

    def move_leader(self, member: int) -> None:
        """Transfer the leadership to the member with this id. This node must be the leader."""
        request = rpc_pb2.MoveLeaderRequest(targetID=member)
        self._call(self._maintenance.MoveLeader, request)

    def alarms(self) -> list[str]:
        """Return the names of the active alarms (NOSPACE, CORRUPT), even if the cluster serves nothing else."""
        request = rpc_pb2.AlarmRequest(action=rpc_pb2.AlarmRequest.GET)
        alarms = self._call(self._maintenance.Alarm, request).alarms
        return [_ALARMS.get(entry.alarm, f"alarm {entry.alarm}") for entry in alarms]

    def hash(self, revision: int = 0) -> tuple[int, int]:
        """Return the hash of this node's keys up to a revision (0: its newest), and that revision."""
        response = self._call(self._maintenance.HashKV, rpc_pb2.HashKVRequest(revision=revision))
        return response.hash, revision or response.header.revision

    def revision(self) -> int:
        """Return the store's revision, by a linearizable read of no key."""
        return int(self._call(self._kv.Range, rpc_pb2.RangeRequest(key=b"\0")).header.revision)

    def local_revision(self) -> int:
        """Return the revision of this node's own store (a serializable read)."""
        return int(self._call(self._kv.Range, rpc_pb2.RangeRequest(key=b"\0", serializable=True)).header.revision)

    def status(self) -> Mapping[str, int]:
        """Return the node's own view: ``leader``, ``member``, ``term``, ``index``, ``db_bytes``."""
        response = self._call(self._maintenance.Status, rpc_pb2.StatusRequest())
        return {
            "leader": response.leader,
            "member": response.header.member_id,
            "term": response.raftTerm,
            "index": response.raftIndex,
            "db_bytes": response.dbSize,
        }


def _parse_event(event: Any) -> Event:
    deleted = event.type == kv_pb2.Event.DELETE
    value = None if deleted else event.kv.value.decode(errors="replace")
    return Event("delete" if deleted else "put", event.kv.key.decode(errors="replace"), value, event.kv.mod_revision)
