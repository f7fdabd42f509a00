"""Identifies calls of etcd by their messages, if the name of the method was sent before the capture began.

Many calls are ambiguous. A key and a second field, answered by a bare header, may be a put, an empty listing, a
deletion of no keys, or a new user.
"""

from __future__ import annotations

from typing import Any

from raftmon.adapters.etcd.traffic_commands import KV, Message, key_field, last_field, range_of
from raftmon.driver.tools.captures.effects import Reach, keys_under
from raftmon.monitor.raft.codecs.protobuf import Malformed
from raftmon.monitor.raft.codecs.protobuf_message import message

_COMPARE_FIELDS = {1, 2, 3, 4, 5, 6, 7, 8, 64}
_LAST_PUT_FIELD = 6


def _parse(raw: Any) -> Message:
    """Return the fields of a nested message, or none if ``raw`` is not a message."""
    try:
        return message(raw) if isinstance(raw, bytes) else {}
    except Malformed:
        return {}


def _has_bytes(fields: Message, number: int) -> bool:
    return isinstance(last_field(fields, number), bytes)


def _has_number(fields: Message, number: int) -> bool:
    return isinstance(last_field(fields, number, None), int)


def has_etcd_header(response: Message) -> bool:
    """Whether a response begins with etcd's ResponseHeader."""
    header = _parse(last_field(response, 1))
    return {1, 2, 3} <= set(header) <= {1, 2, 3, 4} and all(_has_number(header, number) for number in header)


def _is_transaction(request: Message) -> bool:
    """Whether a request looks like a TxnRequest: 1 compare (with 3 key), 2 success, 3 failure."""
    if not request or not set(request) <= {1, 2, 3}:
        return False

    for compare in map(_parse, request.get(1, [])):
        has_key = _has_bytes(compare, 3)
        if not has_key or not set(compare) <= _COMPARE_FIELDS:
            return False

    # A RequestOp is exactly one of 1 range, 2 put, 3 delete, 4 txn.
    for operation in map(_parse, request.get(2, []) + request.get(3, [])):
        has_known_kind = any(_has_bytes(operation, kind) for kind in (1, 2, 3, 4))
        if len(operation) != 1 or not has_known_kind:
            return False
    return True


def identify_method(request: Message, response: Message | None) -> str:
    """Infer a call's method from the numbers and types of its protobuf fields. Return "" if it is ambiguous."""
    if response is not None and not has_etcd_header(response):
        return ""
    if _is_transaction(request):
        return KV + "Txn"
    has_key = _has_bytes(request, 1)
    if not has_key:
        return ""
    if max(request) > _LAST_PUT_FIELD:  # only a RangeRequest has that many fields
        return KV + "Range"
    if response is None:
        return ""

    # RangeResponse: 2 kvs, 4 count. PutResponse: 2 prev_kv. DeleteRangeResponse: 2 deleted, 3 prev_kvs.
    pair = _parse(last_field(response, 2))
    has_pair_and_count = _has_bytes(pair, 1) and _has_number(response, 4)
    if has_pair_and_count:
        return KV + "Range"

    asks_for_previous = _has_number(request, 4)
    returns_same_key = last_field(pair, 1) == last_field(request, 1) and _has_number(pair, 3)
    if asks_for_previous and returns_same_key:
        return KV + "Put"

    has_deleted_count = _has_number(response, 2)
    if has_deleted_count and not _has_number(response, 3) and set(response) <= {1, 2, 3}:
        return KV + "DeleteRange"
    return ""


def possible_reach(request: Message, response: Message | None) -> list[Reach]:
    """Return the keys that an unidentified call may have changed."""
    # In every request that changes keys, field 1 has the key, the lock's name or the leader.
    if not _has_bytes(request, 1):
        return []
    key = key_field(request)
    reaches: list[Reach] = [key]
    may_be_lock_or_campaign = response is None or 2 in response  # these return the key that they created
    if may_be_lock_or_campaign:
        reaches.append(keys_under(key + "/"))
    may_delete_range = response is None and _has_bytes(request, 2)  # the end of the range
    if may_delete_range:
        reaches.append(range_of(request))
    leader = _parse(last_field(request, 1))
    if _has_bytes(leader, 2):  # Proclaim and Resign change the leader's key
        reaches.append(key_field(leader, 2))
    return reaches
