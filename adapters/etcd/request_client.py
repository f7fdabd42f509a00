"""Client of etcd that sends any request once, for objects that are prefixes (``requests.py``)."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import grpc
from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.etcd.adapter import CLIENT_PORT
from raftmon.adapters.etcd.api import CHANNEL_OPTIONS, EtcdApi, EtcdRefused, range_end, watch_slowly
from raftmon.adapters.etcd.plain_grpc import PlainChannel
from raftmon.adapters.etcd.semantics import TO_THE_END
from raftmon.search import NotDone
from raftmon.setup.topology import Host

_CONNECT_S = 1.0
_REFUSED = ("INVALID_ARGUMENT", "NOT_FOUND", "OUT_OF_RANGE", "FAILED_PRECONDITION", "ALREADY_EXISTS")
"""The codes of documented refusals."""
_UNSENT = ("no leader", "Connection refused", "failed to connect")
_FIELDS = {
    "put": ("request_put", "response_put"),
    "get": ("request_range", "response_range"),
    "delete": ("request_delete_range", "response_delete_range"),
    "txn": ("request_txn", "response_txn"),
}
_OF_LEASES = {
    "grant": rpc_pb2.LeaseGrantRequest,
    "revoke": rpc_pb2.LeaseRevokeRequest,
    "time_to_live": rpc_pb2.LeaseTimeToLiveRequest,
}
_SORTS: Mapping[str | None, Mapping[str, str]] = {
    "down": {"sort_order": "DESCEND"},
    "created": {"sort_order": "ASCEND", "sort_target": "CREATE"},
    "changed": {"sort_order": "ASCEND", "sort_target": "MOD"},
}
"""The fields of a read for each of ``ORDERS``."""
_OF_RESPONSE = {response: request for request, (_, response) in _FIELDS.items()}
_WATCH_S, _PROGRESS_S = 4.0, 0.3
_SLOW_S = 30.0
_BESIDE = "!"
"""The first character of keys that no range and no watch of a program includes."""

Pair = list[Any]
"""(key, value, create revision, mod revision, version, lease)"""


class EtcdRequests(EtcdApi):
    """Client for one object. ``ask`` returns ``[revision, result]``, or ``["no", message]`` if etcd refuses.

    Only the ``last`` object may delete up to the end of all keys. For others, a range ends with their own last key.
    """

    def __init__(self, host: Host, name: str, timeout_s: float, *, last: bool = False) -> None:
        super().__init__(f"{host.address}:{CLIENT_PORT}", timeout_s, PlainChannel)
        self._end = TO_THE_END.encode() if last else None
        self._prefix = f"{name}/".encode()
        self._calls = {
            "grant": self._lease.LeaseGrant,
            "revoke": self._lease.LeaseRevoke,
            "put": self._kv.Put,
            "time_to_live": self._lease.LeaseTimeToLive,
            "compact": self._kv.Compact,
            "delete": self._kv.DeleteRange,
            "get": self._kv.Range,
            "txn": self._kv.Txn,
        }
        try:  # a member listens before it serves
            self._call(self._maintenance.Status, rpc_pb2.StatusRequest(), _CONNECT_S)
        except EtcdRefused as error:
            self.close()
            raise NotDone(f"{host.name} takes no connection") from error

    def rest(self) -> None:
        """Close the connection until the next request, so that a member that stops does not wait for it."""
        self.close()

    def turn_to(self, name: str) -> None:
        """Use another object from now on."""
        self._prefix = f"{name}/".encode()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once."""
        if request in ("write_many", "slow_watch"):
            return self._beside(request, arguments)
        try:
            if request in ("watch", "progress"):
                return self._watch_until(arguments["revision"], arguments["until"], at_once=request == "progress")
            response = self._call(self._calls[request], self._message(request, arguments))
            return [response.header.revision, self._result(request, response)]
        except EtcdRefused as error:
            if error.code in _REFUSED:
                return ["no", error.details.rpartition(": ")[2]]
            if any(word in error.details for word in _UNSENT):
                raise NotDone(error.details) from error
            raise

    def _beside(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Write or watch a key of which the model knows nothing. Raises EtcdRefused."""
        key = _BESIDE + self._prefix.decode()
        with contextlib.closing(EtcdApi(self.target, _SLOW_S)) as api:
            if request == "write_many":
                return [api.put_many(key, "", arguments["count"]), "done"]
            try:
                return [0, watch_slowly(api, key)]
            except LookupError:  # the watches were fast enough
                return [0, None]

    def _range(self, between: Sequence[str]) -> dict[str, bytes]:
        first, end = between
        until = self._prefix + end.encode() if end else b""
        if end == TO_THE_END:
            until = self._end or range_end(self._prefix)
        return {"key": self._prefix + first.encode(), "range_end": until}

    def _message(self, request: str, a: Mapping[str, Any]) -> Any:
        if request == "put":
            kept = a.get("keeps")
            return rpc_pb2.PutRequest(
                key=self._prefix + a["key"].encode(),
                prev_kv=True,
                value=b"" if kept == "value" else a["value"].encode() + b"x" * a["size"],
                lease=0 if kept == "lease" else a["lease"],
                ignore_value=kept == "value",
                ignore_lease=kept == "lease",
            )
        if request == "delete":
            return rpc_pb2.DeleteRangeRequest(prev_kv=True, **self._range(a["range"]))
        if request == "get":
            only, limit = a.get("only"), a.get("limit", 0)
            return rpc_pb2.RangeRequest(
                revision=a["revision"],
                limit=limit,
                keys_only=only == "keys",
                count_only=only == "count",
                **_SORTS.get(a.get("order"), {}),
                **self._range(a["range"]),
            )
        if request in _OF_LEASES:
            return _OF_LEASES[request](ID=a["lease"], **({"TTL": a["ttl_s"]} if request == "grant" else {}))
        if request == "compact":
            return rpc_pb2.CompactionRequest(revision=a["revision"], physical=a.get("physical"))
        compare = [
            rpc_pb2.Compare(
                result="EQUAL", target="VERSION", version=one["version"], key=self._prefix + one["key"].encode()
            )
            for one in a["if"]
        ]
        sides = [
            [rpc_pb2.RequestOp(**{_FIELDS[kind][0]: self._message(kind, part)}) for kind, part in a[side]]
            for side in ("then", "else")
        ]
        return rpc_pb2.TxnRequest(compare=compare, success=sides[0], failure=sides[1])

    def _result(self, request: str, response: Any) -> Any:
        if request == "put":
            return [self._pair(response.prev_kv)] if response.HasField("prev_kv") else []
        if request == "delete":
            return list(map(self._pair, response.prev_kvs))
        if request == "get":
            return [[self._pair(one) for one in response.kvs], response.count, response.more]
        if request == "time_to_live":
            return [response.TTL, response.grantedTTL]
        if request != "txn":
            return "done"
        parts = ((_OF_RESPONSE[one.WhichOneof("response")], one) for one in response.responses)
        return [response.succeeded, [self._result(kind, getattr(one, _FIELDS[kind][1])) for kind, one in parts]]

    def _pair(self, one: Any) -> Pair:
        key, value = one.key[len(self._prefix) :].decode(), one.value.decode().rstrip("x")
        return [key, value, one.create_revision, one.mod_revision, one.version, one.lease]

    def own(self, between: Sequence[str]) -> tuple[int, list[Pair]]:
        """Return the member's revision, and its pairs, without contacting the others."""
        order = rpc_pb2.RangeRequest(serializable=True, **self._range(between))
        response = self._call(self._kv.Range, order)
        return response.header.revision, [self._pair(one) for one in response.kvs]

    def _watch_until(self, revision: int, until: int, *, at_once: bool) -> Any:
        """Return ``[first revision, events]`` of a watch, up to those of the revision ``until``.

        It ends with them, or when the member reports that it has sent everything up to there. The member is asked for
        that after a pause, or ``at_once``. If the first revision was compacted, the watch begins with the one to which
        it was. Raises EtcdRefused if it does not end in time.
        """
        events: list[Any] = []
        name = self._prefix.decode()
        watch = [(f"{name}a", f"{name}z".encode(), revision)]
        with (
            grpc.insecure_channel(self.target, options=CHANNEL_OPTIONS) as channel,
            contextlib.closing(
                self._stream_watches(watch, _WATCH_S, channel, progress=at_once, progress_s=_PROGRESS_S)
            ) as responses,
        ):
            for response in responses:
                if response.canceled:
                    if response.compact_revision > revision:
                        return self._watch_until(response.compact_revision, until, at_once=at_once)
                    return ["no", response.cancel_reason]
                events += [[one.kv.mod_revision, one.type, *self._pair(one.kv)[:2]] for one in response.events]
                reported = not response.events and not response.created and response.header.revision >= until
                if reported or (events and events[-1][0] >= until):
                    break
        return [revision, [one for one in events if one[0] <= until]]
