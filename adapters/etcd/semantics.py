"""What a request does to etcd's keys, and its response, by etcd's documentation.

A state has ``keys`` (by name: value, create revision, mod revision, version, lease), ``events`` (revision, 1 for a
delete, key, value), ``leases``, ``past`` (the keys at earlier revisions) and ``sure``.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.search import ANY

MAX_EVENTS = 400
_MAX_PAST = 8
TO_THE_END = "\0"
"""The end of a range that has all further keys."""
ORDERS = {"down": 0, "created": 2, "changed": 3}
"""How a read can be sorted, with the place of what decides in a pair. Only ``down`` is descending."""

Keys = dict[str, Any]
"""By key: [value, create revision, mod revision, version, lease]."""
_VALUE, _CREATE_REVISION, _MOD_REVISION, _VERSION, _LEASE = range(5)
_PUT_EVENT = 0
_DELETE_EVENT = 1
_COMPARISONS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


def apply_request(
    state: dict[str, Any],
    request: str,
    arguments: Mapping[str, Any],
    revision: Any,
    most_events: int | None = MAX_EVENTS,
) -> Any:
    """Apply a put, delete, get or txn as a whole, or not at all, and return ``[<any>, result]`` or the refusal."""
    # Work on a copy, because a transaction may be refused halfway.
    trial = {**state, "keys": dict(state["keys"]), "events": list(state["events"])}
    try:
        result = _apply(trial, state["keys"], request, arguments, revision)
    except LookupError as error:
        return ["no", str(error.args[0])]

    if len(trial["events"]) > len(state["events"]):  # keys have changed: remember them for reads of past revisions
        state["past"] = [*state["past"], [revision, dict(trial["keys"])]][-_MAX_PAST:]
    state |= {"keys": trial["keys"], "events": trial["events"][-most_events:] if most_events else trial["events"]}
    return [ANY, result]


def _apply(state: dict[str, Any], before: Keys, request: str, arguments: Mapping[str, Any], revision: Any) -> Any:
    """Apply a request. ``before`` are the keys before the transaction. Raises LookupError with etcd's refusal."""
    if request == "txn":  # inner transactions compare with what there was before the outer one
        holds = all(_holds(condition, before) for condition in arguments["if"])
        branch = arguments["then" if holds else "else"]
        return [holds, [_apply(state, before, kind, operands, revision) for kind, operands in branch]]
    if request == "put":
        return _put(state, arguments, revision)

    keys = state["keys"]
    if request == "delete":
        deleted = [[key, *keys.pop(key)] for key in sorted(keys) if is_in_range(key, arguments["range"])]
        state["events"] += [[revision, _DELETE_EVENT, pair[0], ""] for pair in deleted]
        return deleted

    # A get. Revision 0 means the current keys.
    if arguments["revision"]:
        keys = _keys_at(state, arguments["revision"])
    return ANY if keys is None else _read(keys, arguments)


def _holds(condition: Mapping[str, Any], keys: Keys) -> bool:
    """Whether a ``key`` has a ``version``, or the ``property`` of each key in a ``range`` fits an ``operand``."""
    if "version" in condition:
        condition = {"range": [condition["key"], ""], "property": _VERSION, "is": "=", "operand": condition["version"]}
    actual = [pair[condition["property"]] for key, pair in keys.items() if is_in_range(key, condition["range"])]
    if not actual and condition["property"] == _VALUE:
        return False
    return all(_COMPARISONS[condition["is"]](value, condition["operand"]) for value in actual or [0])


def _keys_at(state: Mapping[str, Any], revision: int) -> Any:
    """Return the keys at a past revision, or None if the model does not know them."""
    for changed_at, keys in reversed(state["past"]):
        if changed_at == ANY:  # a change at an unknown revision may be part of what is read
            return None
        if changed_at <= revision:
            return keys
    return None


def _put(state: dict[str, Any], arguments: Mapping[str, Any], revision: Any) -> list[Any]:
    """Write a key, and return what it had. It may keep its value or its lease."""
    keys = state["keys"]
    kept = arguments.get("keeps") or ()  # one of the two names, or a list
    sets_lease = arguments["lease"] and "lease" not in kept
    live_leases = [lease_id for lease_id, _ in state["leases"].values()]
    if sets_lease and arguments["lease"] not in live_leases:
        raise LookupError("requested lease not found")
    old = keys.get(arguments["key"])
    if kept and old is None:
        raise LookupError("key not found")

    value = old[_VALUE] if "value" in kept else arguments["value"]
    lease = old[_LEASE] if "lease" in kept else arguments["lease"]
    create_revision = old[_CREATE_REVISION] if old else revision
    version = old[_VERSION] + 1 if old else 1
    keys[arguments["key"]] = [value, create_revision, revision, version, lease]
    state["events"].append([revision, _PUT_EVENT, arguments["key"], value])
    return [[arguments["key"], *old]] if old else []


def _read(keys: Keys, arguments: Mapping[str, Any]) -> Any:
    """Return ``[pairs, how many keys the range has, whether there are more than the limit]``.

    ``sort`` is an ``order`` as (place in a pair, whether descending). ``created`` and ``changed`` are the least and the
    greatest revision of the keys to return, or 0.
    """
    pairs: list[Any] = [[key, *keys[key]] for key in sorted(keys) if is_in_range(key, arguments["range"])]
    count = len(pairs)
    order = arguments.get("order")
    limit = arguments.get("limit") or len(pairs)
    if arguments.get("only") == "count":
        return [[], count, False]

    for name in ("created", "changed"):
        least, most = arguments.get(name, (0, 0))
        if least or most:
            pairs = [pair for pair in pairs if least <= pair[ORDERS[name]] <= (most or math.inf)]
    if order or "sort" in arguments:
        column, is_descending = (ORDERS[order], order == "down") if order else arguments["sort"]
        sort_keys = [pair[column] for pair in pairs]
        if ANY in sort_keys or len(set(sort_keys)) < len(sort_keys):  # a revision is unknown, or keys share one
            return ANY
        pairs.sort(key=lambda pair: pair[column], reverse=is_descending)

    returned = pairs[:limit]
    if arguments.get("only") == "keys":
        returned = [[key, "", *metadata] for key, _value, *metadata in returned]
    return [returned, count, limit < len(pairs)]


def is_in_range(key: str, key_range: Sequence[str]) -> bool:
    """Whether a key is in [first, end]. An empty end means only the first key."""
    first, end = key_range
    if not end:
        return key == first
    return first <= key and (end == TO_THE_END or key < end)


def end_lease(state: dict[str, Any], lease: int) -> None:
    """Remove a lease with its keys. No response contains the revision at which that happens."""
    deleted = [key for key, pair in state["keys"].items() if pair[_LEASE] == lease]
    state["keys"] = {key: pair for key, pair in state["keys"].items() if key not in deleted}
    state["leases"] = {slot: granted for slot, granted in state["leases"].items() if granted[0] != lease}
    if deleted:  # from here on, the model can predict neither watches nor reads of earlier revisions
        state |= {"sure": False, "past": []}
