"""Reads the JSON reports of the clients of etcd's robustness tests, and the tests' pages (``history.html``).

Their shapes are those of etcd's ``tests/robustness/report`` and ``model`` packages (main, August 2026, and those of
2023 on): one JSON object per operation or watch. Single puts, deletes and reads of one key become a register's
operations. A transaction with a single put becomes this put, which failed if the condition did not hold. Lists, reads
of the past and other transactions have their own names.

For the checker of the whole log, the ``extra`` of an operation with a response has ``revision``; ``changes``, a list of
``[key, value]`` with null for a delete; ``reads``, a list of ``{"from", "to", "at", "items": [[key, value, mod
revision]], "cut"}`` in which ``to`` is "" for a single key; and ``expected``, a list of ``[key, mod revision]``, with
``succeeded``, for the conditions of a transaction. An operation without a response has ``requested``, the changes that
it may have made.

The descriptions in pages, written by ``tests/robustness/model/describe.go``, are converted back to requests and
responses, without the revisions of the values read: ``put("k", "1") -> ok, rev: 2``, ``list("/pods/", limit=5) ->
[/pods/a:"1"], count: 1, rev: 3``, ``guaranteedUpdate("k", "2", mod_rev=2) -> success(ok), rev: 4``,
``if(mod_rev(k)==2).then(put("k", "3")).else(get("k")) -> failure("2"), rev: 4``.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from raftmon.driver.histories.history import READABLE
from raftmon.driver.histories.readers.events import FAIL, INFO, OK, Events
from raftmon.driver.histories.readers.json_records import json_values
from raftmon.driver.histories.readers.porcupine_labels import parse_call
from raftmon.driver.histories.readers.timestamps import INTEGER_LIMIT
from raftmon.setup.util.user_text import read_user_text

_OWN = re.compile(
    r"(?:list|range|if|guaranteed\w+|lease(?:Grant|Revoke)|defragment|compact)\b[^)]*\(?.* -> ", re.DOTALL
)
_VALUE = r'"[^"\\]*(?:\\.[^"\\]*)*"|<hash:\d+>|nil'
_BEFORE_ARROW = re.compile(rf"(?:{_VALUE}|(?! -> ).)*", re.DOTALL)
_CONDITION = re.compile(r"(mod_rev|ver)\((.*?)\)==(\d+)")
_LISTING = re.compile(r"\[(.*?)\], count: (\d+)(?=, |\)|$)", re.DOTALL)
_ITEM = re.compile(rf"(.*?):({_VALUE})(?:,|$)", re.DOTALL)
_BRANCHES = re.compile(r"if\((.*?)\)\.then\((.*)\)", re.DOTALL)
_READ_FUNCTIONS = {"get", "list", "range"}


def is_described_by_etcd(text: str) -> bool:
    """Whether a description has a form that only the pages of etcd's robustness tests use."""
    return _OWN.match(text) is not None


def parse_etcd_description(text: str) -> dict[str, Any]:
    """Convert a text such as ``put("k", "1") -> ok, rev: 2`` to the ``Input`` and ``Output`` of etcd's JSON reports.

    Raises ValueError if the description is not one of etcd's.
    """
    before_arrow = _BEFORE_ARROW.match(text)
    assert before_arrow is not None
    parsed = _parse_described_request(before_arrow[0])
    if parsed is None:
        raise ValueError(f"the description {text!r:.60} is none of etcd's")
    kind, conditions, then, otherwise = parsed

    request: dict[str, Any] = {"Type": kind}
    if kind == "range":
        request["Range"] = then[0]["Range"]
    elif kind == "txn":
        request["Txn"] = {"Conditions": conditions, "OperationsOnSuccess": then, "OperationsOnFailure": otherwise}

    response = text[before_arrow.end() + len(" -> ") :]
    return {"Input": request, "Output": _parse_described_response(response, kind, then, otherwise)}


def _parse_described_response(response: str, kind: str, then: list[Any], otherwise: list[Any]) -> dict[str, Any]:
    """Convert a text such as ``success(ok), rev: 4`` to the ``Output`` of etcd's JSON reports.

    ``then`` and ``otherwise`` are the steps in the two branches of the request.
    """
    revision = re.search(r"(?:^|, )rev: (\d+)$", response)
    output: dict[str, Any] = {"Revision": int(revision[1]) if revision else 0}
    result = response[: revision.start()] if revision else response
    if result.startswith("err: "):
        output["Error"] = result.removeprefix("err: ")
    elif result == "unknown":
        output["Persisted"] = True
    elif kind == "range":
        output["Range"] = _parse_results(result, then)[0]
    elif kind == "txn":
        branch = re.fullmatch(r"(?P<name>success|failure)\((?P<results>.*)\)", result, re.DOTALL)
        failed = branch is not None and branch["name"] == "failure"
        steps = otherwise if failed else then
        results = _parse_results(branch["results"] if branch else result, steps)
        output["Txn"] = {"Failure": failed, "Results": results}
    return output


def _parse_described_request(text: str) -> tuple[str, list[Any], list[Any], list[Any]] | None:
    """Parse a request such as ``put("k", "1")`` or ``if(mod_rev(k)==2).then(…).else(…)``.

    Return (type, conditions, steps if they hold, steps if they do not), or None if the text is unknown.
    """
    call = parse_call(text, 0)
    if call is None:
        return None
    name, arguments, named, _ = call

    if name.startswith("guaranteed"):
        # Kubernetes' transaction: change the key if it has the expected revision, otherwise read it.
        key = arguments[0]
        step = _put(key, arguments[1]) if name != "guaranteedDelete" else _delete(key)
        read = {"Type": "range-operation", "Range": {"Start": key, "End": ""}}
        return "txn", [{"Key": key, "ExpectedRevision": named.get("mod_rev", 0)}], [step], [read]

    if name == "if":
        branches = _BRANCHES.match(text)
        if branches is None:
            return None
        conditions, both_branches = branches.groups()
        then, _, otherwise = both_branches.partition(").else(")
        return "txn", _parse_conditions(conditions), _parse_steps(then), _parse_steps(otherwise)

    if name in ("leaseGrant", "leaseRevoke", "defragment", "compact"):
        return name, [], [], []
    steps = _parse_steps(text)
    if not steps:
        return None
    is_single_read = len(steps) == 1 and "Range" in steps[0]
    return ("range" if is_single_read else "txn"), [], steps, []


def _parse_conditions(text: str) -> list[dict[str, Any]]:
    """Return the conditions in a description such as ``mod_rev(a)==2 && ver(b)==1``."""
    conditions = []
    for kind, key, number in _CONDITION.findall(text):
        field = "ExpectedRevision" if kind == "mod_rev" else "ExpectedVersion"
        conditions.append({"Key": key, field: int(number)})
    return conditions


def _parse_steps(text: str) -> list[dict[str, Any]]:
    """Return the steps in a description such as ``get("a"), put("b", "1")``. Empty if one is unknown."""
    steps: list[dict[str, Any]] = []
    offset = 0
    while (call := parse_call(text, offset)) is not None:
        name, arguments, named, offset = call
        if name.split("[")[0] in _READ_FUNCTIONS and arguments:
            steps.append({"Type": "range-operation", "Range": _range_request(name, arguments, named)})
        elif name == "put" and len(arguments) >= 2:
            steps.append(_put(arguments[0], arguments[1]))
        elif name == "delete" and arguments:
            steps.append(_delete(arguments[0]))
        else:
            return []
        rest = text[offset:].lstrip(", ")
        offset = len(text) - len(rest)
    return steps


def _range_request(name: str, arguments: list[Any], named: dict[str, Any]) -> dict[str, Any]:
    """Convert the arguments of a get, range or list to the ``Range`` of etcd's JSON reports.

    As in etcd's API, an empty ``End`` selects one key, and a zero byte selects all keys from ``Start`` on.
    """
    first = str(arguments[0])
    if name == "get":
        end = ""
    elif name == "range":
        end = str(arguments[1]).removeprefix("..").strip('"') if len(arguments) > 1 else "\0"
    else:  # the end of a prefix's keys, as clientv3.GetPrefixRangeEnd
        end = first[:-1] + chr(ord(first[-1]) + 1) if first else "\0"
    return {"Start": first, "End": end, "Revision": named.get("rev", 0), "KeysOnly": "keysOnly" in arguments}


def _put(key: Any, value: Any) -> dict[str, Any]:
    return {"Type": "put-operation", "Put": {"Key": key, "Value": _value_or_hash(value)}}


def _delete(key: Any) -> dict[str, Any]:
    return {"Type": "delete-operation", "Delete": {"Key": key}}


def _value_or_hash(value: Any) -> dict[str, Any]:
    hashed = re.fullmatch(r"<hash:(\d+)>", str(value))
    return {"Hash": int(hashed[1])} if hashed else {"Value": "" if value is None else str(value)}


def _parse_results(text: str, steps: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the result of each step, from a description such as ``"1", ok, deleted: 1``."""
    results: list[dict[str, Any]] = []
    for step in steps:
        text = text.lstrip(", ")
        reads_several_keys = step.get("Range", {}).get("End")
        listing = _LISTING.match(text) if reads_several_keys else None
        if listing is not None:
            items_text, count = listing.groups()
            items = _parse_listed_items(items_text, keys_only=step["Range"]["KeysOnly"])
            results.append({"KVs": items, "Count": int(count)})
            text = text[listing.end() :]
            continue

        match = re.match(rf"{_VALUE}|ok|deleted: (?P<deleted>\d+)", text)
        token = match[0] if match else ""
        deleted = int(match["deleted"] or 0) if match else 0
        items = []
        if "Range" in step and token not in ("nil", ""):
            items = [{"Key": step["Range"]["Start"], "Value": _parse_literal(token)}]
        results.append({"KVs": items, "Count": len(items), "Deleted": deleted})
        text = text[len(token) :]
    return results


def _parse_listed_items(text: str, *, keys_only: bool) -> list[dict[str, Any]]:
    """Return the keys and values in ``a:"1",b:"2"``, or with ``keys_only`` in ``a,b``."""
    pairs = [(key, "nil") for key in text.split(",") if key] if keys_only else _ITEM.findall(text)
    return [{"Key": key, "Value": _parse_literal(value)} for key, value in pairs]


def _parse_literal(text: str) -> dict[str, Any]:
    """Parse a value such as ``"1"`` or ``nil``, by treating it as the argument of a call."""
    call = parse_call(f"value({text})", 0)
    if call is None or not call.arguments:
        return _value_or_hash(None)
    return _value_or_hash(call.arguments[0])


_MAX_VALUE_BYTES = 19  # bytes of a value that reports keep; of longer ones they keep a hash


def _hash(text: str) -> int:
    """FNV-1a of 32 bits, as etcd's ``ToValueOrHash``."""
    digest = 0x811C9DC5
    for byte in text.encode():
        digest = (digest ^ byte) * 0x01000193 & 0xFFFFFFFF
    return digest


def reported_value(value: Any) -> Any:
    """Return a reported value. A long one is represented by its hash, whether the report has the hash or the value."""
    if not isinstance(value, Mapping):
        return value
    text = value.get("Value")
    if isinstance(text, str) and len(text.encode()) > _MAX_VALUE_BYTES:
        return f"hash {_hash(text)}"
    return f"hash {value['Hash']}" if not text and value.get("Hash") else text


@dataclass(slots=True)
class EtcdRequest:
    """A request with the results of its steps. ``succeeded`` is whether its conditions held, or None.

    ``changes`` are those that it may have made, and ``at`` is the revision that it read.
    """

    f: str
    key: Any = None
    value: Any = None
    reads: bool = False
    succeeded: bool | None = None
    changes: Sequence[list[Any]] = ()
    steps: Sequence[Mapping[str, Any]] = ()
    results: Sequence[Mapping[str, Any]] = ()
    conditions: Sequence[Mapping[str, Any]] = ()
    at: int = 0


def _parse_request(reported_input: Mapping[str, Any], output: Mapping[str, Any]) -> EtcdRequest:
    """Convert the ``Input`` and ``Output`` of an operation in etcd's JSON reports to a request."""
    kind = str(reported_input.get("Type") or "unknown")
    if kind == "range":
        return _parse_range(reported_input.get("Range") or {}, output.get("Range") or {})
    if kind == "txn":
        return _parse_transaction(reported_input.get("Txn") or {}, output.get("Txn") or {})
    revocation = reported_input.get("LeaseRevoke") or {}
    return EtcdRequest(kind, value=revocation.get("LeaseID"))


def _parse_range(body: Mapping[str, Any], result: Mapping[str, Any]) -> EtcdRequest:
    """Return a ``read`` for the current value of one key, and a ``range-read`` for several keys or an old revision."""
    key_values = result.get("KVs")
    revision = body.get("Revision") or 0
    f = "range-read" if body.get("End") or revision else "read"
    return EtcdRequest(
        f,
        key=body.get("Start") or body.get("Key"),
        value=reported_value(key_values[0].get("Value")) if key_values and f == "read" else None,
        reads=True,
        steps=[{"Type": "range-operation", "Range": body}],
        results=[result],
        at=revision,
    )


def _parse_transaction(body: Mapping[str, Any], result: Mapping[str, Any]) -> EtcdRequest:
    """Return a reported transaction with the steps of the branch that ran. ``result`` is empty without a response."""
    on_success = body.get("OperationsOnSuccess") or []
    on_failure = body.get("OperationsOnFailure") or []
    request = EtcdRequest(
        "transaction", changes=_changes_of([*on_success, *on_failure]), results=result.get("Results") or []
    )
    request.succeeded = not result.get("Failure") if result else None
    request.steps = on_failure if request.succeeded is False else on_success
    request.conditions = body.get("Conditions") or []
    request.reads = not request.changes

    # A transaction of a single step is an operation on a register.
    if len(on_success) != 1 or _changes_of(on_failure):
        return request
    step = on_success[0]
    if step.get("Type") == "put-operation":
        put = step.get("Put") or {}
        request.f = "write"
        request.key = put.get("Key")
        request.value = reported_value(put.get("Value"))
    elif step.get("Type") == "delete-operation" and not request.conditions:
        request.f = "delete"
        request.key = (step.get("Delete") or {}).get("Key")
    elif step.get("Type") == "range-operation":
        request.f = "range-read"
    return request


def _log_fields(request: EtcdRequest, revision: Any) -> dict[str, Any]:
    """Return what an answered request changed, read and expected, for the checker of etcd's log of revisions."""
    fields: dict[str, Any] = {"revision": revision} if type(revision) is int and revision > 0 else {}
    changes = []
    reads = []
    for step, result in zip(request.steps, request.results, strict=False):
        if step.get("Type") == "range-operation":
            reads.append(_describe_read(step.get("Range") or {}, result, request.at))
        elif step.get("Type") == "put-operation" or result.get("Deleted"):
            changes += _changes_of([step])

    is_read_only = request.reads
    if not is_read_only:
        fields["changes"] = changes
    if reads:
        fields["reads"] = reads
    if request.conditions:
        expected = [
            [condition.get("Key"), condition.get("ExpectedRevision")]
            for condition in request.conditions
            if not condition.get("ExpectedVersion")
        ]
        fields |= {"expected": expected, "succeeded": bool(request.succeeded)}
    return fields


def _describe_read(key_range: Mapping[str, Any], result: Mapping[str, Any], revision: int) -> dict[str, Any]:
    """Return the keys that a range request asked for, and the [key, value, revision] of each item in its result."""
    keys_only = key_range.get("KeysOnly")
    items = []
    for item in result.get("KVs") or ():
        value = None if keys_only else reported_value(item.get("Value"))
        items.append([item.get("Key"), value, item.get("ModRevision")])

    is_truncated = (result.get("Count") or 0) > len(items)
    span = {"from": key_range.get("Start"), "to": key_range.get("End") or "", "at": revision}
    read = {**span, "items": items, "cut": is_truncated}
    if keys_only:
        read["keys"] = True
    return read


def _changes_of(steps: Sequence[Mapping[str, Any]]) -> list[list[Any]]:
    """Return ``[key, value]`` for each put, and ``[key, None]`` for each delete."""
    changes: list[list[Any]] = []
    for step in steps:
        if step.get("Type") == "put-operation":
            put = step.get("Put") or {}
            changes.append([put.get("Key"), reported_value(put.get("Value"))])
        elif step.get("Type") == "delete-operation":
            changes.append([(step.get("Delete") or {}).get("Key"), None])
    return changes


_OPERATIONS = "operations.json"
_WATCH = "watch.json"
_LONE_SURROGATE = (
    re.compile(  # an escaped surrogate that is no half of a pair: no file can hold it, so it stays an escape
        r"(?<!\\)(?:\\ud[89ab][0-9a-f]{2}(?!\\ud[c-f])|(?<!\\ud[89ab][0-9a-f]{2})\\ud[c-f][0-9a-f]{2})", re.IGNORECASE
    )
)
_CLIENT_REPORT = re.compile(
    r'\s*\[?\s*\{\s*"(?:Call|ClientI[dD]|Input)"\s*:.{0,4000}?"Type"\s*:\s*"(?:txn|range|lease\w+|defragment|compact)"'
    r'|\s*\[?\s*\{\s*"Re(?:quest|sponses)"\s*:.{0,200}?"(?:Key|Events)"\s*:',
    re.DOTALL,
)  # whatever the order of the keys
_UNKNOWN_NODE = 0  # the code of (None, None) in Events.places
_TYPES = {"put-operation": "put", "delete-operation": "delete"}


def is_robustness_report(folder: Path) -> bool:
    """Whether a folder has reports of the clients of etcd's robustness tests."""
    return any(folder.glob(f"client-*/{_OPERATIONS}")) or any(folder.glob(f"client-*/{_WATCH}"))


def read_robustness(folder: Path) -> Events:
    """Return the operations and watches of all clients in ``folder``."""
    events = Events()
    return add_reported(events, _read_client_files(folder, events))


def _read_client_files(folder: Path, events: Events) -> Iterator[tuple[int, dict[str, Any], str, str]]:
    """Yield (number, object, client, location) for the operations of all clients, and then for their watches."""
    # Shorter names first, so that client-2 precedes client-10.
    clients = sorted(folder.glob("client-*"), key=lambda path: (len(path.name), path.name))
    number = 0
    for file_name in (_OPERATIONS, _WATCH):
        for client in clients:
            path = client / file_name
            if not path.exists():
                continue
            for position, item in _read_objects(read_user_text(path), str(path), events):
                number += 1
                yield number, item, client.name, f"{path}: object {position}"


def read_report(text: str) -> Events:
    """Return the operations or the watches in the text of one client's file."""
    events = Events()
    items = _read_objects(text, "it", events)
    return add_reported(events, ((number, item, "client", f"object {number}") for number, item in items))


def _read_objects(text: str, where: str, events: Events) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the objects in JSON values with their numbers from 1."""
    number = 0
    try:
        for number, item in enumerate(json_values(_LONE_SURROGATE.sub(r"\\\g<0>", text)), 1):
            if isinstance(item, dict):
                yield number, item
    except (ValueError, RecursionError) as error:
        events.complain(None, f"{where}: no JSON behind object {number}: {error}", READABLE)


def is_client_report(head: str) -> bool:
    """Whether a file that begins with ``head`` is the report of a client."""
    return _CLIENT_REPORT.match(head) is not None


def add_reported(events: Events, items: Iterable[tuple[int, Mapping[str, Any], Any, str]]) -> Events:
    """Add the operations and watches of reports, and return ``events``.

    ``items`` are (number, object, client, location for messages).
    """
    rows: list[tuple[Any, ...]] = []
    extra_fields: dict[int, dict[str, Any]] = {}
    for number, item, client, where in items:
        events.lines = number
        is_watch = "Call" not in item and ("Responses" in item or "Request" in item)
        parsed = _watch_row(events, item, client) if is_watch else _operation_row(events, item, client)
        if parsed is None:
            events.complain(None, f"{where} is no operation (Call, Input, Output, Return)", READABLE)
            continue

        row, fields = parsed
        if fields:
            extra_fields[len(rows)] = fields
        rows.append((number, *row, _UNKNOWN_NODE))
    events.add_operations(rows, extra_fields)
    return events


_Row = tuple[tuple[Any, ...], dict[str, Any]]
"""A row of ``Events.add_operations`` from the process to the outcome, and further fields."""


def _operation_row(events: Events, item: Mapping[str, Any], client: Any) -> _Row | None:
    """Return the row of a reported operation, or None if the object is malformed."""
    call_ns = item.get("Call")
    return_ns = item.get("Return")
    reported_input = item.get("Input") or item.get("Request") or {}
    output = item.get("Output") or item.get("Response") or {}
    if type(call_ns) is not int or not isinstance(reported_input, Mapping) or not isinstance(output, Mapping):
        return None

    request = _parse_request(reported_input, output)
    error = str(output.get("Error") or output.get("ClientError") or "")
    is_partial = output.get("Persisted") or output.get("PartialResponse") or output.get("PersistedRevision")
    if request.f == "write" and request.succeeded is False:
        outcome = FAIL
        error = "the transaction's condition did not hold"
    elif output.get("ClientError"):
        outcome = FAIL
    elif error or is_partial or type(return_ns) is not int or not output:
        # Without a complete response, a write may or may not have happened. A read changed nothing.
        outcome = FAIL if request.reads else INFO
    else:
        outcome = OK

    answered = outcome == OK or (outcome == FAIL and request.succeeded is False)
    if answered:
        extra = _log_fields(request, output.get("Revision"))
    else:
        extra = {"requested": request.changes} if request.changes else {}
    if error:
        extra["error"] = error

    process = events.process_code(item.get("ClientId", item.get("ClientID", client)))
    argument = None if request.f == "read" else request.value
    result = request.value if request.f != "read" or outcome == OK else None
    end_ns = return_ns if type(return_ns) is int and return_ns < INTEGER_LIMIT else None
    f = events.f_names.code(request.f)
    key = events.keys.code(request.key)
    return (process, f, key, argument, result, call_ns, end_ns, outcome), extra


def _watch_row(events: Events, item: Mapping[str, Any], client: Any) -> _Row:
    """Return a watch as one operation that lasts from its first response to its last."""
    request = item.get("Request") or {}
    reported_responses = item.get("Responses") or []
    key = request.get("Key") if request.get("Key") and not request.get("WithPrefix") else None
    with_previous = bool(request.get("WithPrevKV"))

    responses: list[dict[str, Any]] = []
    for response in reported_responses:
        if isinstance(response, dict) and not response.get("Error"):
            changes = [_convert_watch_event(event, with_previous) for event in response.get("Events") or ()]
            responses.append({"revision": response.get("Revision"), "time_ns": response.get("Time"), "events": changes})

    times = [response["time_ns"] for response in responses if isinstance(response["time_ns"], int)] or [0]
    row = (
        events.process_code(f"{client} watch {events.lines}"),
        events.f_names.code("watch"),
        events.keys.code(key),
        None,  # argument
        responses,  # result
        min(times),  # call
        max(times),  # return
        OK,
    )
    return row, {"start_revision": request.get("Revision") or 0, "prev_kv": with_previous}


def _convert_watch_event(event: Mapping[str, Any], with_previous: bool) -> dict[str, Any]:
    """Convert a watch event of etcd's reports to raftmon's fields. ``prev`` is the key's state before the event."""
    kind = _TYPES.get(str(event.get("Type")), str(event.get("Type")))
    converted = {"type": kind, "key": event.get("Key"), "revision": event.get("Revision")}
    converted["value"] = None if kind == "delete" else reported_value(event.get("Value"))
    if with_previous:
        before = event.get("PrevValue")
        converted["prev"] = before and {
            "value": reported_value(before.get("Value")),
            "revision": before.get("ModRevision"),
        }
    return converted
