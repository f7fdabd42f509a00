"""One thread's connection to one etcd node, through etcd's own gRPC interface (``etcdserverpb``).

It uses the messages and stubs of python3-etcd3 on a separate channel, without its failover, retries and endpoint
bookkeeping. Values are JSON. ``raftmon.adapters.capabilities`` has the Protocols of the operations besides read, write
and cas. Each call is sent once. If an operation takes several calls (``append``, ``acquire``), only the last one that
changes anything can have an unknown effect, and the error says so.
"""

from __future__ import annotations

import contextlib
import queue
import secrets
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NoReturn

import grpc
import orjson
from etcd3.etcdrpc import kv_pb2, rpc_pb2, rpc_pb2_grpc
from google.protobuf.unknown_fields import UnknownFieldSet

from raftmon.adapters.base import Definite, Indefinite, NoConnection
from raftmon.adapters.capabilities import Granted
from raftmon.adapters.etcd.channels import connect_channel, open_channel, range_end, watch_requests
from raftmon.adapters.etcd.endpoint import Endpoint, Metadata, make_metadata, needs_login
from raftmon.adapters.etcd.outcomes import BROKEN, ETCD, UNREACHABLE
from raftmon.adapters.outcomes import judge, raise_outcome

_MAX_WAITING = 10_000
"""The number of a watch's responses that are buffered for a slow reader. If there are more, the watch ends."""
_FRAGMENT = b"\x40\x01"
"""``fragment = true`` of a WatchCreateRequest (rpc.proto, field 8), which python3-etcd3's messages lack."""
_IS_FRAGMENT = 7
"""``fragment`` of a WatchResponse: the next response has further events of this revision."""
_FILTERS = {"noput": rpc_pb2.WatchCreateRequest.NOPUT, "nodelete": rpc_pb2.WatchCreateRequest.NODELETE}


def is_fragment(response: Any) -> bool:
    """Whether the events of a WatchResponse continue in the next one."""
    fields: Any = UnknownFieldSet(response)
    return any(field.field_number == _IS_FRAGMENT and field.data for field in fields)


def _parse_step_result(step: Sequence[Any], response: Any) -> Any:
    """Return the result of one step of a transaction, in the format of ``Branches``."""
    kind = step[0]
    if kind == "txn":
        nested = response.response_txn
        branch = step[2] if nested.succeeded else step[3]  # the step is ("txn", comparisons, then, otherwise)
        results = [
            _parse_step_result(inner_step, result) for inner_step, result in zip(branch, nested.responses, strict=True)
        ]
        return {"succeeded": nested.succeeded, "results": results}
    if kind == "range":
        return [_parse_pair(kv) for kv in response.response_range.kvs]
    if kind in ("get", "get-at"):
        kvs = response.response_range.kvs
        return _parse_pair(kvs[0]) if kvs else None
    if kind in ("delete", "delete-range"):
        return response.response_delete_range.deleted
    return None


def _parse_pair(kv: Any) -> dict[str, Any]:
    """Return a KeyValue message as a dict, with its value decoded from JSON."""
    return {
        "key": kv.key.decode(errors="replace"),
        "value": orjson.loads(kv.value) if kv.value else None,
        "mod": kv.mod_revision,
        "create": kv.create_revision,
        "version": kv.version,
    }


def _parse_event(event: Any) -> dict[str, Any]:
    kind = "delete" if event.type == kv_pb2.Event.DELETE else "put"
    previous = _parse_pair(event.prev_kv) if event.HasField("prev_kv") else None
    return {"type": kind, **_parse_pair(event.kv), "previous": previous}


_SIGNS = {"=": "EQUAL", "!": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}
_OPERANDS = {"value": "value", "version": "version", "create": "create_revision", "mod": "mod_revision"}


def _build_comparison(target: str, key: str, sign: str, operand: Any) -> Any:
    value = {_OPERANDS[target]: orjson.dumps(operand) if target == "value" else operand}
    return rpc_pb2.Compare(result=_SIGNS[sign], target=target.upper(), key=key.encode(), **value)


def holds(key: str, expected: Any) -> tuple[str, str, str, Any]:
    """Return the comparison of a transaction that a key has this value. None: that it does not exist."""
    return ("version", key, "=", 0) if expected is None else ("value", key, "=", expected)


def txn(comparisons: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()) -> Any:
    """Return a TxnRequest. See ``Branches`` for the comparisons and steps. A put may also have a lease."""
    return rpc_pb2.TxnRequest(
        compare=[_build_comparison(*comparison) for comparison in comparisons],
        success=[_build_step(*step) for step in then],
        failure=[_build_step(*step) for step in otherwise],
    )


def _build_step(kind: str, key: Any, *operands: Any) -> Any:
    """Return the RequestOp for one step of a transaction.

    A step is ("get", key), ("get-at", key, revision), ("range", key, end), ("delete", key), ("delete-range", key, end),
    ("put", key, value[, lease]) or ("txn", comparisons, then, otherwise).
    """
    if kind == "txn":
        return rpc_pb2.RequestOp(request_txn=txn(key, *operands))

    encoded_key = key.encode()
    end = operands[0].encode() if kind in ("range", "delete-range") else b""
    if kind in ("get", "get-at", "range"):
        request = rpc_pb2.RangeRequest(key=encoded_key, range_end=end, revision=operands[0] if kind == "get-at" else 0)
        return rpc_pb2.RequestOp(request_range=request)
    if kind in ("delete", "delete-range"):
        request = rpc_pb2.DeleteRangeRequest(key=encoded_key, range_end=end)
        return rpc_pb2.RequestOp(request_delete_range=request)

    value, *lease = operands
    request = rpc_pb2.PutRequest(key=encoded_key, value=orjson.dumps(value), lease=lease[0] if lease else 0)
    return rpc_pb2.RequestOp(request_put=request)


def value_of(response: Any) -> Any:
    """Return the value in the response to a read of one key, or None."""
    return orjson.loads(response.kvs[0].value) if response.kvs else None


class EtcdClient:
    """A connection to one node.

    ``revision`` is the store's revision in the header of the last response (0 before the first), and ``term`` its Raft
    term. Requests are sent as the endpoint's user. One that is refused for its token fails, and the client logs in
    before the next one.

    With ``connect_s``, the client connects before a call, within that time. Otherwise ``timeout_s`` includes the
    handshakes, so that on a slow link each call that follows a timeout would time out too.
    """

    revision = term = 0  # of the class, which is checked for them before there is a client
    election_timeout_s: float | None = None
    """The cluster's, if the adapter has set it. A new leader extends leases by it."""

    def __init__(
        self,
        endpoint: Endpoint,
        timeout_s: float,
        *,
        serializable: bool = False,
        connect_s: float | None = None,
    ) -> None:
        self._held_locks: dict[tuple[str, int], tuple[str, int]] = {}  # the locks: (name, token) -> key, lease
        self._endpoint = endpoint
        self._timeout_s = timeout_s
        self._connect_s = connect_s
        self._serializable = serializable
        self._is_broken = False
        self._is_logged_in = self._endpoint.renew(timeout_s)
        self._open()

    def _open(self) -> None:
        """Open a new channel."""
        if self._connect_s is None:
            self._channel = open_channel(self._endpoint.target, self._endpoint.tls)
        else:
            self._channel = connect_channel(self._endpoint.target, self._endpoint.tls, self._connect_s)
        self._kv = rpc_pb2_grpc.KVStub(self._channel)
        self._lease = rpc_pb2_grpc.LeaseStub(self._channel)

    @property
    def _metadata(self) -> Metadata:
        return make_metadata(self._endpoint.token)

    def _reconnect_if_broken(self) -> None:
        """Connect again if the last connection broke, and log in if the last login or its token failed."""
        if self._is_broken:
            self._is_broken = False
            self._channel.close()
            self._open()
        if not self._is_logged_in:
            self._is_logged_in = self._endpoint.renew(self._timeout_s)

    def _raise_outcome(self, error: grpc.RpcError, *, read: bool) -> NoReturn:
        """Raise Definite or Indefinite for a failed call, and note whether the next call needs a new connection."""
        code = error.code().name
        message = error.details() or ""
        # After a timeout, the connection may be in a long retransmission pause. gRPC continues to use a broken
        # connection until its own threads have noticed, and the next operation would be lost too. A new connection
        # works immediately.
        row = judge(ETCD, code, message)
        connection_broke = row is BROKEN
        self._is_broken = code == "DEADLINE_EXCEEDED" or connection_broke
        if row in (UNREACHABLE, BROKEN) or needs_login(message):  # a member forgets its tokens when it restarts
            self._is_logged_in = False
        if row is UNREACHABLE or (read and connection_broke):
            raise NoConnection(f"{code}: {message}") from error
        raise_outcome(ETCD, code, message, read=read, cause=error)

    def _ask(self, method: str, request: Any, *, read: bool = False) -> Any:
        """Call a method of etcd's services KV or Lease once."""
        self._reconnect_if_broken()
        stub = getattr(self._lease if method.startswith("Lease") else self._kv, method)
        try:
            response = stub(request, timeout=self._timeout_s, metadata=self._metadata)
        except grpc.RpcError as error:
            self._raise_outcome(error, read=read)

        self.revision = response.header.revision
        self.term = response.header.raft_term
        return response

    def read(self, key: str) -> Any:
        return self._range(rpc_pb2.RangeRequest(key=key.encode(), serializable=self._serializable))

    def read_at(self, key: str, revision: int) -> Any:
        return self._range(rpc_pb2.RangeRequest(key=key.encode(), revision=revision))

    def read_local(self, key: str) -> Any:
        """See ``PastReads``. This is a serializable read."""
        return self._range(rpc_pb2.RangeRequest(key=key.encode(), serializable=True))

    def _range(self, request: Any) -> Any:
        return value_of(self._ask("Range", request, read=True))

    def write(self, key: str, value: Any) -> None:
        self._ask("Put", rpc_pb2.PutRequest(key=key.encode(), value=orjson.dumps(value)))

    def cas(self, key: str, expected: Any, new: Any) -> None:
        """See ``Client``. One transaction compares the value, then writes the new one or reads the current one."""
        response = self._ask("Txn", txn([holds(key, expected)], [("put", key, new)], [("get", key)]))
        if not response.succeeded:
            seen = value_of(response.responses[0].response_range)
            raise Definite(f"{key} was {seen!r}, not {expected!r}", seen=seen, has_seen=True)

    def close(self) -> None:
        self._channel.close()

    def grant(self, ttl_s: int) -> Granted:
        """See ``Lease``. etcd may grant a longer time than requested (at least 3/2 of its election timeout)."""
        response = self._ask("LeaseGrant", rpc_pb2.LeaseGrantRequest(TTL=ttl_s))
        if response.error:
            raise Definite(response.error)
        return Granted(response.ID, float(response.TTL))

    def keep_alive(self, lease: Any) -> float:
        """See ``Lease``. This is one ``LeaseKeepAlive`` request on a separate stream."""
        self._reconnect_if_broken()
        requests = iter([rpc_pb2.LeaseKeepAliveRequest(ID=lease)])
        call = self._lease.LeaseKeepAlive(requests, timeout=self._timeout_s, metadata=self._metadata)
        try:
            response = next(call)
        except grpc.RpcError as error:
            self._raise_outcome(error, read=False)
        except StopIteration:
            raise Indefinite("etcd ended the stream without an answer") from None
        finally:
            call.cancel()

        self.term = response.header.raft_term
        if response.TTL <= 0:
            raise Definite(f"the lease {lease} is gone", seen=0, has_seen=True)
        return float(response.TTL)

    def time_to_live(self, lease: Any) -> float:
        """See ``LeaseTimes``. The result has a resolution of one second."""
        return float(self._ask("LeaseTimeToLive", rpc_pb2.LeaseTimeToLiveRequest(ID=lease), read=True).TTL)

    def revoke(self, lease: Any) -> None:
        """See ``Lease``. Raises Definite if the lease does not exist."""
        self._ask("LeaseRevoke", rpc_pb2.LeaseRevokeRequest(ID=lease))

    def write_leased(self, key: str, value: Any, lease: Any) -> None:
        """See ``Lease``. Raises Definite if the lease does not exist."""
        self._ask("Put", rpc_pb2.PutRequest(key=key.encode(), value=orjson.dumps(value), lease=lease))

    def transact(self, expected: Mapping[str, Any], writes: Mapping[str, Any]) -> None:
        """See ``Transactions``. This is one ``Txn``."""
        request = txn([holds(*pair) for pair in expected.items()], [("put", *pair) for pair in writes.items()])
        if not self._ask("Txn", request).succeeded:
            raise Definite(f"{', '.join(expected)} did not all hold what was expected", seen=None, has_seen=True)

    def read_many(self, keys: Sequence[str]) -> dict[str, Any]:
        """See ``Transactions``. This is one ``Txn`` of gets, so all keys are read at one revision."""
        response = self._ask("Txn", txn([], [("get", key) for key in keys]), read=True)
        return {key: value_of(result.response_range) for key, result in zip(keys, response.responses, strict=True)}

    def append(self, key: str, value: Any) -> None:
        """See ``Append``. Read the list, then write it with the new element if it is unchanged, else raise Definite."""
        before = self.read_many([key])[key]
        self.transact({key: before}, {key: [*(before or []), value]})

    def acquire(self, name: str, ttl_s: float) -> int:
        """See ``Lock``. This is etcd's own lock (``concurrency.Mutex.TryLock``).

        Each client creates a key under a lease, and the oldest key holds the lock. Return the key's create revision,
        which is the fencing token. The lease is not renewed, so the lock is lost after ``ttl_s`` (rounded to seconds,
        and at least etcd's minimum).
        """
        try:
            lease = self.grant(max(1, round(ttl_s))).lease
        except Indefinite as error:
            raise Definite(f"no lease, so no lock: {error}") from error

        # One transaction adds this client's key, and reads the oldest key of the lock.
        prefix = f"lock/{name}/"
        key = prefix + secrets.token_hex(8)
        request = txn([], [("put", key, 1, lease), ("range", prefix, range_end(prefix.encode()).decode())])
        oldest_key_query = request.success[1].request_range
        oldest_key_query.sort_order = rpc_pb2.RangeRequest.ASCEND
        oldest_key_query.sort_target = rpc_pb2.RangeRequest.CREATE
        oldest_key_query.limit = 1
        response = self._ask("Txn", request)

        holder = response.responses[1].response_range.kvs[0]
        token = int(response.header.revision)
        if holder.key == key.encode():
            self._held_locks[(name, token)] = (key, lease)
            return token

        with contextlib.suppress(Definite, Indefinite):  # if this fails, the key is deleted when the lease ends
            self.revoke(lease)
        raise Definite(f"another holds {name}, since revision {holder.create_revision}", is_conflict=True)

    def release(self, name: str, token: Any) -> None:
        """See ``Lock``. Raises Definite if the lease had expired, or another client holds the lock."""
        key, lease = self._held_locks.pop((name, token), (None, 0))
        if key is None:
            raise Definite(f"this client does not hold {name} with the token {token}")

        response = self._ask("DeleteRange", rpc_pb2.DeleteRangeRequest(key=key.encode()))
        with contextlib.suppress(Definite, Indefinite):
            self.revoke(lease)
        self.revision = response.header.revision  # that of the deletion, not that of the revocation
        if not response.deleted:
            raise Definite(f"{name} had been lost before it was released: its lease had run out")

    def write_held(self, key: str, value: Any, name: str, token: Any) -> None:
        """See ``Fence``. One ``Txn`` writes ``key`` if the lock's key still has the create revision ``token``."""
        lock, _ = self._held_locks.get((name, token), ("", 0))
        if not lock:
            raise Definite(f"this client does not hold {name} with the token {token}")
        if not self._ask("Txn", txn([("create", lock, "=", token)], [("put", key, value)])).succeeded:
            raise Definite(f"{name} had been lost before {key} was written: its lease had run out")

    def list_page(self, prefix: str, limit: int, revision: int, after: str) -> dict[str, Any]:
        """See ``Objects``. This is one ``Range`` request."""
        begin = after.encode() + b"\0" if after else prefix.encode()
        request = rpc_pb2.RangeRequest(key=begin, range_end=range_end(prefix.encode()), limit=limit, revision=revision)
        response = self._ask("Range", request, read=True)
        return {
            "revision": response.header.revision,
            "items": [_parse_pair(kv) for kv in response.kvs],
            "more": bool(response.more),
        }

    def change(self, key: str, expected: int, value: Any, lease: int = 0) -> dict[str, Any]:
        """See ``Objects``. Write a key, or delete it if ``value`` is None, provided its mod revision is ``expected``.

        Otherwise raises Definite with the current item. A missing key has the mod revision 0.
        """
        operation = ("delete", key) if value is None else ("put", key, value, lease)
        request = txn([("mod", key, "=", expected)], [operation], [("get", key)])
        step = request.success[0]
        inner_request = step.request_delete_range if value is None else step.request_put
        inner_request.prev_kv = True
        response = self._ask("Txn", request)

        if not response.succeeded:
            current = [_parse_pair(kv) for kv in response.responses[0].response_range.kvs]
            seen = current[0] if current else None
            raise Definite(f"{key} was at {seen and seen['mod']}, not {expected}", seen=seen, has_seen=True)

        if value is None:
            before = [_parse_pair(kv) for kv in response.responses[0].response_delete_range.prev_kvs]
        else:
            written = response.responses[0].response_put
            before = [_parse_pair(written.prev_kv)] if written.HasField("prev_kv") else []
        return {"revision": response.header.revision, "previous": before[0] if before else None}

    def branch(
        self, comparisons: Sequence[Sequence[Any]], then: Sequence[Sequence[Any]], otherwise: Sequence[Sequence[Any]]
    ) -> dict[str, Any]:
        """See ``Branches``. This is one ``Txn``."""
        response = self._ask("Txn", txn(comparisons, then, otherwise))
        executed_steps = then if response.succeeded else otherwise
        results = [
            _parse_step_result(step, result) for step, result in zip(executed_steps, response.responses, strict=True)
        ]
        return {"revision": response.header.revision, "succeeded": response.succeeded, "results": results}

    def compact_at(self, revision: int) -> None:
        """See ``Objects``. Raises Definite if the revision is already compacted."""
        self._ask("Compact", rpc_pb2.CompactionRequest(revision=revision))

    def observe(
        self, prefix: str, from_revision: int, duration_s: float, *, without: str = ""
    ) -> Iterator[dict[str, Any]]:
        """See ``Objects``. Bookmarks are requested five times. Fragments of a response are returned as one."""
        create = rpc_pb2.WatchCreateRequest(
            prev_kv=True, progress_notify=True, filters=[_FILTERS[without]] if without else []
        )
        create.MergeFromString(_FRAGMENT)  # lets etcd split large responses

        events: list[dict[str, Any]] = []
        for response in self._stream_watch(
            prefix, from_revision, create, total_s=duration_s, progress_s=duration_s / 5
        ):
            events += [_parse_event(event) for event in response.events]
            if not is_fragment(response):
                yield {"revision": response.header.revision, "events": events}
                events = []

    def watch(self, prefix: str, from_revision: int, timeout_s: float) -> Iterator[tuple[int, str, Any]]:
        for response in self._stream_watch(prefix, from_revision, idle_s=timeout_s):
            for event in map(_parse_event, response.events):
                yield event["mod"], event["key"], event["value"]

    def watch_responses(
        self, prefix: str, from_revision: int, duration_s: float, *, pause_s: float = 0.0
    ) -> Iterator[dict[str, Any]]:
        """See ``WatchResponses``. It ends early if the connection breaks. Pauses fill gRPC's and etcd's buffers."""
        for response in self._stream_watch(
            prefix, from_revision, idle_s=duration_s, total_s=duration_s, pause_s=pause_s
        ):
            events = [
                {"type": event["type"], "key": event["key"], "value": event["value"], "revision": event["mod"]}
                for event in map(_parse_event, response.events)
            ]
            yield {"revision": response.header.revision, "events": events}

    def _stream_watch(
        self,
        prefix: str,
        from_revision: int,
        create: Any = None,
        *,
        total_s: float | None = None,
        idle_s: float | None = None,
        pause_s: float = 0.0,
        progress_s: float | None = None,
    ) -> Iterator[Any]:
        """Yield the responses to a watch, for ``total_s`` seconds or until none arrives for ``idle_s``.

        It pauses for ``pause_s`` after each, and requests bookmarks every ``progress_s``. It ends early if the
        connection breaks. Raises Definite if the watch was not created, or if etcd ends it.
        """
        self._reconnect_if_broken()
        start = prefix.encode()
        request = rpc_pb2.WatchCreateRequest(key=start, range_end=range_end(start), start_revision=from_revision)
        if create is not None:
            request.MergeFrom(create)

        stopped = threading.Event()
        buffer: queue.Queue[Any] = queue.Queue(_MAX_WAITING + 1)  # with a place for the end
        requests = watch_requests([request], stopped, progress_s)
        call = rpc_pb2_grpc.WatchStub(self._channel).Watch(requests, timeout=total_s, metadata=self._metadata)
        # gRPC waits without a limit, so another thread reads.
        reader = threading.Thread(
            target=_buffer_responses, args=(call, buffer, stopped, pause_s), name="etcd-watch", daemon=True
        )
        reader.start()

        created = False
        try:
            while True:
                response = _take_response(buffer, idle_s)
                if not isinstance(response, rpc_pb2.WatchResponse):  # an error, or None at the end or a timeout
                    break
                if needs_login(response.cancel_reason):
                    self._is_logged_in = False
                _raise_if_cancelled(response)
                only_confirms_creation = response.created and not response.events
                if not only_confirms_creation:
                    yield response
                created = created or response.created

            if not created:
                reason = response.details() if hasattr(response, "details") else "no answer"
                raise Definite(f"the watch was not created: {reason}")
        finally:
            stopped.set()
            call.cancel()
            reader.join(1.0)


def _raise_if_cancelled(response: Any) -> None:
    """Raise Definite if a WatchResponse ends its watch. The error has the revision of the compaction, if any."""
    if response.canceled:
        compacted = response.compact_revision
        reason = response.cancel_reason or f"its start is compacted, up to {compacted}"
        raise Definite(f"etcd ended the watch: {reason}", seen=compacted, has_seen=bool(compacted))


def _buffer_responses(call: Any, buffer: queue.Queue[Any], stopped: threading.Event, pause_s: float) -> None:
    """Buffer the responses of a watch, then the error that ended it, or None."""
    final_error: Any = None
    try:
        for response in call:
            if buffer.qsize() >= _MAX_WAITING:
                break
            buffer.put_nowait(response)
            if pause_s:
                stopped.wait(pause_s)
    except grpc.RpcError as error:
        final_error = error
    call.cancel()
    buffer.put_nowait(final_error)


def _take_response(buffer: queue.Queue[Any], idle_s: float | None) -> Any:
    try:
        return buffer.get(timeout=idle_s)
    except queue.Empty:
        return None
