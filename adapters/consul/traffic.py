"""Follows clients of Consul's key-value store in a capture (https://developer.hashicorp.com/consul/api-docs/kv).

An entry's ``ModifyIndex`` is the index of its last change. Responses to writes lack it, except those to transactions.
"""

from __future__ import annotations

import base64
import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from http import HTTPStatus
from typing import Any, NamedTuple

from raftmon.adapters.consul.adapter import OUTCOMES
from raftmon.adapters.outcomes import Row as ErrorRow
from raftmon.adapters.outcomes import judge
from raftmon.driver.histories.byte_text import text
from raftmon.driver.tools.captures.conversation import ANY_EFFECT, NotUnderstood
from raftmon.driver.tools.captures.data_sets import UNCERTAIN
from raftmon.driver.tools.captures.effects import (
    CAS,
    DELETE,
    FAIL,
    INFO,
    OK,
    READ,
    WRITE,
    BroadEffect,
    Effect,
    Impact,
    ObservedEffect,
    Proof,
    key_of,
    keys_under,
)
from raftmon.driver.tools.captures.http import HttpConversation, HttpExchange

_START = re.compile(
    rb"(?:GET|PUT|POST|DELETE|HEAD) /v1/"
    rb"(?:kv|txn|session|agent|catalog|health|status|event|operator|snapshot|acl|config)[/? ]"
)
_KEYS = "/v1/kv/"
_TRANSACTIONS = "/v1/txn"
_ELSEWHERE = ("dc", "ns", "partition", "peer")
"""Parameters that name another datacentre or namespace. It may be that of requests without them."""
_ELSEWHERE_HEADERS = ("x-consul-namespace", "x-consul-partition")
_COMMON_PARAMETERS = {*_ELSEWHERE, "token", "pretty", "consistent", "stale", "index", "wait"}
_KNOWN_PARAMETERS = {
    "GET": _COMMON_PARAMETERS | {"recurse", "raw"},
    "PUT": _COMMON_PARAMETERS | {"flags", "cas", "acquire", "release"},
    "DELETE": _COMMON_PARAMETERS | {"recurse", "cas"},
}
_KNOWN_FIELDS = {"Verb", "Key", "Value", "Flags", "Index", "Session"}
_HARMLESS = re.compile(r"/v1/(session|agent|catalog|event|operator|acl|config|connect|coordinate|query)\b")
"""These change no key, except that the end of a session may delete the keys that it holds."""

# A request with such an error certainly had no effect. Of all other failures, that is unknown.
_ERRORS = (*OUTCOMES, ErrorRow("4", "", True, "refused"))


class _Command(NamedTuple):
    """A request about one key, or an operation of a transaction. ``given`` are its parameters."""

    key: str
    value: bytes
    given: Mapping[str, Any]
    known: dict[str, tuple[int, str | None]]
    """Key -> its newest ModifyIndex and value, as responses have shown."""


_Row = Callable[[_Command, Any], Iterator[Effect]]
"""(command, response or None) -> effects. The response is JSON, or bytes with ``raw``."""


def _get(command: _Command, response: Any) -> Iterator[Effect]:
    """Yield a read for each key in a response: a raw value, a list of entries, or [] if there is no such key.

    Reads may be stale unless they are ``consistent``:
    https://developer.hashicorp.com/consul/api-docs/features/consistency
    """
    late = "consistent" not in command.given
    if isinstance(response, bytes):
        yield ObservedEffect(READ, command.key, text(response), may_be_late=late)
    for entry in response if isinstance(response, list) else ():
        if "\ufffd" not in entry["Key"]:  # JSON has this character in place of bytes that are not UTF-8
            yield _read_effect(entry, late=late)
    if response == [] and "recurse" not in command.given:
        yield ObservedEffect(READ, command.key, may_be_late=late)


def _read_effect(entry: Mapping[str, Any], *, late: bool) -> ObservedEffect:
    if not entry["ModifyIndex"]:  # an empty entry of a transaction
        return ObservedEffect(READ, _key_name(entry["Key"]), may_be_late=late)
    value = text(base64.b64decode(entry["Value"] or ""))
    return ObservedEffect(
        READ,
        _key_name(entry["Key"]),
        value,
        version=int(entry["ModifyIndex"]),
        may_be_late=late,
        proof=_proof_of(entry),
    )


def _proof_of(entry: Any) -> Proof:
    """Return whether an entry shows that no session holds its key."""
    return Proof.NO_EARLIER_EXPIRY if isinstance(entry, dict) and not entry.get("Session") else Proof.VALUE


def _put(command: _Command, response: Any) -> Iterator[Effect]:
    """Yield the effects of setting a key.

    With the parameter ``cas``, Consul writes only if the key has that ModifyIndex (0: if there is no such key).
    """
    new = text(command.value)
    index = command.given.get("cas")
    if "acquire" in command.given:  # the end of the session may delete the key
        yield BroadEffect(Impact.EXPIRES, command.key)
    if "acquire" in command.given or "release" in command.given:
        index = None  # a request on a lock is treated as a plain write

    version = int(response["ModifyIndex"]) if isinstance(response, dict) else 0
    # The request is a cas only if the value at its index is known. Index 0 expects no value.
    known_index = 0
    expected = None
    if int(index or 0):
        known_index, expected = command.known.get(command.key, (0, None))
    if index is not None and known_index == int(index):
        yield ObservedEffect(CAS, command.key, [expected, new], version=version)
    else:
        yield ObservedEffect(WRITE, command.key, new, version=version, proof=_proof_of(response))


def _delete(command: _Command, _response: Any) -> Iterator[Effect]:
    """Delete a key, or all that begin with it. Consul does not say whether there was one."""
    key = command.key
    if "recurse" in command.given:
        yield BroadEffect(Impact.REMOVES, keys_under(key))
    else:
        yield ObservedEffect(DELETE, key)


def _nothing(_command: _Command, _response: Any) -> Iterator[Effect]:
    return iter(())


_METHODS: dict[str, _Row] = {"GET": _get, "PUT": _put, "DELETE": _delete}
_VERBS: dict[str, _Row] = {
    **dict.fromkeys(("set", "cas", "lock", "unlock"), _put),
    **dict.fromkeys(("get", "get-or-empty"), _get),
    **dict.fromkeys(("delete", "delete-cas", "delete-tree"), _delete),
    **dict.fromkeys(("get-tree", "check-index", "check-session", "check-not-exists"), _nothing),
}
"""Operations of transactions."""
_READS = ("get", "get-or-empty", "get-tree")


def _key_name(key: str) -> str:
    return key_of(key.encode())


class ConsulConversation(HttpConversation):
    """One client of Consul."""

    name = "consul"

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        return _START.match(payload) is not None

    def exchange(self, exchange: HttpExchange) -> None:
        """Record the effects of one request and its response on the keys."""
        is_read = exchange.method in ("GET", "HEAD")
        has_known_parameters = exchange.parameters.keys() <= _KNOWN_PARAMETERS.get(exchange.method, set())
        has_known_path = exchange.path.startswith(_KEYS) or exchange.path == _TRANSACTIONS
        is_understood = has_known_parameters and has_known_path
        if exchange.method == "HEAD" or (is_read and not is_understood) or _HARMLESS.match(exchange.path):
            return

        self.use_space(_space_of(exchange))
        outcome = _outcome_of(exchange)
        effects: Iterable[Effect]
        if is_understood:
            effects = self._read_effects(exchange, outcome)
        else:  # it may have changed any key, and even the indexes, as restoring a snapshot does
            effects = [ANY_EFFECT._replace(impact=Impact.RENUMBERS)]
        endpoint = "/".join(exchange.path.split("/")[:3])  # such as /v1/kv
        name = f"{exchange.method} {endpoint}"
        self.record(name, effects, exchange.call_ns, exchange.end_ns, outcome)

    def _read_effects(self, exchange: HttpExchange, outcome: int) -> Iterator[Effect]:
        """Yield the effects of a request on keys, and remember the newest (ModifyIndex, value) of each key."""
        data_set = (self.observed.cluster_of(self.server), _space_of(exchange))
        # All connections to the same cluster and namespace share what is known.
        known = self.capture.shared.setdefault(self.name, {}).setdefault(data_set, {})
        response = _parse_response(exchange) if outcome == OK else None
        if exchange.path == _TRANSACTIONS:
            commands = _parse_transaction(exchange, response, known)
        else:
            command = _Command(exchange.path.removeprefix(_KEYS), exchange.body, exchange.parameters, known)
            commands = [(_METHODS[exchange.method], command, response)]

        for find_effects, command, result in commands:
            for effect in find_effects(command, result):
                if isinstance(effect, ObservedEffect):
                    known_index, _ = known.get(effect.key, (0, None))
                    if effect.version > known_index:
                        value = effect.value[1] if effect.f == CAS else effect.value  # a cas has [expected, new]
                        known[effect.key] = (effect.version, value)
                yield effect


def _space_of(exchange: HttpExchange) -> str:
    """Return the datacenter and namespace that a request names."""
    given = {**exchange.parameters, **exchange.headers}
    names = [f"{name}={given[name]}" for name in _ELSEWHERE + _ELSEWHERE_HEADERS if given.get(name)]
    return UNCERTAIN + "&".join(names) if names else ""


def _outcome_of(exchange: HttpExchange) -> int:
    """Return OK, FAIL if the request certainly had no effect, or INFO if that is unknown."""
    if exchange.method == "GET":
        return OK if exchange.status in (HTTPStatus.OK, HTTPStatus.NOT_FOUND) else FAIL
    if exchange.status == HTTPStatus.OK:
        return FAIL if exchange.response.strip() == b"false" else OK  # a condition did not hold

    status_class = str(exchange.status)[0]  # "4" for 4xx
    error = judge(_ERRORS, status_class, exchange.response.decode(errors="replace"))
    return FAIL if exchange.status and error is not None and error.definite else INFO


def _parse_response(exchange: HttpExchange) -> Any:
    if exchange.status == HTTPStatus.NOT_FOUND:
        return []
    if "raw" in exchange.parameters and "recurse" not in exchange.parameters:
        return exchange.response
    return json.loads(exchange.response)


def _key_operations(body: bytes) -> Iterator[dict[str, Any]]:
    """Yield a transaction's operations on keys. Raises NotUnderstood for an unknown field."""
    for operation in json.loads(body):
        if not operation.keys() <= {"KV", "Node", "Service", "Check", "Session"}:
            raise NotUnderstood
        if fields := operation.get("KV"):
            if any(value for name, value in fields.items() if name not in _KNOWN_FIELDS):
                raise NotUnderstood
            yield fields


def _parse_transaction(
    exchange: HttpExchange, response: Any, known: dict[str, tuple[int, str | None]]
) -> list[tuple[_Row, _Command, Any]]:
    """Return (function that yields its effects, command, result) for each operation of a transaction."""
    operations = list(_key_operations(exchange.body))
    key_counts = Counter(operation["Key"] for operation in operations)
    results = {}
    for result in (response or {}).get("Results") or ():
        if result.get("KV"):
            results[result["KV"]["Key"]] = result["KV"]

    # A transaction with writes goes through the log, so its reads are consistent, too.
    has_writes = any(_VERBS[operation["Verb"]] in (_put, _delete) for operation in operations)
    common_parameters = {"consistent": ""} if has_writes or "consistent" in exchange.parameters else {}
    if any(operation["Verb"] == "get-tree" for operation in operations):
        results = {}  # its entries look like the results of the other operations

    commands: list[tuple[_Row, _Command, Any]] = []
    for operation in operations:
        key = operation["Key"]
        verb = operation["Verb"]
        entry = results.get(key) if key_counts[key] == 1 else None  # else it is unknown whose result it is

        # Give the operation the parameters of the equivalent request on one key.
        parameters: dict[str, Any] = dict(common_parameters)
        if verb == "cas":
            parameters["cas"] = operation.get("Index", 0)
        elif verb == "delete-tree":
            parameters["recurse"] = ""
        elif verb == "lock":
            parameters["acquire"] = ""

        command = _Command(_key_name(key), base64.b64decode(operation.get("Value") or ""), parameters, known)
        commands.append((_VERBS[verb], command, [entry] if entry and verb in _READS else entry))
    return commands
