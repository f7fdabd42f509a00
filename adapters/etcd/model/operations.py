"""Translates reads, writes and transactions between protobuf and the model of the searches (``semantics.py``)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from raftmon.adapters.etcd.model.outcome import Expected, Refused
from raftmon.adapters.etcd.semantics import is_in_range
from raftmon.search import ANY

KINDS = {"RangeRequest": "get", "PutRequest": "put", "DeleteRangeRequest": "delete", "TxnRequest": "txn"}
_RESPONSE_FIELDS = {
    "get": "response_range",
    "put": "response_put",
    "delete": "response_delete_range",
    "txn": "response_txn",
}
_PAIR_FIELDS = ("key", "value", "create_revision", "mod_revision", "version", "lease")

# By their numbers in rpc.proto
_SORT_TARGETS = ("key", "version", "create_revision", "mod_revision", "value")
_COMPARE_TARGETS = ("version", "create_revision", "mod_revision", "value", "lease")
_COMPARE_RESULTS = ("=", ">", "<", "!=")
_DESCEND = 2


def to_text(data: bytes) -> str:
    """Return bytes as the model has them. This encoding keeps their order."""
    return data.decode("latin-1")


def to_bytes(text: str) -> bytes:
    """Reverse ``to_text``."""
    return text.encode("latin-1")


def kind_of(request: Any) -> str:
    """Return ``get``, ``put``, ``delete`` or ``txn``, or "" for any other request."""
    return KINDS.get(request.DESCRIPTOR.name, "")


def range_of(request: Any) -> list[str]:
    """Return the first key and the end of the keys that a request names."""
    return [to_text(request.key), to_text(getattr(request, "range_end", b""))]


def unwrap(branch: Sequence[Any]) -> list[Any]:
    """Return the requests in a branch of a transaction."""
    return [getattr(operation, operation.WhichOneof("request")) for operation in branch]


def walk(request: Any, depth: int = 0) -> Iterator[tuple[Any, int]]:
    """Yield a request and those in both of its branches, each with the number of transactions around it."""
    yield request, depth
    if kind_of(request) == "txn":
        for inner in unwrap([*request.success, *request.failure]):
            yield from walk(inner, depth + 1)


def validate(request: Any, most_operations: int) -> None:
    """Raise Refused if a request is invalid in every state."""
    if kind_of(request) == "txn":
        _validate_transaction(request, most_operations)
    elif not request.key:
        raise Refused("key is not provided")
    elif kind_of(request) == "put" and request.ignore_value and request.value:
        raise Refused("value is provided")
    elif kind_of(request) == "put" and request.ignore_lease and request.lease:
        raise Refused("lease is provided")


def _validate_transaction(request: Any, most_operations: int) -> None:
    size = max(len(request.compare), len(request.success), len(request.failure))
    if size > most_operations:
        raise Refused("too many operations")
    for inner in (*request.compare, *unwrap([*request.success, *request.failure])):
        validate(inner, most_operations - size)

    # A branch may delete a key twice, but may not change it in any other way after a put.
    for branch in (request.success, request.failure):
        changes = [
            (position, kind_of(part), range_of(part))
            for position, inner in enumerate(unwrap(branch))
            for part, _depth in walk(inner)
            if kind_of(part) in ("put", "delete")
        ]
        for position, kind, (key, _end) in changes:
            if kind == "put" and any(other != position and is_in_range(key, keys) for other, _, keys in changes):
                raise Refused("duplicate key")


def to_arguments(request: Any) -> dict[str, Any]:
    """Return a request as ``apply_request`` takes it."""
    match kind_of(request):
        case "put":
            kept = [name for name in ("value", "lease") if getattr(request, f"ignore_{name}")]
            return {"key": to_text(request.key), "value": to_text(request.value), "lease": request.lease, "keeps": kept}
        case "delete":
            return {"range": range_of(request)}
        case "get":
            return {
                "range": range_of(request),
                "revision": max(request.revision, 0),
                "limit": max(request.limit, 0),
                "only": "count" if request.count_only else "keys" if request.keys_only else "",
                "sort": (_PAIR_FIELDS.index(_SORT_TARGETS[request.sort_target]), request.sort_order == _DESCEND),
                "created": (request.min_create_revision, request.max_create_revision),
                "changed": (request.min_mod_revision, request.max_mod_revision),
            }
    return {
        "if": list(map(_to_condition, request.compare)),
        "then": [[kind_of(inner), to_arguments(inner)] for inner in unwrap(request.success)],
        "else": [[kind_of(inner), to_arguments(inner)] for inner in unwrap(request.failure)],
    }


def _to_condition(comparison: Any) -> dict[str, Any]:
    target = _COMPARE_TARGETS[comparison.target]
    operand = getattr(comparison, target)
    return {
        "range": range_of(comparison),
        "property": _PAIR_FIELDS.index(target) - 1,
        "is": _COMPARE_RESULTS[comparison.result],
        "operand": to_text(operand) if target == "value" else operand,
    }


def to_expected(request: Any, result: Any) -> Expected:
    """Return the response that has the result of ``apply_request``."""
    match kind_of(request):
        case "put":
            return {"prev_kv": expect_pair(result[0]) if result and request.prev_kv else None}
        case "delete":
            return {"deleted": len(result), "prev_kvs": list(map(expect_pair, result)) if request.prev_kv else []}
        case "get" if result == ANY:  # keys that are equal in the sorted property have no order
            return {}
        case "get":
            pairs, count, has_more = result
            return {"kvs": list(map(expect_pair, pairs)), "count": count, "more": has_more}

    succeeded, results = result
    branch = unwrap(request.success if succeeded else request.failure)
    responses = [
        {_RESPONSE_FIELDS[kind_of(inner)]: to_expected(inner, own)} for inner, own in zip(branch, results, strict=True)
    ]
    return {"succeeded": succeeded, "responses": responses}


def expect_pair(pair: Sequence[Any]) -> Expected:
    """Return the KeyValue of (key, value, create revision, mod revision, version, lease)."""
    key, value, *numbers = pair
    return dict(zip(_PAIR_FIELDS, (to_bytes(key), to_bytes(value), *numbers), strict=True))
