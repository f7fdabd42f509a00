"""Sends each request with each field at its extremes, as the definitions of the services give them."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import Any

from google.protobuf.descriptor import FieldDescriptor

from raftmon.adapters.etcd.model.call import ApiCall
from raftmon.adapters.etcd.scripts.circumstances import crash
from raftmon.adapters.etcd.scripts.connection import CallError
from raftmon.adapters.etcd.scripts.session import Session

_EXTREMES: Mapping[int, tuple[Any, ...]] = {
    FieldDescriptor.TYPE_INT64: (-(2**63), -1, 2**63 - 1),
    FieldDescriptor.TYPE_UINT64: (2**64 - 1,),
    FieldDescriptor.TYPE_BOOL: (True,),
    FieldDescriptor.TYPE_BYTES: (b"", b"\0", b"\xff" * 300),
    FieldDescriptor.TYPE_STRING: ("", "\0", "ä" * 300),
}
_USUAL: Mapping[str, Any] = {"key": b"a", "range_end": b"z", "name": "a", "role": "a", "user": "a", "TTL": 3600}
"""The values of the other fields, so that a request gets past the first checks."""
_DEPTH = 3
_WAIT_S = 0.05
_WAITING = ("Watch", "Lock", "Campaign", "Observe")
"""The requests that may rightly get no response."""


def _fill(message: Any) -> dict[str, Any]:
    usual = {field: _USUAL[field.name] for field in message.fields if field.name in _USUAL}
    return {
        field.name: value.encode() if field.type == FieldDescriptor.TYPE_BYTES and isinstance(value, str) else value
        for field, value in usual.items()
    }


def list_extremes(message: Any, depth: int = _DEPTH) -> Iterator[dict[str, Any]]:
    """Yield the fields of messages that are empty, or in which one field is extreme."""
    yield {}
    for field in message.fields if depth else ():
        is_list = field.default_value == []
        for value in (
            list_extremes(field.message_type, depth - 1) if field.message_type else _EXTREMES.get(field.type, ())
        ):
            yield _fill(message) | {field.name: [value] if is_list else value}


def _send(session: Session, call: ApiCall) -> None:
    """Require a response or a refusal, and that a write succeeds afterwards."""
    may_wait = call.method in _WAITING
    connection = session.connect(call.node)
    write = session.make_call("Txn", {"success": [{"request_put": {"key": key}} for key in (b"a", b"b")]})
    sent_ns = time.monotonic_ns()
    try:
        connection.send(call, "", _WAIT_S if may_wait else session.timeout_s)
    except CallError as error:
        if not may_wait and time.monotonic_ns() - sent_ns >= session.timeout_s * 1e9:
            session.fail("no response", f"{call.node} did not answer {call}", error, sent_ns)
    try:
        connection.send(write, "", session.timeout_s)
    except CallError as error:
        session.fail("no service", f"{call.node} took no write after {call}", error, sent_ns)


def send_extremes(session: Session) -> str:
    """Whether a member accepts such a request or not, it responds, goes on serving, and starts again."""
    count = 0
    for method in session.methods.values():
        if method.name.startswith(("User", "Role")):
            for addition in ("UserAdd", "RoleAdd"):
                _send(session, session.make_call(addition, {"name": _USUAL["name"]}))
        for fields in list_extremes(method.request_class.DESCRIPTOR):
            _send(session, session.make_call(method.name, fields))
            count += 1
    session.begin_event("these requests and a crash")
    crash(session)
    return f"the member survived {count} requests of {len(session.methods)} kinds"
