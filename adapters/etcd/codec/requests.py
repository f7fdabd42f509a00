"""Decodes the requests in etcd's log entries.

Sources: etcd's api/etcdserverpb/raft_internal.proto, raftpb's ConfChange, and the v2 Request.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache

from raftmon.monitor.raft.codecs.protobuf import VARINT, Malformed, Varints, fields
from raftmon.monitor.raft.message import LoggedOperation, describe_range_end, text_of

_OPERATION_NAMES = {
    3: "range", 4: "put", 5: "delete_range", 6: "txn", 7: "compaction", 8: "lease_grant", 9: "lease_revoke",
    10: "alarm", 11: "lease_checkpoint", 1000: "auth_enable", 1011: "auth_disable", 1012: "authenticate",
    1013: "auth_status", 1100: "user_add", 1101: "user_delete", 1102: "user_get", 1103: "user_change_password",
    1104: "user_grant_role", 1105: "user_revoke_role", 1106: "user_list", 1107: "role_list", 1200: "role_add",
    1201: "role_delete", 1202: "role_get", 1203: "role_grant_permission", 1204: "role_revoke_permission",
    1300: "cluster_version_set", 1301: "cluster_member_attr_set", 1302: "downgrade_info_set",
}  # fmt: skip
_V2_METHODS = {b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"}
_CONF_CHANGES = {0: "add_node", 1: "remove_node", 2: "update_node", 3: "add_learner"}
_TXN_OPERATIONS = {1: "range", 2: "put", 3: "delete_range", 4: "txn"}  # the fields of RequestOp
# InternalRaftRequest. Its header has the ID in a field of the same number.
_REQUEST_ID = 1
_REQUEST_HEADER = 100
_PUT_VALUE_TAG = 0x12
# The Request of the v2 store
_V2_ID, _V2_METHOD, _V2_PATH, _V2_VALUE = range(1, 5)
# The requests of rpc.proto
_KEY = 1
_RANGE_END = 2
_PUT_VALUE = 2
_PUT_LEASE = 3
_GRANT_TTL = 1
_GRANT_ID = 2
_REVOKE_ID = 1
_ALARM_ACTION, _ALARM_KIND = 1, 3
_ALARM_ACTIONS: dict[object, str] = {0: "list", 1: "raise", 2: "disarm"}
_ALARM_KINDS: dict[object, str] = {1: "NOSPACE", 2: "CORRUPT"}
_COMPACTION_REVISION = 1
_TXN_COMPARE, _TXN_SUCCESS, _TXN_FAILURE = range(1, 4)
# ClusterMemberAttrSetRequest of membership.proto
_MEMBER_ID = 1
_MEMBER_ATTRIBUTES = 2
_ATTRIBUTE_NAME = 1
# Compare of rpc.proto. Its targets have the names that ``etcdctl txn`` uses, each with the field of its operand.
_COMPARE_RESULT = 1
_COMPARE_TARGET = 2
_COMPARE_KEY = 3
_COMPARE_RANGE_END = 64
_COMPARE_SIGNS: dict[int | bytes, str] = {0: "=", 1: ">", 2: "<", 3: "!="}
_COMPARE_TARGETS: dict[int | bytes, tuple[str, int]] = {
    0: ("version", 4),
    1: ("create", 5),
    2: ("mod", 6),
    3: ("value", 7),
    4: ("lease", 8),
}
_SHOWN_COMPARISONS = 16
_SHOWN_KEY_BYTES = 256
_SHOWN_VALUE_BYTES = 64
_SIZE = rb"([\x80-\xff]{0,3}[\x00-\x7f])"
# Fast path for the most common entry: a put without a lease, followed by etcd's request header.
_PUT = re.compile(rb"(?:\x08" + VARINT + rb")?\x22" + _SIZE + rb"\x0a" + _SIZE, re.DOTALL).match
_HEADER = re.compile(rb"\xa2\x06([\x00-\x7f])\x08" + VARINT, re.DOTALL).match
_ATTRIBUTES = re.compile(r"^/0/members/([0-9a-f]+)/attributes$")
_NOOP = (LoggedOperation("noop"),)
_MAX_CACHED_BYTES = 256
_varint_values = Varints()


def read_entry_data(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return the operations of an entry of this type. Undecodable bytes become one ``opaque`` operation."""
    if len(data) <= _MAX_CACHED_BYTES:
        return _parse_small_entry(kind, data)
    return _parse_entry(kind, data)


@lru_cache(maxsize=8192)
def _parse_small_entry(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """An entry is proposed, sent to each follower, and perhaps sent again. It is parsed once."""
    return _parse_entry(kind, data)


def _parse_entry(kind: int, data: bytes) -> tuple[LoggedOperation, ...]:
    try:
        if kind:  # 0 is a normal entry
            return _parse_conf_change(kind, data)
        if not data:
            return _NOOP
        return _parse_plain_put(data) or _parse_request(data)
    except (Malformed, UnicodeDecodeError):
        return (LoggedOperation("opaque", value=data),)


def _parse_plain_put(data: bytes) -> tuple[LoggedOperation, ...] | None:
    """Return the operation of an entry that has only a put without a lease, and a header. None for any other.

    This is a fast path for the layout: [ID], put (size, key, value), header (size, ID).
    """
    match = _PUT(data)
    if match is None:
        return None

    outer_id, put_size, key_size = match.groups()
    put_start = match.end(2)  # after the put's size
    put_end = put_start + _varint_values[put_size]
    key_end = match.end() + _varint_values[key_size]
    if key_end >= put_end or put_end > len(data) or data[key_end] != _PUT_VALUE_TAG:
        return None

    # The varint with the value's size is decoded inline, because most entries come this way.
    offset = key_end + 1
    value_size = shift = 0
    while offset < put_end:
        byte = data[offset]
        offset += 1
        value_size |= (byte & 0x7F) << shift
        shift += 7
        if byte < 0x80:
            break
    if offset + value_size != put_end:
        return None

    header = _HEADER(data, put_end)
    if header is None:
        return None
    header_size, header_id = header.groups()
    if header.end(1) + header_size[0] != len(data):  # further fields follow the header
        return None
    request_id = _varint_values[header_id] or (_varint_values[outer_id] if outer_id else 0)
    return (LoggedOperation("put", data[match.end() : key_end], data[offset:put_end], request_id),)


def _parse_v2_request(message: dict[int, int | bytes], method: bytes) -> LoggedOperation:
    """Return the operation of a request to the old v2 store, such as ``v2_put``. Raises Malformed."""
    path = message.get(_V2_PATH, b"")
    value = message.get(_V2_VALUE, b"")
    request_id = message.get(_V2_ID, 0)
    if not isinstance(path, bytes) or not isinstance(value, bytes) or not isinstance(request_id, int):
        raise Malformed("a v2 request has a field of the wrong type")
    return LoggedOperation("v2_" + method.decode().lower(), path, value, request_id)


def _read_request_id(message: dict[int, int | bytes]) -> int:
    """Return the ID in a request's header or, without a header, in the request itself. 0 if there is none."""
    header = message.get(_REQUEST_HEADER)
    fields_with_id = dict(fields(header)) if isinstance(header, bytes) else message
    request_id = fields_with_id.get(_REQUEST_ID, 0)
    return request_id if isinstance(request_id, int) else 0


def _parse_request(data: bytes) -> tuple[LoggedOperation, ...]:
    """Return the operations in the data of a normal entry. Raises Malformed."""
    message = dict(fields(data))
    method = message.get(_V2_METHOD)
    if isinstance(method, bytes) and method in _V2_METHODS:
        return (_parse_v2_request(message, method),)

    # An InternalRaftRequest has one field for each kind of operation.
    request_id = _read_request_id(message)
    operations: list[LoggedOperation] = []
    for number, body in message.items():
        if number in _OPERATION_NAMES and isinstance(body, bytes):
            operations += _parse_operation(_OPERATION_NAMES[number], body, request_id)
        elif number not in (_REQUEST_ID, _REQUEST_HEADER):
            raise Malformed(f"a request has no field {number}")
    return tuple(operations) or (LoggedOperation("empty", request_id=request_id),)


def _parse_operation(name: str, body: bytes, request_id: int, depth: int = 0) -> Iterator[LoggedOperation]:
    """Yield the operations of the encoded request ``name``. ``depth`` counts the transactions around it."""
    message = dict(fields(body)) if name != "txn" else {}

    def bytes_field(number: int) -> bytes:
        value = message.get(number, b"")
        return value if isinstance(value, bytes) else b""

    if name == "put":
        lease = message.get(_PUT_LEASE, 0)
        detail = f"lease {lease:x}" if isinstance(lease, int) and lease else ""
        yield LoggedOperation(name, bytes_field(_KEY), bytes_field(_PUT_VALUE), request_id, detail)
    elif name in ("range", "delete_range"):
        detail = describe_range_end(bytes_field(_RANGE_END))
        yield LoggedOperation(name, bytes_field(_KEY), request_id=request_id, detail=detail)
    elif name == "txn":
        if depth > 8:
            raise Malformed("transactions nest deeper than 8")
        yield from _parse_transaction(body, request_id, depth)
    elif name == "lease_grant":
        detail = f"ttl {message.get(_GRANT_TTL, 0)!r} s, lease {_hex(message.get(_GRANT_ID, 0))}"
        yield LoggedOperation(name, request_id=request_id, detail=detail)
    elif name == "lease_revoke":
        yield LoggedOperation(name, request_id=request_id, detail=f"lease {_hex(message.get(_REVOKE_ID, 0))}")
    elif name == "compaction":
        yield LoggedOperation(name, request_id=request_id, detail=f"revision {message.get(_COMPACTION_REVISION, 0)!r}")
    else:
        detail = _describe_alarm(message) if name == "alarm" else ""
        yield LoggedOperation(name, value=body, request_id=request_id, detail=detail)


def _describe_alarm(request: Mapping[int, int | bytes]) -> str:
    """Return ``list``, which each health check asks for, or a text such as ``raise NOSPACE``."""
    action = _ALARM_ACTIONS.get(request.get(_ALARM_ACTION, 0), "")
    kind = _ALARM_KINDS.get(request.get(_ALARM_KIND, 0), "")
    return f"{action} {kind}".strip()


def _hex(value: int | bytes) -> str:
    return f"{value:x}" if isinstance(value, int) else value.hex()


def _parse_transaction(body: bytes, request_id: int, depth: int) -> Iterator[LoggedOperation]:
    """Yield the txn itself, then the operations of both branches: the log does not show which one was executed."""
    comparisons: list[bytes] = []
    inner: list[LoggedOperation] = []
    for number, part in fields(body):
        if number == _TXN_COMPARE and isinstance(part, bytes):
            comparisons.append(part)
        elif number in (_TXN_SUCCESS, _TXN_FAILURE) and isinstance(part, bytes):
            branch = "then" if number == _TXN_SUCCESS else "else"
            inner += _parse_transaction_step(part, branch, request_id, depth)
        else:
            raise Malformed(f"a transaction has no field {number}")

    yield LoggedOperation("txn", b"", b"", request_id, _describe_condition(comparisons))
    yield from inner


def _parse_transaction_step(step: bytes, branch: str, request_id: int, depth: int) -> Iterator[LoggedOperation]:
    """Yield the operations of one RequestOp. A put becomes ``txn_put``, with its branch as the detail."""
    for kind, request in fields(step):
        name = _TXN_OPERATIONS.get(kind)
        if name is None or not isinstance(request, bytes):
            raise Malformed(f"a transaction has no operation {kind}")

        prefix = "" if name == "txn" else "txn_"  # the steps of an inner transaction have the prefix already
        for operation in _parse_operation(name, request, request_id, depth + 1):
            detail = f"{branch}, {operation.detail}" if operation.detail else branch
            yield LoggedOperation(prefix + operation.name, operation.key, operation.value, request_id, detail)


def _describe_condition(comparisons: list[bytes]) -> str:
    """Return the condition of a transaction, such as ``if mod(k1) = 7 and value(k2) != a``."""
    if not comparisons:
        return "without a condition"

    texts = [_describe_comparison(comparison) for comparison in comparisons[:_SHOWN_COMPARISONS]]
    if len(comparisons) > len(texts):
        texts.append(f"{len(comparisons) - len(texts)} more")
    return "if " + " and ".join(texts)


def _describe_comparison(comparison: bytes) -> str:
    """Return an encoded Compare message as text, such as ``mod(k1) = 7``."""
    try:
        message = dict(fields(comparison))
        sign = _COMPARE_SIGNS[message.get(_COMPARE_RESULT, 0)]
        target, operand_field = _COMPARE_TARGETS[message.get(_COMPARE_TARGET, 0)]
    except (Malformed, KeyError):
        return "(unknown comparison)"  # the transaction's operations are still worth decoding

    keys = _format_field(message.get(_COMPARE_KEY, b""), _SHOWN_KEY_BYTES)
    if (range_end := message.get(_COMPARE_RANGE_END)) and isinstance(range_end, bytes):
        keys += f" {describe_range_end(range_end)}"

    operand = message.get(operand_field, b"" if target == "value" else 0)
    operand_text = _hex(operand) if target == "lease" else _format_field(operand, _SHOWN_VALUE_BYTES)
    return f"{target}({keys}) {sign} {operand_text}"


def _format_field(value: int | bytes, limit: int) -> str:
    """Return a field of type int64 as a number, and one of type bytes as the text of its first ``limit`` bytes."""
    if isinstance(value, int):
        is_negative = value >> 63  # two's complement
        return str(value - (1 << 64) if is_negative else value)
    if len(value) > limit:
        return text_of(value[:limit]) + "…"
    return text_of(value) or '""'


def _parse_conf_change(entry_type: int, data: bytes) -> tuple[LoggedOperation, ...]:
    """Return one operation for each change of members in an entry.

    Its key is the member's id in hexadecimal, and its detail the kind of change, such as ``add_node``.
    """
    if entry_type == 1:  # ConfChange: 2 type, 3 node_id, 4 context
        message = dict(fields(data))
        change = message.get(2, 0)
        node = message.get(3, 0)
        context = message.get(4, b"")
        if not isinstance(change, int) or not isinstance(node, int) or not isinstance(context, bytes):
            raise Malformed("a configuration change has a field of the wrong type")
        name = _CONF_CHANGES.get(change, f"change_{change}")
        return (LoggedOperation("conf_change", f"{node:x}".encode(), context, 0, name),)

    # ConfChangeV2: 2 changes, each with 1 type and 2 node_id.
    changes = []
    for number, part in fields(data):
        if number == 2 and isinstance(part, bytes):
            message = dict(fields(part))
            change = message.get(1, 0)
            node = message.get(2, 0)
            if isinstance(change, int) and isinstance(node, int):
                name = _CONF_CHANGES.get(change, f"change_{change}")
                changes.append(LoggedOperation("conf_change", f"{node:x}".encode(), b"", 0, name))
    # A ConfChangeV2 without changes ends the joint configuration.
    return tuple(changes) or (LoggedOperation("conf_change", detail="leave joint"),)


def may_publish(data: bytes) -> bool:
    """Whether an entry may publish a member's attributes."""
    start = data[:64]
    return b"/members/" in start or b"\xaa\x51" in start


def published_name(operation: LoggedOperation) -> tuple[int, str] | None:
    """Return (node id, name) if the operation publishes them: through the v2 store, or since 3.6 by a request."""
    if operation.name == "cluster_member_attr_set":
        return _parse_member_name(operation.value)
    if operation.name != "v2_put":
        return None

    # The key is /0/members/ID/attributes, with the id in hexadecimal. The value is JSON.
    path = _ATTRIBUTES.match(operation.key.decode("utf-8", "replace"))
    name = re.search(rb'"name":"([^"\\]*)"', operation.value)
    if path is None or name is None or len(path[1]) > 16:  # an id has 64 bits
        return None
    return int(path[1], 16), name[1].decode("utf-8", "replace")


def _parse_member_name(request: bytes) -> tuple[int, str] | None:
    """Return the ID and name that a member of etcd 3.6 or newer publishes, or None."""
    try:
        message = dict(fields(request))
        member_id = message.get(_MEMBER_ID)
        attributes = message.get(_MEMBER_ATTRIBUTES)
        name = dict(fields(attributes)).get(_ATTRIBUTE_NAME) if isinstance(attributes, bytes) else None
    except Malformed:
        return None

    if isinstance(member_id, int) and isinstance(name, bytes):
        return member_id, name.decode("utf-8", "replace")
    return None


def conf_change_member(operation: LoggedOperation) -> tuple[int, bytes] | None:
    """Return (node id, its Member as JSON) if the operation adds or updates a member, otherwise None."""
    if operation.name != "conf_change" or operation.detail == "remove_node" or not operation.key:
        return None
    return int(operation.key, 16), operation.value
