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
from raftmon.driver.histories.readers.encodings import text_of
from raftmon.driver.histories.readers.events import FAIL, INFO, OK, Events
from raftmon.driver.histories.readers.json_records import json_values
from raftmon.driver.histories.readers.porcupine_labels import parse_call
from raftmon.driver.histories.readers.timestamps import INTEGER_LIMIT

_OWN = re.compile(
    r"(?:list|range|if|guaranteed\w+|lease(?:Grant|Revoke)|defragment|compact)\b[^)]*\(?.* -> ", re.DOTALL
)
_VALUE = r'"[^"\\]*(?:\\.[^"\\]*)*"|<hash:\d+>|nil'
_ARROW = re.compile(rf"(?:{_VALUE}|(?! -> ).)*", re.DOTALL)
_CONDITION = re.compile(r"(mod_rev|ver)\((.*?)\)==(\d+)")
_LISTED = re.compile(r"\[(.*?)\], count: (\d+)(?=, |\)|$)", re.DOTALL)
_ITEM = re.compile(rf"(.*?):({_VALUE})(?:,|$)", re.DOTALL)
_BRANCHES = re.compile(r"if\((.*?)\)\.then\((.*)\)", re.DOTALL)
_RANGES = {"get", "list", "range"}


def is_described_by_etcd(text: str) -> bool:
    """Whether a description has a form that only the pages of etcd's robustness tests use."""
    return _OWN.match(text) is not None


def parse_etcd_description(text: str) -> dict[str, Any]:
    """Return ``Input`` and ``Output`` of a description. Raises ValueError if it is not one of etcd's."""
    arrow = _ARROW.match(text)
    assert arrow is not None
    response = text[arrow.end() + len(" -> ") :]
    if (parsed := _parse_described_request(text[: arrow.end()])) is None:
        raise ValueError(f"the description {text!r:.60} is none of etcd's")
    kind, conditions, then, otherwise = parsed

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
        branch = re.fullmatch(r"(success|failure)\((.*)\)", result, re.DOTALL)
        failed = branch is not None and branch[1] == "failure"
        results = _parse_results(branch[2] if branch else result, otherwise if failed else then)
        output["Txn"] = {"Failure": failed, "Results": results}

    request: dict[str, Any] = {"Type": kind}
    if kind == "range":
        request["Range"] = then[0]["Range"]
    elif kind == "txn":
        request["Txn"] = {"Conditions": conditions, "OperationsOnSuccess": then, "OperationsOnFailure": otherwise}
    return {"Input": request, "Output": output}


def _parse_described_request(text: str) -> tuple[str, list[Any], list[Any], list[Any]] | None:
    """Return the type, the conditions, and the operations for the case that these hold or do not hold."""
    call = parse_call(text, 0)
    if call is None:
        return None
    name, arguments, named, _ = call

    if name.startswith("guaranteed"):
        key = arguments[0]
        step = _put(key, arguments[1]) if name != "guaranteedDelete" else _delete(key)
        read = {"Type": "range-operation", "Range": {"Start": key, "End": ""}}
        return "txn", [{"Key": key, "ExpectedRevision": named.get("mod_rev", 0)}], [step], [read]

    if name == "if":
        branches = _BRANCHES.match(text)
        if branches is None:
            return None
        then, _, otherwise = branches[2].partition(").else(")
        expected = [
            {"Key": key, "ExpectedRevision" if kind == "mod_rev" else "ExpectedVersion": int(number)}
            for kind, key, number in _CONDITION.findall(
                branches[1] + ")" if not branches[1].endswith(")") else branches[1]
            )
        ]
        return "txn", expected, _parse_steps(then), _parse_steps(otherwise)

    if name in ("leaseGrant", "leaseRevoke", "defragment", "compact"):
        return name, [], [], []
    steps = _parse_steps(text)
    if not steps:
        return None
    return "range" if len(steps) == 1 and "Range" in steps[0] else "txn", [], steps, []


def _parse_steps(text: str) -> list[dict[str, Any]]:
    """Return the steps in a description such as ``get("a"), put("b", "1")``. Empty if one is unknown."""
    steps: list[dict[str, Any]] = []
    offset = 0
    while (call := parse_call(text, offset)) is not None:
        name, arguments, named, offset = call
        if name.split("[")[0] in _RANGES and arguments:
            steps.append({"Type": "range-operation", "Range": _range_request(name, arguments, named)})
        elif name == "put" and len(arguments) >= 2:
            steps.append(_put(arguments[0], arguments[1]))
        elif name == "delete" and arguments:
            steps.append(_delete(arguments[0]))
        else:
            return []
        offset += len(text[offset:]) - len(text[offset:].lstrip(", "))
    return steps


def _range_request(name: str, arguments: list[Any], named: dict[str, Any]) -> dict[str, Any]:
    """Return the ``Range`` of a report for a described get, range or list."""
    first = str(arguments[0])
    if name == "get":
        end = ""
    elif name == "range":
        end = str(arguments[1]).removeprefix("..").strip('"') if len(arguments) > 1 else "\0"
    else:  # the end of a prefix's keys, as clientv3.GetPrefixRangeEnd
        end = first[:-1] + chr(ord(first[-1]) + 1) if first else "\0"
    return {"Start": first, "End": end, "Revision": named.get("rev", 0), "KeysOnly": "keysOnly" in arguments}


def _put(key: Any, value: Any) -> dict[str, Any]:
    return {"Type": "put-operation", "Put": {"Key": key, "Value": _value(value)}}


def _delete(key: Any) -> dict[str, Any]:
    return {"Type": "delete-operation", "Delete": {"Key": key}}


def _value(value: Any) -> dict[str, Any]:
    hashed = re.fullmatch(r"<hash:(\d+)>", str(value))
    return {"Hash": int(hashed[1])} if hashed else {"Value": "" if value is None else str(value)}


def _parse_results(text: str, steps: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return the result of each step, from a description such as ``"1", ok, deleted: 1``."""
    results: list[dict[str, Any]] = []
    for step in steps:
        text = text.lstrip(", ")
        items: list[dict[str, Any]] = []
        if step.get("Range", {}).get("End") and (listing := _LISTED.match(text)) is not None:
            keys_only = step["Range"]["KeysOnly"]
            pairs = [(key, "nil") for key in listing[1].split(",") if key] if keys_only else _ITEM.findall(listing[1])
            items = [{"Key": key, "Value": _parse_literal(value)} for key, value in pairs]
            results.append({"KVs": items, "Count": int(listing[2])})
            text = text[listing.end() :]
            continue

        match = re.match(rf"{_VALUE}|ok|deleted: (\d+)", text)
        token = match[0] if match else ""
        if "Range" in step and token != "nil" and token:
            items = [{"Key": step["Range"]["Start"], "Value": _parse_literal(token)}]
        results.append({"KVs": items, "Count": len(items), "Deleted": int(match[1]) if match and match[1] else 0})
        text = text[len(token) :]
    return results


def _parse_literal(text: str) -> dict[str, Any]:
    call = parse_call(f"value({text})", 0)
    return _value(call[1][0] if call and call[1] else None)


_MAX_VALUE_BYTES = 19  # bytes of a value that reports keep; of longer ones they keep a hash


def _hash(text: str) -> int:
    """FNV-1a of 32 bits, as etcd's ``ToValueOrHash``."""
    digest = 0x811C9DC5
    for byte in text.encode(errors="replace"):
        digest = (digest ^ byte) * 0x01000193 & 0xFFFFFFFF
    return digest


def reported_value(value: Any) -> Any:
    """Return a reported value. A long one is represented by its hash, whether the report has the hash or the value."""
    if not isinstance(value, Mapping):
        return value
    text = value.get("Value")
    if isinstance(text, str) and len(text.encode(errors="replace")) > _MAX_VALUE_BYTES:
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
    """Parse a request. ``reported_input`` has its ``Type`` and the part of that name."""
    kind = str(reported_input.get("Type") or "unknown")
    if kind == "range":
        body = reported_input.get("Range") or {}
        result = output.get("Range") or {}
        key_values = result.get("KVs")
        revision = body.get("Revision") or 0
        f = "range-read" if body.get("End") or revision else "read"
        return EtcdRequest(
            f,
            body.get("Start") or body.get("Key"),
            reported_value(key_values[0].get("Value")) if key_values and f == "read" else None,
            reads=True,
            steps=[{"Type": "range-operation", "Range": body}],
            results=[result],
            at=revision,
        )

    if kind != "txn":
        return EtcdRequest(kind, value=(reported_input.get("LeaseRevoke") or {}).get("LeaseID"))

    body = reported_input.get("Txn") or {}
    result = output.get("Txn") or {}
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
    """Return the fields for the checker of the log. The request must have a response."""
    fields: dict[str, Any] = {"revision": revision} if type(revision) is int and revision > 0 else {}
    changes = []
    reads = []
    for step, result in zip(request.steps, request.results, strict=False):
        if step.get("Type") == "range-operation":
            key_range = step.get("Range") or {}
            key_values = result.get("KVs") or ()
            keys_only = {"keys": True} if key_range.get("KeysOnly") else {}
            values = [None if keys_only else reported_value(item.get("Value")) for item in key_values]
            items = [
                [item.get("Key"), value, item.get("ModRevision")]
                for item, value in zip(key_values, values, strict=True)
            ]
            is_truncated = (result.get("Count") or 0) > len(items)
            span = {"from": key_range.get("Start"), "to": key_range.get("End") or "", "at": request.at}
            reads.append({**span, "items": items, "cut": is_truncated, **keys_only})
        elif step.get("Type") == "put-operation" or result.get("Deleted"):
            changes += _changes_of([step])

    fields |= {} if request.reads else {"changes": changes}
    fields |= {"reads": reads} if reads else {}
    if request.conditions:
        expected = [
            [condition.get("Key"), condition.get("ExpectedRevision")]
            for condition in request.conditions
            if not condition.get("ExpectedVersion")
        ]
        fields |= {"expected": expected, "succeeded": bool(request.succeeded)}
    return fields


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
_LONE_SURROGATE = re.compile(  # an escaped surrogate that is no half of a pair: no file can hold it
    r"(?<!\\)(?:\\ud[89ab][0-9a-f]{2}(?!\\ud[c-f])|(?<!\\ud[89ab][0-9a-f]{2})\\ud[c-f][0-9a-f]{2})", re.IGNORECASE
)
_CLIENT_REPORT = re.compile(
    r'\s*\[?\s*\{\s*"(?:Call|ClientI[dD]|Input)"\s*:.{0,4000}?"Type"\s*:\s*"(?:txn|range|lease\w+|defragment|compact)"'
    r'|\s*\[?\s*\{\s*"Re(?:quest|sponses)"\s*:.{0,200}?"(?:Key|Events)"\s*:',
    re.DOTALL,
)  # whatever the order of the keys
_TYPES = {"put-operation": "put", "delete-operation": "delete"}


def is_robustness_report(folder: Path) -> bool:
    """Whether a folder has reports of the clients of etcd's robustness tests."""
    return any(folder.glob(f"client-*/{_OPERATIONS}")) or any(folder.glob(f"client-*/{_WATCH}"))


def read_robustness(folder: Path) -> Events:
    """Return the operations and watches of all clients in ``folder``."""
    events = Events()
    clients = sorted(folder.glob("client-*"), key=lambda path: (len(path.name), path.name))
    files = [path for name in (_OPERATIONS, _WATCH) for client in clients if (path := client / name).exists()]
    objects = (
        (item, path.parent.name, f"{path}: object {position}")
        for path in files
        for position, item in _read_objects(text_of(path.read_bytes()), str(path), events)
    )
    return add_reported(events, ((number, *entry) for number, entry in enumerate(objects, 1)))


def read_report(text: str) -> Events:
    """Return the operations or the watches in the text of one client's file."""
    events = Events()
    items = _read_objects(text, "it", events)
    return add_reported(events, ((number, item, "client", f"object {number}") for number, item in items))


def _read_objects(text: str, where: str, events: Events) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the objects in JSON values with their numbers from 1."""
    number = 0
    try:
        for number, item in enumerate(json_values(_LONE_SURROGATE.sub("\\\\ufffd", text)), 1):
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
    rare: dict[int, dict[str, Any]] = {}
    for events.lines, item, client, where in items:
        is_watch = "Call" not in item and ("Responses" in item or "Request" in item)
        parsed = _watch_row(events, item, client) if is_watch else _operation_row(events, item, client)
        if parsed is None:
            events.complain(None, f"{where} is no operation (Call, Input, Output, Return)", READABLE)
            continue

        row, fields = parsed
        if fields:
            rare[len(rows)] = fields
        rows.append((events.lines, *row, 0))
    events.add_operations(rows, rare)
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
        outcome = FAIL if request.reads else INFO
    else:
        outcome = OK

    answered = outcome == OK or (outcome == FAIL and request.succeeded is False)
    if answered:
        extra = _log_fields(request, output.get("Revision"))
    else:
        extra = {"requested": request.changes} if request.changes else {}

    row = (
        events.process_code(item.get("ClientId", item.get("ClientID", client))),
        events.f_names.code(request.f),
        events.keys.code(request.key),
        None if request.f == "read" else request.value,
        request.value if request.f != "read" or outcome == OK else None,
        call_ns,
        return_ns if type(return_ns) is int and return_ns < INTEGER_LIMIT else None,
        outcome,
    )
    return row, {**extra, **({"error": error} if error else {})}


def _watch_row(events: Events, item: Mapping[str, Any], client: Any) -> _Row:
    """Return a watch as one operation that lasts from its first response to its last."""
    request = item.get("Request") or {}
    reported_responses = item.get("Responses") or []
    key = request.get("Key") if request.get("Key") and not request.get("WithPrefix") else None
    responses = [
        {
            "revision": response.get("Revision"),
            "time_ns": response.get("Time"),
            "events": [
                _convert_watch_event(event, bool(request.get("WithPrevKV"))) for event in response.get("Events") or ()
            ],
        }
        for response in reported_responses
        if isinstance(response, dict) and not response.get("Error")
    ]

    times = [response["time_ns"] for response in responses if isinstance(response["time_ns"], int)] or [0]
    row = (
        events.process_code(f"{client} watch {events.lines}"),
        events.f_names.code("watch"),
        events.keys.code(key),
        None,
        responses,
        min(times),
        max(times),
        OK,
    )
    return row, {"start_revision": request.get("Revision") or 0, "prev_kv": bool(request.get("WithPrevKV"))}


def _convert_watch_event(event: Mapping[str, Any], with_previous: bool) -> dict[str, Any]:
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
