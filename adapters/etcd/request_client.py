"""Client of etcd that sends any request once, for objects that are prefixes (``requests.py``)."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from etcd3.etcdrpc import rpc_pb2

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.adapters.etcd.channels import open_channel, range_end
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.adapters.etcd.plain_grpc import PlainChannel
from raftmon.adapters.etcd.semantics import TO_THE_END
from raftmon.adapters.etcd.slow_watches import watch_slowly
from raftmon.search import NotDone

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
_LEASE_REQUESTS = {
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
_REQUEST_OF_RESPONSE = {response: request for request, (_, response) in _FIELDS.items()}
WATCH_S = 4.0
_PROGRESS_S = 0.3
_SLOW_S = 30.0
_UNMODELLED_PREFIX = "!"
"""The first character of keys that no range and no watch of a program includes."""

Pair = list[Any]
"""(key, value, create revision, mod revision, version, lease)"""


class EtcdRequests(EtcdApi):
    """Client for one object. ``ask`` returns ``[revision, result]``, or ``["no", message]`` if etcd refuses.

    Only the ``last`` object may delete up to the end of all keys. For others, a range ends with their own last key.
    """

    def __init__(self, member: Endpoint, name: str, timeout_s: float, *, last: bool = False) -> None:
        super().__init__(member, timeout_s, partial(PlainChannel, tls=member.tls))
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
            raise NotDone(f"{member.name} takes no connection") from error

    def rest(self) -> None:
        """Close the connection until the next request, so that a member that stops does not wait for it."""
        self.close()

    def turn_to(self, name: str) -> None:
        """Use another object from now on."""
        self._prefix = f"{name}/".encode()

    def ask(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Send a request once. Return ``[revision, result]``, or ``["no", reason]`` for a documented refusal.

        Raises NotDone if the request was not sent, and EtcdRefused for any other error.
        """
        if request in ("write_many", "slow_watch"):
            return self._ask_outside_model(request, arguments)

        try:
            if request in ("watch", "progress"):
                return self._watch_until(arguments["revision"], arguments["until"], at_once=request == "progress")
            response = self._call(self._calls[request], self._build_request(request, arguments))
            return [response.header.revision, self._parse_result(request, response)]
        except EtcdRefused as error:
            if error.code == "UNAUTHENTICATED":
                raise NotDone(error.details) from error
            if error.code in _REFUSED:
                return ["no", error.details.rpartition(": ")[2]]
            if any(word in error.details for word in _UNSENT):
                raise NotDone(error.details) from error
            raise

    def _ask_outside_model(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Write or watch a key of which the model knows nothing. Raises EtcdRefused.

        Returns ``[revision, "done"]`` for the writes, and ``[0, description of lost events or None]`` for the watch.
        """
        key = _UNMODELLED_PREFIX + self._prefix.decode()
        with contextlib.closing(EtcdApi(self._endpoint, _SLOW_S)) as api:
            if request == "write_many":
                return [api.put_many(key, "", arguments["count"]), "done"]
            try:
                return [0, watch_slowly(api, key)]
            except LookupError:  # the watches were fast enough
                return [0, None]

    def _range_fields(self, key_range: Sequence[str]) -> dict[str, bytes]:
        """Return ``key`` and ``range_end`` for [first, end] below the object's prefix. An empty end means one key."""
        first, end = key_range
        end_key = self._prefix + end.encode() if end else b""
        if end == TO_THE_END:
            end_key = self._end or range_end(self._prefix)
        return {"key": self._prefix + first.encode(), "range_end": end_key}

    def _build_request(self, request: str, arguments: Mapping[str, Any]) -> Any:
        """Return the protobuf message for a request of a program."""
        if request == "put":
            kept = arguments.get("keeps")
            return rpc_pb2.PutRequest(
                key=self._prefix + arguments["key"].encode(),
                prev_kv=True,
                value=b"" if kept == "value" else arguments["value"].encode() + b"x" * arguments["size"],
                lease=0 if kept == "lease" else arguments["lease"],
                ignore_value=kept == "value",
                ignore_lease=kept == "lease",
            )
        if request == "delete":
            return rpc_pb2.DeleteRangeRequest(prev_kv=True, **self._range_fields(arguments["range"]))
        if request == "get":
            only = arguments.get("only")
            limit = arguments.get("limit", 0)
            return rpc_pb2.RangeRequest(
                revision=arguments["revision"],
                limit=limit,
                keys_only=only == "keys",
                count_only=only == "count",
                **_SORTS.get(arguments.get("order"), {}),
                **self._range_fields(arguments["range"]),
            )
        if request in _LEASE_REQUESTS:
            fields = {"ID": arguments["lease"]}
            if request == "grant":
                fields["TTL"] = arguments["ttl_s"]
            return _LEASE_REQUESTS[request](**fields)
        if request == "compact":
            return rpc_pb2.CompactionRequest(revision=arguments["revision"], physical=arguments.get("physical"))
        return self._build_transaction(arguments)

    def _build_transaction(self, arguments: Mapping[str, Any]) -> Any:
        """Return the TxnRequest for ``if``, ``then`` and ``else``. Each condition compares the version of a key."""
        compare = [
            rpc_pb2.Compare(
                result="EQUAL",
                target="VERSION",
                version=condition["version"],
                key=self._prefix + condition["key"].encode(),
            )
            for condition in arguments["if"]
        ]
        success = self._build_branch(arguments["then"])
        failure = self._build_branch(arguments["else"])
        return rpc_pb2.TxnRequest(compare=compare, success=success, failure=failure)

    def _build_branch(self, operations: Sequence[Any]) -> list[Any]:
        """Return a RequestOp for each (request, arguments) in a branch of a transaction."""
        request_ops = []
        for request, arguments in operations:
            field, _ = _FIELDS[request]
            request_ops.append(rpc_pb2.RequestOp(**{field: self._build_request(request, arguments)}))
        return request_ops

    def _parse_result(self, request: str, response: Any) -> Any:
        """Return a protobuf response as plain lists, as the model has them. Writes return the previous pairs."""
        if request == "put":
            return [self._parse_pair(response.prev_kv)] if response.HasField("prev_kv") else []
        if request == "delete":
            return list(map(self._parse_pair, response.prev_kvs))
        if request == "get":
            return [[self._parse_pair(pair) for pair in response.kvs], response.count, response.more]
        if request == "time_to_live":
            return [response.TTL, response.grantedTTL]
        if request != "txn":
            return "done"

        results = []
        for operation in response.responses:
            field = operation.WhichOneof("response")
            results.append(self._parse_result(_REQUEST_OF_RESPONSE[field], getattr(operation, field)))
        return [response.succeeded, results]

    def _parse_pair(self, pair: Any) -> Pair:
        key = pair.key[len(self._prefix) :].decode()
        value = pair.value.decode().rstrip("x")
        return [key, value, pair.create_revision, pair.mod_revision, pair.version, pair.lease]

    def own(self, between: Sequence[str]) -> tuple[int, list[Pair]]:
        """Return the member's revision, and its pairs, without contacting the others."""
        request = rpc_pb2.RangeRequest(serializable=True, **self._range_fields(between))
        response = self._call(self._kv.Range, request)
        return response.header.revision, [self._parse_pair(pair) for pair in response.kvs]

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
            open_channel(self.target, self._endpoint.tls) as channel,
            contextlib.closing(
                self._stream_watches(watch, WATCH_S, channel, progress=at_once, progress_s=_PROGRESS_S)
            ) as responses,
        ):
            for response in responses:
                if response.canceled:
                    if response.compact_revision > revision:
                        return self._watch_until(response.compact_revision, until, at_once=at_once)
                    return ["no", response.cancel_reason]
                for event in response.events:
                    key, value, *_ = self._parse_pair(event.kv)
                    events.append([event.kv.mod_revision, event.type, key, value])

                # A response without events reports the watch's progress, unless it confirms its creation.
                has_progressed = not response.events and not response.created and response.header.revision >= until
                if has_progressed or (events and events[-1][0] >= until):
                    break
        return [revision, [event for event in events if event[0] <= until]]
