"""The part of the report's time axis that comes from a run's events. Times are seconds since the clients began.

The page gets periods and finished texts, and interprets no event.
"""

from __future__ import annotations

from typing import Any

from raftmon.driver.analysis.report.story_values import text_of, to_seconds
from raftmon.setup.util.events import (
    FaultEvent,
    HealthAfterFault,
    MessageRedelivered,
    MonitorEvent,
    NodeEvent,
    RunEvent,
    Status,
    WorkloadBegan,
    WorkloadEnded,
    WorkloadReduced,
)
from raftmon.setup.util.run_log import Halt, LoggedPeriod, RunLog

_MAX_ROWS = 2_000
_SHOWN_KINDS = (MonitorEvent, FaultEvent, HealthAfterFault, NodeEvent, WorkloadBegan, WorkloadEnded, WorkloadReduced)
_SHOWN_FIELDS = ("sentence", "author", "trigger", "rule", "what")


def build_event_story(log: RunLog, began_ns: int, notes: list[str]) -> dict[str, Any]:
    """Return the ``halts`` of the nodes, what they ``said`` about themselves, ``workload_end`` and ``events``.

    Of a long log, the monitor's earlier events are left out, and ``notes`` gets a sentence about that.
    """
    shown = [event for event in log.events if isinstance(event, _SHOWN_KINDS)]
    of_monitor = log.select(MonitorEvent)
    if len(of_monitor) > _MAX_ROWS:
        notes.append(f"the last {_MAX_ROWS:,} of the monitor's {len(of_monitor):,} events are shown")
        first_ns = of_monitor[-_MAX_ROWS].time_ns
        shown = [event for event in shown if event.time_ns >= first_ns or not isinstance(event, MonitorEvent)]

    return {
        "halts": [
            *(_build_halt_bar(downtime, "down", began_ns) for downtime in log.downtimes),
            *(_build_halt_bar(pause, "paused", began_ns) for pause in log.pauses),
        ],
        "said": [
            {"t": to_seconds(status.time_ns, began_ns), "node": status.node, "term": status.term, "role": status.role}
            for status in log.select(Status)
        ],
        "workload_end": to_seconds(log.workload_end_ns, began_ns),
        "events": [_build_event_row(event, began_ns) for event in shown],
    }


def _build_halt_bar(halt: Halt, role: str, began_ns: int) -> dict[str, Any]:
    return {"node": halt.node, "role": role, "predicate": halt.predicate, **_to_bar(halt, began_ns)}


def _build_event_row(event: RunEvent, began_ns: int) -> dict[str, Any]:
    """Return an event with its details as ``text``. A ``note`` stands between the messages of the list."""
    fields = event.to_fields()
    return {
        "t": to_seconds(event.time_ns, began_ns),
        "event": event.event_name,
        "node": fields.get("node", ""),
        "text": ", ".join(text_of(fields[name]) for name in _SHOWN_FIELDS if fields.get(name)),
        "fault": fields.get("fault", ""),
        "author": fields.get("author", ""),
        "note": event.describe() if isinstance(event, NodeEvent | MessageRedelivered) else "",
    }


def _to_bar(period: LoggedPeriod, began_ns: int) -> dict[str, float | None]:
    return {"start": to_seconds(period.start_ns, began_ns), "stop": to_seconds(period.stop_ns, began_ns)}
