"""Exports a run as a trace: for Perfetto and chrome://tracing, as OpenTelemetry spans, or for Jaeger's UI.

- Perfetto (ui.perfetto.dev) reads the Trace Event Format ("Trace Event Format", Chromium project), JSON. There is a
  track for each client process with its operations, for each node with its messages, and for each fault. A message is a
  flow (an arrow) from a slice on its sender's track to one on its receiver's. Times are in microseconds from the
  clients' first operation.
- OTLP 1.x (for the collector) is opentelemetry-proto ``trace/v1/trace.proto``, in its JSON encoding. Each run is one
  trace. The run is the root span, and each fault and operation a child. Ids are digests, so the same run always gives
  the same file. Jaeger's UI opens the same spans in its own JSON.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec
import orjson

from raftmon.driver.analysis.exports.tables import RunRows
from raftmon.setup.util.atomic_write import write_whole, written_whole

CLIENTS = 1
NODES = 2
FAULTS = 3
_NAMES = {CLIENTS: "clients", NODES: "nodes", FAULTS: "faults"}
_FLIGHT_US = 100.0  # the monitor sees a message once, halfway between the nodes
_SLICE_US = 60.0


def write_perfetto(rows: RunRows, target: Path, most_messages: int) -> tuple[int, int]:
    """Write a trace for Perfetto. Return (events written, messages left out because of ``most_messages``)."""
    count = 0
    messages = rows.records("messages")
    with written_whole(target) as partial, partial.open("wb") as file:
        file.write(b'{"displayTimeUnit": "ms", "traceEvents": [\n')
        for count, event in enumerate(trace_events(rows, islice(messages, max(most_messages, 0))), 1):
            file.write((b"" if count == 1 else b",\n") + orjson.dumps(event))
        file.write(b"\n]}\n")
        return count, sum(1 for _ in messages)


def trace_events(rows: RunRows, messages: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield every event of the trace. ``messages`` are those of the run's records that it shows."""
    # Metadata events ("M") name and order the three groups of tracks.
    for pid, name in _NAMES.items():
        yield {"ph": "M", "pid": pid, "tid": 0, "name": "process_name", "args": {"name": name}}
        yield {"ph": "M", "pid": pid, "tid": 0, "name": "process_sort_index", "args": {"sort_index": pid}}
    yield from _operation_events(rows)
    yield from _message_events(messages)
    yield from _fault_events(rows)


def _name_track(pid: int, tid: int, name: str) -> dict[str, Any]:
    return {"ph": "M", "pid": pid, "tid": tid, "name": "thread_name", "args": {"name": name}}


def _operation_events(rows: RunRows) -> Iterator[dict[str, Any]]:
    """Yield a track for each client process, and a slice (phase "X", in µs) for each of its operations."""
    seen: set[int] = set()
    for row in rows.records("operations"):
        process = row["process"]
        if process not in seen:
            seen.add(process)
            yield _name_track(CLIENTS, process, f"process {process}")

        failure = "" if row["outcome"] == "ok" else row["outcome"]
        yield {
            "ph": "X",
            "pid": CLIENTS,
            "tid": process,
            "cat": f"operation,{row['outcome']}",
            "name": f"{row['f']} {row['key'] or ''} {failure}".strip(),
            "ts": round(row["at_s"] * 1e6, 3),
            "dur": round((row["latency_ms"] or 0.0) * 1e3, 3),
            "args": {name: row[name] for name in ("value", "outcome", "node", "error") if row[name] is not None},
        }


def _message_events(messages: Iterable[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield a track for each node, and for each message a slice at both ends with an arrow between them."""
    slices: list[dict[str, Any]] = []
    nodes: dict[str, int] = {}
    for number, message in enumerate(messages, 1):
        source = message["source"] or "?"
        target = message["target"] or "?"
        for end in (source, target):
            if end not in nodes:
                nodes[end] = len(nodes) + 1
                yield _name_track(NODES, nodes[end], end)

        arguments = {name: value for name, value in message.items() if value is not None and name != "at_s"}
        begin_us = message["at_s"] * 1e6 - _FLIGHT_US / 2
        common = {"pid": NODES, "cat": "message", "name": message["kind"]}
        sent = {**common, "tid": nodes[source], "ts": round(begin_us, 3)}
        slices.append({**sent, "ph": "X", "args": arguments})
        if message["delivered"] == 0:
            continue  # the message was dropped, so no arrow arrives

        received = {**common, "tid": nodes[target], "ts": round(begin_us + _FLIGHT_US, 3)}
        slices.append({**received, "ph": "X", "args": arguments})
        # The phases "s" and "f" start and finish an arrow. "bp": "e" binds its tip to the enclosing slice.
        yield {**sent, "ph": "s", "id": number}
        yield {**received, "ph": "f", "id": number, "bp": "e"}

    yield from _add_durations(slices)


def _add_durations(slices: list[dict[str, Any]]) -> Iterator[dict[str, Any]]:
    """Yield the slices, the latest first. Each ends before the next one on its track, as viewers draw no overlap."""
    begin_us: dict[int, float] = {}
    next_begin_us: dict[int, float] = {}
    for event in sorted(slices, key=lambda event: -event["ts"]):
        track = event["tid"]
        if event["ts"] != begin_us.get(track):  # slices that begin together also end together
            next_begin_us[track] = begin_us.get(track, math.inf)
            begin_us[track] = event["ts"]
        room_us = next_begin_us[track] - event["ts"]
        yield {**event, "dur": round(min(_SLICE_US, room_us), 3)}


def _fault_events(rows: RunRows) -> Iterator[dict[str, Any]]:
    """Yield a track for each fault, with one slice (phase "X", in µs) for its duration."""
    began_ns = rows.recording.zero_ns
    for number, fault, stop_ns in rows.faults():
        yield _name_track(FAULTS, number, fault.name)
        yield {
            "ph": "X",
            "pid": FAULTS,
            "tid": number,
            "cat": "fault",
            "name": fault.did or fault.name,
            "ts": (fault.start_ns - began_ns) / 1e3,
            "dur": max(0, stop_ns - fault.start_ns) / 1e3,
            "args": {"nodes": fault.nodes, "links": fault.links, "receipt": msgspec.to_builtins(fault.receipt)},
        }


_CLIENT = 3
_INTERNAL = 1
_OK = 1
_ERROR = 2
_UNSET = 0
_STATUS = {"ok": _OK, "fail": _UNSET, "info": _ERROR}


def write_spans(value: dict[str, Any], target: Path) -> int:
    """Write what ``otlp`` or ``jaeger`` returned as JSON, and return the number of spans."""
    write_whole(target, orjson.dumps(value))
    is_jaeger = "data" in value
    (trace,) = value["data"] if is_jaeger else value["resourceSpans"][0]["scopeSpans"]
    return len(trace["spans"])


def jaeger(rows: RunRows, run_path: Path) -> dict[str, Any]:
    """Return the spans of ``otlp`` in the format that Jaeger's UI opens (*Search*, *Upload*), with times in µs.

    Format: jaeger ``model/json/model.go``.
    """
    resource = otlp(rows, run_path)["resourceSpans"][0]
    spans = resource["scopeSpans"][0]["spans"]
    tags = _tags(resource["resource"]["attributes"])
    service = next(tag["value"] for tag in tags if tag["key"] == "service.name")

    converted = []
    for span in spans:
        parent = {"refType": "CHILD_OF", "traceID": span["traceId"], "spanID": span["parentSpanId"]}
        start_ns = int(span["startTimeUnixNano"])
        stop_ns = int(span["endTimeUnixNano"])
        span_tags = _tags(span["attributes"])
        if span.get("status", {}).get("code") == _ERROR:
            span_tags.append({"key": "error", "type": "bool", "value": True})
        converted.append(
            {
                "traceID": span["traceId"],
                "spanID": span["spanId"],
                "operationName": span["name"],
                "references": [parent] if span["parentSpanId"] else [],
                "startTime": start_ns // 1000,
                "duration": max(stop_ns - start_ns, 0) // 1000,
                "tags": span_tags,
                "logs": [],
                "processID": "p1",
            }
        )

    processes = {"p1": {"serviceName": service, "tags": tags}}
    return {"data": [{"traceID": spans[0]["traceId"], "spans": converted, "processes": processes}]}


def _tags(attributes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Convert OTLP's attributes, which are integers or strings, to Jaeger's tags."""
    tags = []
    for attribute in attributes:
        number = attribute["value"].get("intValue")
        kind, value = ("string", attribute["value"].get("stringValue")) if number is None else ("int64", int(number))
        tags.append({"key": attribute["key"], "type": kind, "value": value})
    return tags


def otlp(rows: RunRows, run_path: Path) -> dict[str, Any]:
    """Return the run as an ExportTraceServiceRequest, in its JSON encoding.

    ``run_path`` names the run, because the rows of a private run come from a temporary copy.
    """
    resource = {
        "service.name": f"raftmon {rows.recording.settings.system}".strip(),
        "raftmon.run": str(run_path),
        "raftmon.verdict": rows.recording.results.valid.value,
    }
    return {
        "resourceSpans": [
            {
                "resource": {"attributes": _attributes(resource)},
                "scopeSpans": [{"scope": {"name": "raftmon"}, "spans": list(_spans(rows))}],
            }
        ]
    }


def _spans(rows: RunRows) -> Iterator[dict[str, Any]]:
    """Yield the run as an OTLP root span, and each fault and operation as its child. Times are Unix ns."""
    trace = hashlib.sha256(str(rows.recording.folder.path.name).encode()).hexdigest()[:32]
    root = _make_span_id(trace, "run")
    began_ns = rows.recording.zero_ns
    wall_ns = began_ns + rows.recording.wall_offset_ns
    ended_ns = rows.recording.results.ended_ns or began_ns
    wall_end_ns = wall_ns + ended_ns - began_ns
    yield _span(
        trace, root, parent="", name="run", kind=_INTERNAL, start_ns=wall_ns, stop_ns=wall_end_ns, attributes={}
    )

    for number, fault, until_ns in rows.faults():
        start_ns = wall_ns + fault.start_ns - began_ns
        stop_ns = wall_ns + until_ns - began_ns
        name = f"fault {fault.name}"
        attributes = {"did": fault.did}
        yield _span(trace, _make_span_id(trace, f"f{number - 1}"), root, name, _INTERNAL, start_ns, stop_ns, attributes)

    for number, operation in enumerate(rows.records("operations")):
        start_ns = wall_ns + round(operation["at_s"] * 1e9)
        latency_ms = operation["latency_ms"]
        # An operation that never returned lasts until the run ends.
        stop_ns = max(start_ns, wall_end_ns) if latency_ms is None else start_ns + round(latency_ms * 1e6)
        attributes = {
            f"raftmon.{name}": operation[name] for name in ("process", "node", "key", "value", "outcome", "error")
        }
        span = _span(
            trace, _make_span_id(trace, f"o{number}"), root, operation["f"], _CLIENT, start_ns, stop_ns, attributes
        )
        yield {**span, "status": {"code": _STATUS.get(operation["outcome"], _UNSET)}}


def _make_span_id(trace: str, what: str) -> str:
    return hashlib.sha256(f"{trace}/{what}".encode()).hexdigest()[:16]


def _span(
    trace: str, ident: str, parent: str, name: str, kind: int, start_ns: int, stop_ns: int, attributes: dict[str, Any]
) -> dict[str, Any]:
    return {
        "traceId": trace,
        "spanId": ident,
        "parentSpanId": parent,
        "name": name,
        "kind": kind,
        "startTimeUnixNano": str(start_ns),
        "endTimeUnixNano": str(stop_ns),
        "attributes": _attributes({key: value for key, value in attributes.items() if value is not None}),
    }


def _attributes(values: dict[str, Any]) -> list[dict[str, Any]]:
    return [
        {"key": key, "value": {"intValue": str(value)} if isinstance(value, int) else {"stringValue": str(value)}}
        for key, value in values.items()
    ]
