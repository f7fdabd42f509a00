"""Words for etcd's requests, keys and events, whose shapes are those of ``semantics.py``."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from raftmon.driver.testing.server_features.api_findings import fits, short

_MAX_NAMED = 4
_PROPERTIES = ("value", "create revision", "mod revision", "version", "lease")
_ORDERS = {"down": "in descending order", "created": "sorted by creation", "changed": "sorted by last change"}


def name_keys(keys: Iterable[str]) -> str:
    """Return ``the key a``, or ``6 keys (a, b, c, d, …)``."""
    names = sorted(keys)
    if len(names) == 1:
        return f"the key {names[0]}"
    return f"{len(names)} keys ({', '.join(names[:_MAX_NAMED])}{', …' if len(names) > _MAX_NAMED else ''})"


def name_revisions(revisions: Collection[int]) -> str:
    """Return ``revision 4``, ``revisions 4 to 9``, or ``3 of the revisions 4 to 9``."""
    first, last = min(revisions), max(revisions)
    if first == last:
        return f"revision {first}"
    share = "" if len(revisions) == last - first + 1 else f"{len(revisions)} of the "
    return f"{share}revisions {first} to {last}"


def compare_properties(actual: Sequence[Any], expected: Sequence[Any], names: Sequence[str] = _PROPERTIES) -> str:
    """Return ``the version 2 instead of 1`` for each property of a key that differs."""

    def show(name: str, value: Any) -> str:
        if name == "lease":
            return f"{value:x}" if value else "none"
        return f'"{short(value, 40)}"' if isinstance(value, str) else str(value)

    return " and ".join(
        f"the {name} {show(name, own)} instead of {show(name, right)}"
        for name, own, right in zip(names, actual, expected, strict=False)
        if not fits(right, own)
    )


def name_request(request: str, arguments: Mapping[str, Any]) -> str:
    """Return ``a put of b``, or ``a read of a to z (at revision 7, limit 2)``."""
    if request == "put":
        return f"a put of {arguments['key']}"
    if request not in ("get", "delete"):
        return {"txn": "a transaction", "grant": "the grant of a lease"}.get(request, f"a {request} request")

    keys = " to ".join(filter(None, arguments["range"]))
    options = (
        f"at revision {arguments['revision']}" if arguments.get("revision") else "",
        f"limit {arguments['limit']}" if arguments.get("limit") else "",
        f"{arguments['only']} only" if arguments.get("only") else "",
        _ORDERS.get(arguments.get("order", ""), ""),
    )
    remark = f" ({', '.join(filter(None, options))})" if any(options) else ""
    return f"a {'read' if request == 'get' else 'delete'} of {keys}{remark}"


def describe_response(request: str, arguments: Mapping[str, Any], response: Any, expected: Any) -> str:
    """Say how a response, ``[revision, result]`` or ``["no", reason]``, differs from the model's."""
    name = name_request(request, arguments)
    if response[0] == "no":
        return f"{name} was refused: {response[1]}"
    if expected[0] == "no":
        return f'{name} succeeded instead of failing with "{expected[1]}"'
    return _describe_result(request, arguments, response[1], expected[1])


def _describe_result(request: str, arguments: Mapping[str, Any], result: Any, expected: Any) -> str:
    name = name_request(request, arguments)
    if request == "txn":
        branch = "then" if expected[0] else "else"
        if result[0] != expected[0]:
            return f"{name} did not take the branch {branch}, to which its comparisons lead"
        for (kind, operands), own, right in zip(arguments[branch], result[1], expected[1], strict=False):
            if not fits(right, own):
                return f"{_describe_result(kind, operands, own, right)}, inside {name}"
        return f"{name} returned {len(result[1])} results instead of {len(expected[1])}"

    if request in ("put", "delete"):
        return f"{name}, asked for the previous pairs, {_describe_pairs(result, expected)}"
    if request != "get":
        return f"{name} returned {result} instead of {expected}"
    if not fits(expected[0], result[0]):
        return f"{name} {_describe_pairs(result[0], expected[0])}"
    if result[1] != expected[1]:
        return f"{name} counted {result[1]} keys instead of {expected[1]}"
    return f"{name} said that {'further' if result[2] else 'no further'} keys follow, which is wrong"


def _describe_pairs(pairs: Sequence[Sequence[Any]], expected_pairs: Sequence[Sequence[Any]]) -> str:
    actual = {key: properties for key, *properties in pairs}
    expected = {key: properties for key, *properties in expected_pairs}
    if lost := expected.keys() - actual.keys():
        return f"left out {name_keys(lost)}"
    if extra := actual.keys() - expected.keys():
        return f"also returned {name_keys(extra)}"
    for key, properties in actual.items():
        if difference := compare_properties(properties, expected[key]):
            return f"returned {key} with {difference}"
    return f"returned the keys {', '.join(pair[0] for pair in pairs)} instead of {', '.join(expected)}"
