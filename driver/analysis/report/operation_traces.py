"""The traces that a page shows when its reader clicks on an operation.

A trace takes about a millisecond, so a long run's report has those of the remarkable operations, and one for each spot
of the latency chart. ``raftmon serve`` makes the others on request.
"""

from __future__ import annotations

import math
import sqlite3
import time
from collections.abc import Mapping, Sequence
from typing import Any, TypedDict

from raftmon.driver.analysis.messages.operations.calls import read_calls
from raftmon.driver.analysis.messages.operations.record import OperationTrace, PartRow
from raftmon.driver.analysis.messages.operations.tracer import OperationTracer
from raftmon.driver.storage.damage import DamageGuard
from raftmon.driver.storage.recording import Recording
from raftmon.setup.errors import InputError

MAX_TRACES = 600
_MAX_REMARKABLE = 50  # of each kind
_MAX_CPU_S = 3.0
_CHART_COLUMNS = 80
_CHART_ROWS_PER_DECADE = 2


class PageTrace(TypedDict):
    """An ``OperationTrace`` with times in a page's seconds. ``steps`` has the id and the meaning of each message."""

    client: str
    start: float
    stop: float
    request: str
    ending: str
    outcome: str
    steps: list[tuple[int, str]]
    parts: list[PartRow]
    remarks: list[str]


def choose_operations(operations: Mapping[str, Any]) -> list[int]:
    """Return the indexes of the drawn ``operations`` of a story that get a trace, the most important first."""
    rows = operations["rows"]
    duration_s = rows[-1][0] - rows[0][0] or 1.0
    latencies_ms = {}
    unanswered = []
    spots = {}
    for at_s, latency_ms, *_, index in rows:
        height = None
        if latency_ms is None:
            unanswered.append(index)
        else:
            latencies_ms[index] = latency_ms
            height = round(math.log10(max(latency_ms, 0.1)) * _CHART_ROWS_PER_DECADE)
        spots[round(at_s / duration_s * _CHART_COLUMNS), height] = index

    in_anomalies = [rows[position][-1] for anomaly in operations["anomalies"] for position in anomaly["operations"]]
    slowest = sorted(latencies_ms, key=latencies_ms.__getitem__, reverse=True)
    chosen = [index for kind in (in_anomalies, slowest, unanswered) for index in kind[:_MAX_REMARKABLE]]
    chosen += [*spots.values(), *unanswered]
    if len(rows) <= MAX_TRACES:
        chosen += slowest
    return list(dict.fromkeys(chosen))[:MAX_TRACES]


def trace_operations(recording: Recording, indexes: Sequence[int], zero_ns: int) -> dict[int, PageTrace]:
    """Return the traces of a run's operations by index. Raises InputError if its messages cannot be read."""
    traces = {}
    try:
        with DamageGuard("the traces of operations"):
            tracer = OperationTracer(recording)
            calls = {call.index: call for call in read_calls(recording, set(indexes))}
            deadline_s = time.thread_time() + _MAX_CPU_S
            for index in indexes:
                if index in calls and time.thread_time() < deadline_s:
                    traces[index] = _place_trace(tracer.trace(calls[index]), zero_ns)
            return traces
    except sqlite3.Error as error:
        raise InputError(f"{recording.database} cannot be read ({error}); decode its capture again") from error
    raise InputError(f"{recording.database} cannot be read; decode its capture again")


def _place_trace(trace: OperationTrace, zero_ns: int) -> PageTrace:
    call = trace.call
    return PageTrace(
        client=call.client,
        start=round((call.call_ns - zero_ns) / 1e9, 6),
        stop=round((call.end_ns - zero_ns) / 1e9, 6),
        request=call.describe_request(),
        ending=call.ending,
        outcome=call.describe_outcome(),
        steps=[(step.message["id"], step.meaning) for step in trace.steps],
        parts=trace.list_parts(),
        remarks=trace.remarks,
    )
