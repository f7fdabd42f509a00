"""Draws the operations of a checker's counterexample as bars from their call to their response."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from raftmon.driver.analysis.report.anomaly_story import name_anomaly
from raftmon.driver.analysis.report.pictures.frame import Frame, TimeAxis, label
from raftmon.driver.analysis.report.story_values import text_of
from raftmon.driver.checkers.anomalies import find_offender

_MAX_OPERATIONS = 16
_LONGEST_PROCESS = 8
_LABEL_SHARE = 0.5  # of the operations' period, added on the right


def draw_counterexample(counterexample: Mapping[str, Any], zero_ns: int | None) -> str:
    """Return a figure of a counterexample in results.json. It is empty without times, or with too many operations."""
    operations = counterexample.get("operations") or ()
    has_times = all(isinstance(operation, Mapping) and "call_ns" in operation for operation in operations)
    if counterexample.get("at_ns") is None or not has_times or not 0 < len(operations) <= _MAX_OPERATIONS:
        return ""

    first_ns = min(operation["call_ns"] for operation in operations)
    last_ns = max(operation["return_ns"] or operation["call_ns"] for operation in operations)
    frame = Frame(TimeAxis(first_ns, last_ns + int((last_ns - first_ns) * _LABEL_SHARE) + 1000, zero_ns))
    offender = find_offender(counterexample)
    for operation in operations:
        y = frame.row(_name_client(operation))
        end_ns = operation["return_ns"] or last_ns
        text = _describe(operation)
        if operation is offender:
            text += f" ✗ {name_anomaly(counterexample)}"
        kind = "wrong" if operation is offender else "held" if operation["return_ns"] else "asking"
        frame.bar(y, operation["call_ns"], end_ns, kind, text)
        x = frame.axis.x(end_ns) + 8
        style = "name offender" if operation is offender else "name"
        frame.parts.append(f'<text x="{x:.1f}" y="{y + 4}" class="{style}">{label(text, 56)}</text>')
    legend = "each from its call to its response; the red one contradicts the others"
    return frame.svg("The operations of the anomaly", legend)


def _name_client(operation: Mapping[str, Any]) -> str:
    """Return ``process 3 at n1``. raftmon's own clients have numbers that are too long, and say nothing."""
    client = f"process {operation['process']}" if len(str(operation["process"])) <= _LONGEST_PROCESS else "a client"
    return f"{client} at {operation['node']}" if "node" in operation else client


def _describe(operation: Mapping[str, Any]) -> str:
    """Return a text such as ``cas k2 746 → 752: ok``."""
    value = operation["value"]
    values = value if operation["f"] == "cas" and isinstance(value, list | tuple) else [value]
    key = "" if operation["key"] is None else text_of(operation["key"])
    outcome = "outcome unknown" if operation["outcome"] == "info" else operation["outcome"]
    seen = f", saw {text_of(operation['seen'])}" if "seen" in operation else ""
    return f"{operation['f']} {key} {' → '.join(map(text_of, values))}: {outcome}{seen}"
