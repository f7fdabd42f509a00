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

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Granted
from raftmon.adapters.etcd.api import open_channel, range_end, watch_requests
from raftmon.adapters.etcd.http import EtcdLogin, wants_user
from raftmon.adapters.etcd.outcomes import BROKEN, ETCD
from raftmon.adapters.outcomes import judge, raise_outcome
from raftmon.adapters.tls_identity import TlsIdentity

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
    return any(one.field_number == _IS_FRAGMENT and one.data for one in fields)


def _told(step: Sequence[Any], response: Any) -> Any:
    if step[0] == "txn":
        answer = response.response_txn
        steps = step[2] if answer.succeeded else step[3]
        results = [_told(one, each) for one, each in zip(steps, answer.responses, strict=True)]
        return {"succeeded": answer.succeeded, "results": results}
    if step[0] == "range":
        return [_object(kv) for kv in response.response_range.kvs]
    if step[0] in ("get", "get-at"):
        kvs = response.response_range.kvs
        return _object(kvs[0]) if kvs else None
    return response.response_delete_range.deleted if step[0] in ("delete", "delete-range") else None


def _object(kv: Any) -> dict[str, Any]:
    return {
        "key": kv.key.decode(errors="replace"),
        "value": orjson.loads(kv.value) if kv.value else None,
        "mod": kv.mod_revision,
        "create": kv.create_revision,
        "version": kv.version,
    }


def _event(event: Any) -> dict[str, Any]:
    kind = "delete" if event.type == kv_pb2.Event.DELETE else "put"
    previous = _object(event.prev_kv) if event.HasField("prev_kv") else None
    return {"type": kind, **_object(event.kv), "previous": previous}


_SIGNS = {"=": "EQUAL", "!": "NOT_EQUAL", "<": "LESS", ">": "GREATER"}
_OPERANDS = {"value": "value", "version": "version", "create": "create_revision", "mod": "mod_revision"}


def _comparison(target: str, key: str, sign: str, operand: Any) -> Any:
    value = {_OPERANDS[target]: orjson.dumps(operand) if target == "value" else operand}
    return rpc_pb2.Compare(result=_SIGNS[sign], target=target.upper(), key=key.encode(), **value)


def holds(key: str, expected: Any) -> tuple[str, str, str, Any]:
    """Return the comparison of a transaction that a key has this value. None: that it does not exist."""
    return ("version", key, "=", 0) if expected is None else ("value", key, "=", expected)


def txn(comparisons: Iterable[Any], then: Iterable[Any], otherwise: Iterable[Any] = ()) -> Any:
    """Return a TxnRequest. See ``Branches`` for the comparisons and steps. A put may also have a lease."""
    return rpc_pb2.TxnRequest(
        compare=[_comparison(*each) for each in comparisons],
        success=[_step(*each) for each in then],
        failure=[_step(*each) for each in otherwise],
    )


def _step(kind: str, key: Any, *more: Any) -> Any:
    if kind == "txn":
        return rpc_pb2.RequestOp(request_txn=txn(key, *more))
    name = key.encode()
    end = more[0].encode() if kind in ("range", "delete-range") else b""
    if kind in ("get", "get-at", "range"):
        request = rpc_pb2.RangeRequest(key=name, range_end=end, revision=more[0] if kind == "get-at" else 0)
        return rpc_pb2.RequestOp(request_range=request)
    if kind in ("delete", "delete-range"):
        request = rpc_pb2.DeleteRangeRequest(key=name, range_end=end)
        return rpc_pb2.RequestOp(request_delete_range=request)
    value, *lease = more
    request = rpc_pb2.PutRequest(key=name, value=orjson.dumps(value), lease=lease[0] if lease else 0)
    return rpc_pb2.RequestOp(request_put=request)


def value_of(response: Any) -> Any:
    """Return the value in the response to a read of one key, or None."""
    return orjson.loads(response.kvs[0].value) if response.kvs else None


class EtcdClient:
    """A connection to one node.

    ``revision`` is the store's revision in the header of the last response (0 before the first), and ``term`` its Raft
    term. With a ``login``, requests are sent as that user. If one is refused because the user is not logged in, the
    client logs in before the next one.
    """

    revision = term = 0  # of the class, which is checked for them before there is a client

    def __init__(
        self,
        target: str,
        timeout_s: float,
        *,
        serializable: bool = False,
        login: EtcdLogin | None = None,
        tls: TlsIdentity | None = None,
    ) -> None:
        self._held: dict[tuple[str, int], tuple[str, int]] = {}  # the locks: (name, token) -> key, lease
        self._target = target
        self._timeout_s = timeout_s
        self._serializable = serializable
        self._stale = False
        self._login = login
        self._tls = tls
        self._open()

    def _open(self) -> None:
        if self._login is not None:
            self._login.renew(self._timeout_s)
        self._channel = open_channel(self._target, self._tls)
        self._user = [("token", self._login.token)] if self._login is not None and self._login.token else []
        self._kv, self._lease = rpc_pb2_grpc.KVStub(self._channel), rpc_pb2_grpc.LeaseStub(self._channel)

    def _fresh(self) -> None:
        """Connect again if the last connection broke."""
        if self._stale:
            self._stale = False
            self._channel.close()
            self._open()

    def _failed(self, error: grpc.RpcError, *, read: bool) -> NoReturn:
        code, message = error.code().name, error.details() or ""
        # After a timeout, the connection may be in a long retransmission pause. gRPC continues to use a broken
        # connection until its own threads have noticed, and the next operation would be lost too. A new connection
        # works immediately.
        self._stale = code == "DEADLINE_EXCEEDED" or judge(ETCD, code, message) is BROKEN or wants_user(message)
        raise_outcome(ETCD, code, message, read=read, cause=error)

    def _ask(self, method: str, request: Any, *, read: bool = False) -> Any:
        """Call a method of etcd's services KV or Lease once."""
        self._fresh()
        stub = getattr(self._lease if method.startswith("Lease") else self._kv, method)
        try:
            answer = stub(request, timeout=self._timeout_s, metadata=self._user)
        except grpc.RpcError as error:
            self._failed(error, read=read)
        self.revision, self.term = answer.header.revision, answer.header.raft_term
        return answer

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
        answer = self._ask("Txn", txn([holds(key, expected)], [("put", key, new)], [("get", key)]))
        if not answer.succeeded:
            seen = value_of(answer.responses[0].response_range)
            raise Definite(f"{key} was {seen!r}, not {expected!r}", seen=seen, has_seen=True)

    def close(self) -> None:
        self._channel.close()

    def grant(self, ttl_s: int) -> Granted:
        """See ``Lease``. etcd may grant a longer time than requested (at least 3/2 of its election timeout)."""
        answer = self._ask("LeaseGrant", rpc_pb2.LeaseGrantRequest(TTL=ttl_s))
        if answer.error:
            raise Definite(answer.error)
        return Granted(answer.ID, float(answer.TTL))

    def keep_alive(self, lease: Any) -> float:
        """See ``Lease``. This is one ``LeaseKeepAlive`` request on a separate stream."""
        self._fresh()
        requests = iter([rpc_pb2.LeaseKeepAliveRequest(ID=lease)])
        call = self._lease.LeaseKeepAlive(requests, timeout=self._timeout_s, metadata=self._user)
        try:
            answer = next(call)
        except grpc.RpcError as error:
            self._failed(error, read=False)
        except StopIteration:
            raise Indefinite("etcd ended the stream without an answer") from None
        finally:
            call.cancel()
        self.term = answer.header.raft_term
        if answer.TTL <= 0:
            raise Definite(f"the lease {lease} is gone", seen=0, has_seen=True)
        return float(answer.TTL)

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
        answer = self._ask("Txn", txn([], [("get", key) for key in keys]), read=True)
        return {key: value_of(one.response_range) for key, one in zip(keys, answer.responses, strict=True)}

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
        prefix = f"lock/{name}/"
        key = prefix + secrets.token_hex(8)
        request = txn([], [("put", key, 1, lease), ("range", prefix, range_end(prefix.encode()).decode())])
        oldest = request.success[1].request_range
        oldest.sort_order, oldest.sort_target = rpc_pb2.RangeRequest.ASCEND, rpc_pb2.RangeRequest.CREATE
        oldest.limit = 1
        answer = self._ask("Txn", request)
        first = answer.responses[1].response_range.kvs[0]
        token = int(answer.header.revision)
        if first.key == key.encode():
            self._held[(name, token)] = (key, lease)
            return token
        with contextlib.suppress(Definite, Indefinite):  # if this fails, the key is deleted when the lease ends
            self.revoke(lease)
        raise Definite(f"another holds {name}, since revision {first.create_revision}")

    def release(self, name: str, token: Any) -> None:
        """See ``Lock``. Raises Definite if the lease had expired, or another client holds the lock."""
        key, lease = self._held.pop((name, token), (None, 0))
        if key is None:
            raise Definite(f"this client does not hold {name} with the token {token}")
        answer = self._ask("DeleteRange", rpc_pb2.DeleteRangeRequest(key=key.encode()))
        with contextlib.suppress(Definite, Indefinite):
            self.revoke(lease)
        self.revision = answer.header.revision
        if not answer.deleted:
            raise Definite(f"{name} had been lost before it was released: its lease had run out")

    def write_held(self, key: str, value: Any, name: str, token: Any) -> None:
        """See ``Fence``. One ``Txn`` writes ``key`` if the lock's key still has the create revision ``token``."""
        lock, _ = self._held.get((name, token), ("", 0))
        if not lock:
            raise Definite(f"this client does not hold {name} with the token {token}")
        if not self._ask("Txn", txn([("create", lock, "=", token)], [("put", key, value)])).succeeded:
            raise Definite(f"{name} had been lost before {key} was written: its lease had run out")

    def list_page(self, prefix: str, limit: int, revision: int, after: str) -> dict[str, Any]:
        """See ``Objects``. This is one ``Range`` request."""
        begin = after.encode() + b"\0" if after else prefix.encode()
        request = rpc_pb2.RangeRequest(key=begin, range_end=range_end(prefix.encode()), limit=limit, revision=revision)
        answer = self._ask("Range", request, read=True)
        return {
            "revision": answer.header.revision,
            "items": [_object(kv) for kv in answer.kvs],
            "more": bool(answer.more),
        }

    def change(self, key: str, expected: int, value: Any, lease: int = 0) -> dict[str, Any]:
        """See ``Objects``. Raises Definite with the current item if its mod revision differs (0: there is no key)."""
        act = ("delete", key) if value is None else ("put", key, value, lease)
        request = txn([("mod", key, "=", expected)], [act], [("get", key)])
        step = request.success[0]
        (step.request_delete_range if value is None else step.request_put).prev_kv = True
        answer = self._ask("Txn", request)
        if not answer.succeeded:
            found = [_object(kv) for kv in answer.responses[0].response_range.kvs]
            seen = found[0] if found else None
            raise Definite(f"{key} was at {seen and seen['mod']}, not {expected}", seen=seen, has_seen=True)
        if value is None:
            before = [_object(kv) for kv in answer.responses[0].response_delete_range.prev_kvs]
        else:
            written = answer.responses[0].response_put
            before = [_object(written.prev_kv)] if written.HasField("prev_kv") else []
        return {"revision": answer.header.revision, "previous": before[0] if before else None}

    def branch(
        self, comparisons: Sequence[Sequence[Any]], then: Sequence[Sequence[Any]], otherwise: Sequence[Sequence[Any]]
    ) -> dict[str, Any]:
        """See ``Branches``. This is one ``Txn``."""
        answer = self._ask("Txn", txn(comparisons, then, otherwise))
        taken = then if answer.succeeded else otherwise
        results = [_told(step, response) for step, response in zip(taken, answer.responses, strict=True)]
        return {"revision": answer.header.revision, "succeeded": answer.succeeded, "results": results}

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
        create.MergeFromString(_FRAGMENT)
        times = {"total_s": duration_s, "progress_s": duration_s / 5}
        parts: list[dict[str, Any]] = []
        for response in self._watched(prefix, from_revision, create, **times):
            parts += [_event(event) for event in response.events]
            if not is_fragment(response):
                yield {"revision": response.header.revision, "events": parts}
                parts = []

    def watch(self, prefix: str, from_revision: int, timeout_s: float) -> Iterator[tuple[int, str, Any]]:
        for response in self._watched(prefix, from_revision, idle_s=timeout_s):
            for event in map(_event, response.events):
                yield event["mod"], event["key"], event["value"]

    def watch_responses(
        self, prefix: str, from_revision: int, duration_s: float, *, pause_s: float = 0.0
    ) -> Iterator[dict[str, Any]]:
        """See ``WatchResponses``. It ends early if the connection breaks. Pauses fill gRPC's and etcd's buffers."""
        for response in self._watched(prefix, from_revision, idle_s=duration_s, total_s=duration_s, pause_s=pause_s):
            events = [
                {"type": event["type"], "key": event["key"], "value": event["value"], "revision": event["mod"]}
                for event in map(_event, response.events)
            ]
            yield {"revision": response.header.revision, "events": events}

    def _watched(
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
        self._fresh()
        start = prefix.encode()
        request = rpc_pb2.WatchCreateRequest(key=start, range_end=range_end(start), start_revision=from_revision)
        if create is not None:
            request.MergeFrom(create)
        over = threading.Event()
        waiting: queue.Queue[Any] = queue.Queue(_MAX_WAITING)
        requests = watch_requests([request], over, progress_s)
        call = rpc_pb2_grpc.WatchStub(self._channel).Watch(requests, timeout=total_s, metadata=self._user)
        # gRPC waits without a limit, so another thread reads.
        reader = threading.Thread(target=_read, args=(call, waiting, over, pause_s), name="etcd-watch", daemon=True)
        reader.start()
        created = False
        try:
            while isinstance(response := _next(waiting, idle_s), rpc_pb2.WatchResponse):
                if response.canceled:
                    compacted = response.compact_revision
                    why = response.cancel_reason or f"its start is compacted, up to {compacted}"
                    raise Definite(f"etcd ended the watch: {why}", seen=compacted, has_seen=bool(compacted))
                if response.events or not response.created:
                    yield response
                created = created or response.created
            if not created:
                raise Definite(f"the watch was not created: {getattr(response, 'details', lambda: 'no answer')()}")
        finally:
            over.set()
            call.cancel()
            reader.join(1.0)


def _read(call: Any, waiting: queue.Queue[Any], over: threading.Event, pause_s: float) -> None:
    """Buffer the responses of a watch, then the error that ended it, or None."""
    ended: Any = None
    try:
        for response in call:
            waiting.put_nowait(response)
            if pause_s:
                over.wait(pause_s)
    except (grpc.RpcError, queue.Full) as error:
        ended = error
    call.cancel()
    with contextlib.suppress(queue.Full):
        waiting.put_nowait(ended)


def _next(waiting: queue.Queue[Any], idle_s: float | None) -> Any:
    try:
        return waiting.get(timeout=idle_s)
    except queue.Empty:
        return None
