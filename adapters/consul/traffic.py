"""Follows clients of Consul's key-value store in a capture (https://developer.hashicorp.com/consul/api-docs/kv).

An entry's ``ModifyIndex`` is the index of its last change. Responses to writes lack it, except those to transactions.
"""

from __future__ import annotations

import base64
import json
import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from raftmon.adapters.consul.adapter import OUTCOMES
from raftmon.adapters.outcomes import Row as ErrorRow
from raftmon.adapters.outcomes import judge
from raftmon.driver.analysis.captures.http import Exchange, HttpConversation
from raftmon.driver.analysis.captures.operations import CAS, DELETE, FAIL, INFO, OK, READ, WRITE, ObservedEffect, text

_START = re.compile(
    rb"(?:GET|PUT|POST|DELETE|HEAD) /v1/(?:kv|txn|session|agent|catalog|health|status|event|operator|snapshot)[/? ]"
)
_KEYS, _TRANSACTIONS = "/v1/kv/", "/v1/txn"
_ELSEWHERE = ("dc", "ns", "partition", "peer")
"""Parameters that name another datacentre or namespace. It may be that of requests without them."""

# A request with such an error certainly had no effect. Of all other failures, that is unknown.
_ERRORS = (*OUTCOMES, ErrorRow("4", "", True, "refused"))


class _Command(NamedTuple):
    """A request about one key, or an operation of a transaction. ``given`` are its parameters."""

    key: str
    value: bytes
    given: Mapping[str, Any]
    known: dict[str, tuple[int, str | None]]
    """Key -> its newest ModifyIndex and value, as responses have shown."""


_Row = Callable[[_Command, Any], Iterator[ObservedEffect]]
"""(command, response or None) -> effects. The response is JSON, or bytes with ``raw``."""


def _get(command: _Command, response: Any) -> Iterator[ObservedEffect]:
    """Only ``consistent`` reads ask a majority: https://developer.hashicorp.com/consul/api-docs/features/consistency."""
    late = "consistent" not in command.given
    if isinstance(response, bytes):
        yield ObservedEffect(READ, command.key, text(response), may_be_late=late)
    for entry in response if isinstance(response, list) else ():
        if isinstance(entry, dict):  # with "keys", names alone
            yield _entry(entry, late=late)
    if response == [] and "recurse" not in command.given:
        yield ObservedEffect(READ, command.key, may_be_late=late)


def _entry(entry: Mapping[str, Any], *, late: bool) -> ObservedEffect:
    if not entry["ModifyIndex"]:  # an empty entry of a transaction
        return ObservedEffect(READ, _name(entry["Key"]), may_be_late=late)
    value = text(base64.b64decode(entry["Value"] or ""))
    return ObservedEffect(READ, _name(entry["Key"]), value, version=int(entry["ModifyIndex"]), may_be_late=late)


def _put(command: _Command, response: Any) -> Iterator[ObservedEffect]:
    """Set a key. With ``cas``, only if its ModifyIndex is that one, or if there is no such key (0)."""
    new, index = text(command.value), command.given.get("cas")
    version = int(response["ModifyIndex"]) if isinstance(response, dict) else 0
    before, expected = (0, None) if not int(index or 0) else command.known.get(command.key, (0, None))
    if index is not None and before == int(index):
        yield ObservedEffect(CAS, command.key, [expected, new], version=version)
    else:
        yield ObservedEffect(WRITE, command.key, new, version=version)


def _delete(command: _Command, _response: Any) -> Iterator[ObservedEffect]:
    """Delete a key, or all that begin with it. Consul does not say whether there was one."""
    key = command.key
    if "recurse" in command.given:
        yield ObservedEffect(DELETE, key, key[:-1] + chr(ord(key[-1]) + 1) if key else "\0")
    else:
        yield ObservedEffect(DELETE, key)


def _nothing(_command: _Command, _response: Any) -> Iterator[ObservedEffect]:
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


def _name(key: str) -> str:
    return text(key.encode()) or ""


class ConsulConversation(HttpConversation):
    """One client of Consul."""

    name = "consul"

    @staticmethod
    def recognises(payload: bytes, *, from_start: bool) -> bool:
        return _START.match(payload) is not None

    def exchange(self, exchange: Exchange) -> None:
        is_transaction = exchange.path == _TRANSACTIONS and exchange.method == "PUT"
        row = _METHODS.get(exchange.method) if exchange.path.startswith(_KEYS) else None
        if row is None and not is_transaction:
            return
        outcome, response = _result(exchange)
        known = self.capture.shared.setdefault(self.name, {})
        commands = _transaction(exchange, response, known) if is_transaction else []
        if row is not None:
            key = _name(exchange.path.removeprefix(_KEYS))
            commands = [(row, _Command(key, exchange.body, exchange.parameters, known), response)]
        for one, command, answer in commands:
            if any(name in exchange.parameters for name in _ELSEWHERE):
                if one not in (_get, _nothing) and outcome != FAIL:
                    self.observed.begin_unknown(command.key, exchange.call_ns)
                continue
            if "acquire" in command.given or "Session" in command.given:  # the end of its session may delete it
                self.observed.may_vanish(command.key, exchange.call_ns)
            for effect in one(command, answer):
                if effect.f != READ or outcome == OK:
                    self.observed.add(self.client, effect, exchange.call_ns, exchange.end_ns, outcome)
                    if outcome == OK and effect.version > command.known.get(effect.key, (0,))[0]:
                        value = effect.value[1] if effect.f == CAS else effect.value
                        command.known[effect.key] = (effect.version, value)


def _result(exchange: Exchange) -> tuple[int, Any]:
    if not exchange.status:
        return INFO, None
    if exchange.status == 404 and exchange.method == "GET":
        return OK, []
    if exchange.status != 200:
        error = judge(_ERRORS, str(exchange.status)[0], exchange.response.decode(errors="replace"))
        return (FAIL if error is not None and error.definite else INFO), None
    if "raw" in exchange.parameters and exchange.method == "GET":
        return OK, exchange.response
    response = json.loads(exchange.response)
    return (FAIL if response is False else OK), response  # a condition did not hold


def _transaction(
    exchange: Exchange, response: Any, known: dict[str, tuple[int, str | None]]
) -> list[tuple[_Row, _Command, Any]]:
    """Return the operations of a transaction, with the result of each. Deletes have none."""
    operations = [one["KV"] for one in json.loads(exchange.body) if "KV" in one]  # others are of the catalogue
    keys = Counter(one["Key"] for one in operations)
    results = {one["KV"]["Key"]: one["KV"] for one in (response or {}).get("Results") or () if "KV" in one}
    given = {"consistent": ""} if any(one["Verb"] not in _READS for one in operations) else exchange.parameters
    found: list[tuple[_Row, _Command, Any]] = []
    for one in operations:
        key, verb = one["Key"], one["Verb"]
        entry = results.get(key) if keys[key] == 1 else None  # else it is unknown whose result it is
        own = {"cas": one.get("Index", 0)} if verb == "cas" else {"recurse": ""} if verb == "delete-tree" else {}
        own |= {"Session": one["Session"]} if one.get("Session") else {}
        command = _Command(_name(key), base64.b64decode(one.get("Value") or ""), {**given, **own}, known)
        found.append((_VERBS[verb], command, [entry] if entry and verb in _READS else entry))
    return found
