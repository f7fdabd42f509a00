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
from raftmon.driver.histories.readers.porcupine_labels import call_in
from raftmon.driver.histories.readers.timestamps import MOST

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


def reported(text: str) -> dict[str, Any]:
    """Return ``Input`` and ``Output`` of a description. Raises ValueError if it is not one of etcd's."""
    arrow = _ARROW.match(text)
    assert arrow is not None
    answer = text[arrow.end() + 4 :]
    if (found := _asked(text[: arrow.end()])) is None:
        raise ValueError(f"the description {text!r:.60} is none of etcd's")
    kind, conditions, then, otherwise = found
    revision = re.search(r"(?:^|, )rev: (\d+)$", answer)
    output: dict[str, Any] = {"Revision": int(revision[1]) if revision else 0}
    result = answer[: revision.start()] if revision else answer
    if result.startswith("err: "):
        output["Error"] = result[5:]
    elif result == "unknown":
        output["Persisted"] = True
    elif kind == "range":
        output["Range"] = _results(result, then)[0]
    elif kind == "txn":
        branch = re.fullmatch(r"(success|failure)\((.*)\)", result, re.DOTALL)
        failed = branch is not None and branch[1] == "failure"
        results = _results(branch[2] if branch else result, otherwise if failed else then)
        output["Txn"] = {"Failure": failed, "Results": results}
    given: dict[str, Any] = {"Type": kind}
    if kind == "range":
        given["Range"] = then[0]["Range"]
    elif kind == "txn":
        given["Txn"] = {"Conditions": conditions, "OperationsOnSuccess": then, "OperationsOnFailure": otherwise}
    return {"Input": given, "Output": output}


def _asked(text: str) -> tuple[str, list[Any], list[Any], list[Any]] | None:
    """Return the type, the conditions, and the operations for the case that these hold or do not hold."""
    call = call_in(text, 0)
    if call is None:
        return None
    name, arguments, named, _ = call
    if name.startswith("guaranteed"):
        key = arguments[0]
        step = _put(key, arguments[1]) if name != "guaranteedDelete" else _delete(key)
        read = {"Type": "range-operation", "Range": {"Start": key, "End": ""}}
        return "txn", [{"Key": key, "ExpectedRevision": named.get("mod_rev", 0)}], [step], [read]
    if name == "if":
        found = _BRANCHES.match(text)
        if found is None:
            return None
        then, _, otherwise = found[2].partition(").else(")
        expected = [
            {"Key": key, "ExpectedRevision" if kind == "mod_rev" else "ExpectedVersion": int(number)}
            for kind, key, number in _CONDITION.findall(found[1] + ")" if not found[1].endswith(")") else found[1])
        ]
        return "txn", expected, _steps(then), _steps(otherwise)
    if name in ("leaseGrant", "leaseRevoke", "defragment", "compact"):
        return name, [], [], []
    steps = _steps(text)
    if not steps:
        return None
    return "range" if len(steps) == 1 and "Range" in steps[0] else "txn", [], steps, []


def _steps(text: str) -> list[dict[str, Any]]:
    steps: list[dict[str, Any]] = []
    place = 0
    while (call := call_in(text, place)) is not None:
        name, arguments, named, place = call
        if name.split("[")[0] in _RANGES and arguments:
            steps.append({"Type": "range-operation", "Range": _range(name, arguments, named)})
        elif name == "put" and len(arguments) >= 2:
            steps.append(_put(arguments[0], arguments[1]))
        elif name == "delete" and arguments:
            steps.append(_delete(arguments[0]))
        else:
            return []
        place += len(text[place:]) - len(text[place:].lstrip(", "))
    return steps


def _range(name: str, arguments: list[Any], named: dict[str, Any]) -> dict[str, Any]:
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
    found = re.fullmatch(r"<hash:(\d+)>", str(value))
    return {"Hash": int(found[1])} if found else {"Value": "" if value is None else str(value)}


def _results(text: str, steps: list[dict[str, Any]]) -> list[dict[str, Any]]:
    made: list[dict[str, Any]] = []
    for step in steps:
        text = text.lstrip(", ")
        items: list[dict[str, Any]] = []
        if step.get("Range", {}).get("End") and (listed := _LISTED.match(text)) is not None:
            values = step["Range"]["KeysOnly"]
            pairs = [(key, "nil") for key in listed[1].split(",") if key] if values else _ITEM.findall(listed[1])
            items = [{"Key": key, "Value": _literal(value)} for key, value in pairs]
            made.append({"KVs": items, "Count": int(listed[2])})
            text = text[listed.end() :]
            continue
        one = re.match(rf"{_VALUE}|ok|deleted: (\d+)", text)
        word = one[0] if one else ""
        if "Range" in step and word != "nil" and word:
            items = [{"Key": step["Range"]["Start"], "Value": _literal(word)}]
        made.append({"KVs": items, "Count": len(items), "Deleted": int(one[1]) if one and one[1] else 0})
        text = text[len(word) :]
    return made


def _literal(text: str) -> dict[str, Any]:
    call = call_in(f"value({text})", 0)
    return _value(call[1][0] if call and call[1] else None)


_LONGEST = 19  # bytes of a value that reports keep; of longer ones they keep a hash


def _hash(text: str) -> int:
    """FNV-1a of 32 bits, as etcd's ``ToValueOrHash``."""
    found = 0x811C9DC5
    for byte in text.encode(errors="replace"):
        found = (found ^ byte) * 0x01000193 & 0xFFFFFFFF
    return found


def value_told(value: Any) -> Any:
    """Return a reported value. A long one is represented by its hash, whether the report has the hash or the value."""
    if not isinstance(value, Mapping):
        return value
    text = value.get("Value")
    if isinstance(text, str) and len(text.encode(errors="replace")) > _LONGEST:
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


def _request(given: Mapping[str, Any], answer: Mapping[str, Any]) -> EtcdRequest:
    """Parse the request in ``given``, which has its ``Type`` and the part of that name."""
    kind = str(given.get("Type") or "unknown")
    if kind == "range":
        asked, result = given.get("Range") or {}, answer.get("Range") or {}
        found, at = result.get("KVs"), asked.get("Revision") or 0
        f = "range-read" if asked.get("End") or at else "read"
        return EtcdRequest(
            f,
            asked.get("Start") or asked.get("Key"),
            value_told(found[0].get("Value")) if found and f == "read" else None,
            reads=True,
            steps=[{"Type": "range-operation", "Range": asked}],
            results=[result],
            at=at,
        )
    if kind != "txn":
        return EtcdRequest(kind, value=(given.get("LeaseRevoke") or {}).get("LeaseID"))
    asked, result = given.get("Txn") or {}, answer.get("Txn") or {}
    done, otherwise = asked.get("OperationsOnSuccess") or [], asked.get("OperationsOnFailure") or []
    made = EtcdRequest("transaction", changes=_changes([*done, *otherwise]), results=result.get("Results") or [])
    made.succeeded = not result.get("Failure") if result else None
    made.steps, made.conditions = otherwise if made.succeeded is False else done, asked.get("Conditions") or []
    made.reads = not made.changes
    if len(done) != 1 or _changes(otherwise):
        return made
    step = done[0]
    if step.get("Type") == "put-operation":
        put = step.get("Put") or {}
        made.f, made.key, made.value = "write", put.get("Key"), value_told(put.get("Value"))
    elif step.get("Type") == "delete-operation" and not made.conditions:
        made.f, made.key = "delete", (step.get("Delete") or {}).get("Key")
    elif step.get("Type") == "range-operation":
        made.f = "range-read"
    return made


def _details(request: EtcdRequest, revision: Any) -> dict[str, Any]:
    """Return the fields for the checker of the log. The request must have a response."""
    found: dict[str, Any] = {"revision": revision} if type(revision) is int and revision > 0 else {}
    changes, reads = [], []
    for step, result in zip(request.steps, request.results, strict=False):
        if step.get("Type") == "range-operation":
            asked, listed = step.get("Range") or {}, result.get("KVs") or ()
            keys = {"keys": True} if asked.get("KeysOnly") else {}
            values = [None if keys else value_told(item.get("Value")) for item in listed]
            items = [[one.get("Key"), value, one.get("ModRevision")] for one, value in zip(listed, values, strict=True)]
            cut = (result.get("Count") or 0) > len(items)
            span = {"from": asked.get("Start"), "to": asked.get("End") or "", "at": request.at}
            reads.append({**span, "items": items, "cut": cut, **keys})
        elif step.get("Type") == "put-operation" or result.get("Deleted"):
            changes += _changes([step])
    found |= {} if request.reads else {"changes": changes}
    found |= {"reads": reads} if reads else {}
    if request.conditions:
        expected = [
            [one.get("Key"), one.get("ExpectedRevision")]
            for one in request.conditions
            if not one.get("ExpectedVersion")
        ]
        found |= {"expected": expected, "succeeded": bool(request.succeeded)}
    return found


def _changes(steps: Sequence[Mapping[str, Any]]) -> list[list[Any]]:
    made: list[list[Any]] = []
    for step in steps:
        if step.get("Type") == "put-operation":
            put = step.get("Put") or {}
            made.append([put.get("Key"), value_told(put.get("Value"))])
        elif step.get("Type") == "delete-operation":
            made.append([(step.get("Delete") or {}).get("Key"), None])
    return made


_OPERATIONS, _WATCH = "operations.json", "watch.json"
_LONE = re.compile(  # an escaped surrogate that is no half of a pair: no file can hold it
    r"(?<!\\)(?:\\ud[89ab][0-9a-f]{2}(?!\\ud[c-f])|(?<!\\ud[89ab][0-9a-f]{2})\\ud[c-f][0-9a-f]{2})", re.IGNORECASE
)
_OF_A_CLIENT = re.compile(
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
    files = [path for name in (_OPERATIONS, _WATCH) for one in clients if (path := one / name).exists()]
    found = (
        (item, path.parent.name, f"{path}: object {place}")
        for path in files
        for place, item in _objects(text_of(path.read_bytes()), str(path), events)
    )
    return add_reported(events, ((number, *one) for number, one in enumerate(found, 1)))


def read_report(text: str) -> Events:
    """Return the operations or the watches in the text of one client's file."""
    events = Events()
    items = _objects(text, "it", events)
    return add_reported(events, ((number, item, "client", f"object {number}") for number, item in items))


def _objects(text: str, where: str, events: Events) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield the objects in JSON values with their numbers from 1."""
    number = 0
    try:
        for number, item in enumerate(json_values(_LONE.sub("\\\\ufffd", text)), 1):
            if isinstance(item, dict):
                yield number, item
    except (ValueError, RecursionError) as error:
        events.complain(None, f"{where}: no JSON behind object {number}: {error}", READABLE)


def is_reported(head: str) -> bool:
    """Whether a file that begins with ``head`` is the report of a client."""
    return _OF_A_CLIENT.match(head) is not None


def add_reported(events: Events, items: Iterable[tuple[int, Mapping[str, Any], Any, str]]) -> Events:
    """Add the operations and watches of reports, and return ``events``.

    ``items`` are (number, object, client, location for messages).
    """
    rows: list[tuple[Any, ...]] = []
    rare: dict[int, dict[str, Any]] = {}
    for events.lines, item, client, where in items:
        is_watch = "Call" not in item and ("Responses" in item or "Request" in item)
        found = (_watch if is_watch else _operation)(events, item, client)
        if found is None:
            events.complain(None, f"{where} is no operation (Call, Input, Output, Return)", READABLE)
            continue
        row, fields = found
        rare |= {len(rows): fields} if fields else {}
        rows.append((events.lines, *row, 0))
    events.add_operations(rows, rare)
    return events


_Row = tuple[tuple[Any, ...], dict[str, Any]]
"""A row of ``Events.add_operations`` from the process to the outcome, and further fields."""


def _operation(events: Events, item: Mapping[str, Any], client: Any) -> _Row | None:
    call, back = item.get("Call"), item.get("Return")
    given, answer = item.get("Input") or item.get("Request") or {}, item.get("Output") or item.get("Response") or {}
    if type(call) is not int or not isinstance(given, Mapping) or not isinstance(answer, Mapping):
        return None
    request = _request(given, answer)
    error = str(answer.get("Error") or answer.get("ClientError") or "")
    unknown = answer.get("Persisted") or answer.get("PartialResponse") or answer.get("PersistedRevision")
    if request.f == "write" and request.succeeded is False:
        kind, error = FAIL, "the transaction's condition did not hold"
    elif answer.get("ClientError"):
        kind = FAIL
    elif error or unknown or type(back) is not int or not answer:
        kind = FAIL if request.reads else INFO
    else:
        kind = OK
    answered = kind == OK or (kind == FAIL and request.succeeded is False)
    extra = (
        _details(request, answer.get("Revision"))
        if answered
        else {"requested": request.changes}
        if request.changes
        else {}
    )
    row = (
        events.process_code(item.get("ClientId", item.get("ClientID", client))),
        events.f_names.code(request.f),
        events.keys.code(request.key),
        None if request.f == "read" else request.value,
        request.value if request.f != "read" or kind == OK else None,
        call,
        back if type(back) is int and back < MOST else None,
        kind,
    )
    return row, {**extra, **({"error": error} if error else {})}


def _watch(events: Events, item: Mapping[str, Any], client: Any) -> _Row:
    asked, answers = item.get("Request") or {}, item.get("Responses") or []
    key = asked.get("Key") if asked.get("Key") and not asked.get("WithPrefix") else None
    responses = [
        {
            "revision": response.get("Revision"),
            "time_ns": response.get("Time"),
            "events": [_event(event, bool(asked.get("WithPrevKV"))) for event in response.get("Events") or ()],
        }
        for response in answers
        if isinstance(response, dict) and not response.get("Error")
    ]
    times = [one["time_ns"] for one in responses if isinstance(one["time_ns"], int)] or [0]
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
    return row, {"start_revision": asked.get("Revision") or 0, "prev_kv": bool(asked.get("WithPrevKV"))}


def _event(event: Mapping[str, Any], previous: bool) -> dict[str, Any]:
    kind = _TYPES.get(str(event.get("Type")), str(event.get("Type")))
    made = {"type": kind, "key": event.get("Key"), "revision": event.get("Revision")}
    made["value"] = None if kind == "delete" else value_told(event.get("Value"))
    if previous:
        before = event.get("PrevValue")
        made["prev"] = before and {"value": value_told(before.get("Value")), "revision": before.get("ModRevision")}
    return made
