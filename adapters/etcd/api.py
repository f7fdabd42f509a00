"""Calls etcd's own operations: compaction, revisions, transactions, leases, maintenance (etcd API v3).

It is for scenarios and tests that need a specific operation at a specific node. Each call is sent once. Values are
strings.
"""

from __future__ import annotations

import collections
import contextlib
import hashlib
import itertools
import os
import re
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple, TypeVar

import grpc
from etcd3.etcdrpc import kv_pb2, rpc_pb2, rpc_pb2_grpc

from raftmon.adapters.etcd.endpoint import Endpoint, LoginFailed, Metadata, make_metadata, needs_login
from raftmon.adapters.etcd.plain_grpc import CallFailed
from raftmon.adapters.tls_identity import NODE_NAME, TlsIdentity
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.background import run_in_background

# gRPC's fork handlers would delay a process that starts others. Nothing here forks without exec.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

T = TypeVar("T")

CONNECT_S = 0.5
CHANNEL_OPTIONS = (
    ("grpc.enable_retries", 0),  # no retry policy, and none of gRPC's "transparent" retries
    ("grpc.use_local_subchannel_pool", 1),  # a new client gets a new TCP connection instead of sharing an old one
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.min_reconnect_backoff_ms", round(CONNECT_S * 1000)),  # also the time limit for one attempt to connect
    ("grpc.max_reconnect_backoff_ms", 500),  # reconnects within a second after a node's restart
    ("grpc.enable_http_proxy", 0),
    ("grpc.max_receive_message_length", -1),
)


def open_channel(target: str, tls: TlsIdentity | None, *more_options: tuple[str, Any]) -> grpc.Channel:
    """Return a channel to ``address:port``, with mutual TLS if there is an identity."""
    options = list(dict([*CHANNEL_OPTIONS, *more_options]).items())  # of two equal names, gRPC would take the first
    if tls is None:
        return grpc.insecure_channel(target, options=options)

    credentials = grpc.ssl_channel_credentials(
        root_certificates=tls.authority.read_bytes(),
        private_key=tls.key.read_bytes(),
        certificate_chain=tls.certificate.read_bytes(),
    )
    return grpc.secure_channel(target, credentials, options=[*options, ("grpc.ssl_target_name_override", NODE_NAME)])


def connect_channel(target: str, tls: TlsIdentity | None, limit_s: float) -> grpc.Channel:
    """Return a channel once its first attempt to connect has ended. Each attempt may take ``limit_s``."""
    channel = open_channel(target, tls, ("grpc.min_reconnect_backoff_ms", round(limit_s * 1000)))
    has_ended = threading.Event()

    def note_state(state: grpc.ChannelConnectivity) -> None:
        if state in (grpc.ChannelConnectivity.READY, grpc.ChannelConnectivity.TRANSIENT_FAILURE):
            has_ended.set()

    channel.subscribe(note_state, try_to_connect=True)
    has_ended.wait(limit_s)
    channel.unsubscribe(note_state)
    return channel


def range_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with ``prefix``. One zero byte means the end of the store."""
    # Increment the last byte that can be incremented: b"ab" gives b"ac".
    for index in range(len(prefix) - 1, -1, -1):
        if prefix[index] < 0xFF:
            return prefix[:index] + bytes([prefix[index] + 1])
    return b"\0"


def watch_requests(
    creates: Iterable[Any], over: threading.Event, progress_s: float | None = None, *, at_once: bool = False
) -> Iterator[Any]:
    """Yield the client's half of a watch stream: a request for each of ``creates``, then requests for progress.

    Progress is requested immediately with ``at_once``, and every ``progress_s`` (None: never). The generator keeps the
    stream open until ``over`` is set.
    """
    progress = rpc_pb2.WatchRequest(progress_request=rpc_pb2.WatchProgressRequest())
    for create in creates:
        yield rpc_pb2.WatchRequest(create_request=create)
    if at_once:
        yield progress
    while not over.wait(progress_s):
        yield progress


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


_WATCHES = 400
_WRITES = 21
_VALUE = "x" * 5000
_SLOW_READS = 150
_READ_PAUSE_S = 0.01


def watch_slowly(api: EtcdApi, key: str) -> str | None:
    """Open 400 watches, write and compact while nothing is received, then read slowly, then at full speed.

    Return which events were lost without an error, or None. Raises LookupError if no watch was behind the compaction.
    """
    stream = api.watches(key, _WATCHES)
    for _ in range(_WATCHES):
        next(stream)  # created

    written = [api.put(key, _VALUE) for _ in range(_WRITES)]
    api.compact(written[-1])

    responses = []
    for _ in range(_SLOW_READS):
        responses.append(next(stream))
        time.sleep(_READ_PAUSE_S)

    # A lost event shows only when a later one arrives, so keep writing.
    with run_in_background(partial(_write_until, api, key), "writer"):
        ended: set[int] = set()
        while len(ended) < _WATCHES:  # each watch sends an event from after the compaction, or is cancelled
            response = next(stream)
            responses.append(response)
            if response.compacted or response.events[-1].revision > written[-1]:
                ended.add(response.watch)
    return gap(responses, written)


def _write_until(api: EtcdApi, key: str, stopped: threading.Event) -> None:
    while not stopped.wait(0.2):
        api.put(key, "after the compaction")


def gap(read: Sequence[Watched], written: Sequence[int]) -> str | None:
    """Describe which of the ``written`` revisions watches lost without an error. Raises LookupError if none was behind.

    Only a watch that got a later revision has lost one.
    """
    seen: dict[int, list[int]] = collections.defaultdict(list)
    for response in read:
        seen[response.watch] += [event.revision for event in response.events]

    gaps: dict[int, list[int]] = {}
    for watch, received in seen.items():
        if not received:
            continue
        skipped = [revision for revision in written if revision < received[-1] and revision not in received]
        if skipped:
            gaps[watch] = skipped

    if not gaps and not any(response.compacted for response in read):
        raise LookupError("no watch was behind the compaction")
    if not gaps:
        return None

    watch, revisions = next(iter(gaps.items()))
    return (
        f"{len(gaps)} of {_WATCHES} watches lost events: watch {watch} did not give revision {revisions[0]}, gave a "
        "later one, and got no error about the compaction"
    )
