"""Sends any request of etcd's API to one member, once, by gRPC or through the JSON gateway."""

from __future__ import annotations

import contextlib
import queue
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from http.client import HTTPException
from operator import attrgetter
from typing import Any

import grpc
from google.protobuf import json_format

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.etcd.channels import open_channel
from raftmon.adapters.etcd.endpoint import Endpoint, make_metadata
from raftmon.adapters.etcd.model.call import ApiCall, Behaviour
from raftmon.adapters.etcd.services import Method
from raftmon.adapters.tls_identity import open_http
from raftmon.setup.errors import RaftmonError
from raftmon.setup.util.waiting import until

_UNORDERED = {
    "leases": attrgetter("ID"),
    "members": attrgetter("ID"),
    "alarms": attrgetter("memberID", "alarm"),
    "perm": attrgetter("key", "range_end"),
}
"""The lists whose order etcd does not promise, with the order that the model gives them."""
_POLL_S = 0.002


class CallError(RaftmonError):
    """A call ended without a response. The message is the member's own, if it sent one."""


@contextlib.contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except grpc.RpcError as error:
        raise CallError(f"{error.code().name}: {error.details()}") from error
    except (Definite, Indefinite, OSError, HTTPException) as error:
        raise CallError(str(error)) from error


class Stream:
    """A call with several requests or responses."""

    def __init__(self, start: Callable[[Iterator[Any]], Any]) -> None:
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._responses: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._call = start(iter(self._requests.get, None))
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        try:
            with _translate_errors():
                for response in self._call:
                    self._responses.put(response)
            self._responses.put(CallError("the member ended the stream"))
        except CallError as error:
            self._responses.put(error)

    def send(self, request: Any) -> None:
        """Send a request. None closes the client's side."""
        self._requests.put(request)

    def receive(self, timeout_s: float) -> Any:
        """Return the next response. Raises CallError."""
        try:
            response = self._responses.get(timeout=timeout_s)
        except queue.Empty:
            raise CallError(f"DEADLINE_EXCEEDED: nothing came for {timeout_s:g} s") from None
        if isinstance(response, CallError):
            raise response
        return response

    def close(self) -> None:
        """End the call."""
        self.send(None)
        self._call.cancel()


def _list_metadata(call: ApiCall, token: str) -> Sequence[tuple[str, str]]:
    metadata = make_metadata(token)
    return [*metadata, ("hasleader", "true")] if call.behaviour is Behaviour.REQUIRES_LEADER else metadata


class Connection:
    """A connection to a member. The caller gives each token, because logins are under test. Raises CallError."""

    def __init__(self, endpoint: Endpoint, methods: Mapping[str, Method]) -> None:
        self.endpoint = endpoint
        self._methods = methods
        self._channel = open_channel(endpoint.target, endpoint.tls)

    def close(self) -> None:
        """End the connection and its streams."""
        self._channel.close()

    def _make_stub(self, kind: Callable[..., Any], call: ApiCall) -> Any:
        method = self._methods[call.method]
        path = f"/{method.service}/{method.name}"
        return kind(path, method.request_class.SerializeToString, method.response_class.FromString)

    def send(self, call: ApiCall, token: str, timeout_s: float) -> Any:
        """Return the response. Of a stream, return the first response, or all parts as one."""
        method = self._methods[call.method]
        with _translate_errors():
            if call.behaviour is Behaviour.USES_GATEWAY and method.gateway_path:
                body = json_format.MessageToDict(call.request, preserving_proto_field_name=True)
                content = self.endpoint.post(method.gateway_path, body, timeout_s, token)
                response = json_format.ParseDict(content, method.response_class(), ignore_unknown_fields=True)
            else:
                stub = self._make_stub(
                    self._channel.unary_stream if method.is_stream else self._channel.unary_unary, call
                )
                response = stub(call.request, timeout=timeout_s, metadata=_list_metadata(call, token))
                response = _join_parts(call.method, response) if method.is_stream else response

        for field, order in _UNORDERED.items():
            if hasattr(response, field):
                getattr(response, field).sort(key=order)
        return response

    def send_and_cancel(self, call: ApiCall, token: str, timeout_s: float, when: Callable[[], object]) -> Any:
        """Cancel a call as soon as a condition holds, and return None. Return the response if that comes first."""
        stub = self._make_stub(self._channel.unary_unary, call)
        future = stub.future(call.request, timeout=timeout_s, metadata=_list_metadata(call, token))
        until(lambda: future.done() or when(), 2 * timeout_s, _POLL_S)
        with _translate_errors():
            return None if future.cancel() else future.result()

    def fetch(self, path: str, timeout_s: float) -> tuple[int, str]:
        """Return the status and the text of an HTTP page."""
        connection = open_http(self.endpoint.target, timeout_s, self.endpoint.tls)
        with _translate_errors(), contextlib.closing(connection):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def open_stream(self, call: ApiCall, token: str) -> Stream:
        """Return a stream on which nothing has been sent."""
        stub = self._make_stub(self._channel.stream_stream, call)
        return Stream(lambda requests: stub(requests, metadata=_list_metadata(call, token)))


def _join_parts(method: str, responses: Any) -> Any:
    try:
        if (first := next(responses, None)) is None:
            raise CallError("the member ended the stream")
        if method == "Snapshot":
            first.blob += b"".join(part.blob for part in responses)
        if method == "RangeStream":
            for part in responses:
                first.MergeFrom(part)
            return first.range_response
        return first
    finally:
        responses.cancel()
