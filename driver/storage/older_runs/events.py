"""The ``events.jsonl`` of earlier releases."""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import cycle
from typing import Any

from msgspec.structs import replace

from raftmon.driver.histories.operation import NEVER
from raftmon.driver.storage.older_runs.faults import UNKNOWN_ID
from raftmon.setup.util.events import ClockShifted, FaultStarted, OperationCalled
from raftmon.setup.util.run_log import RunLog

_POWER_CUT = re.compile(r"(?:^|[:;] )(n\d+|[A-Za-z][\w.-]*) lost (?!nothing)(.+?)(?=; |$)")
_CLOCK_FAULT = re.compile(
    r"(?:wall|both) clock of .*: (?:back and forth by )?(?P<amount>[+-]\d+(?:\.\d+)?(?:e[+-]\d\d)?)"
    r"(?:(?P<drift>%)| s(?: every (?P<every>\d+(?:\.\d+)?)(?P<unit>ms|m|h|))?)"
)
_UNITS_NS = {"ms": 1e6, "": 1e9, "m": 60e9, "h": 3600e9}
_MAX_STROBES = 100_000


def upgrade_event(line: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a line of events.jsonl with the fields that a fault's start lacked, or had only in its sentence."""
    if line.get("event") != FaultStarted.NAME:
        return line
    effect = str(line.get("effect", ""))
    lost_data = dict(_POWER_CUT.findall(effect)) if "power cut" in effect else {}
    fault_id = f"{UNKNOWN_ID}{line.get('time_ns')}"
    return {
        "lost_data": lost_data,
        "changes_members": "member-" in str(line.get("fault")),
        "fault_id": fault_id,
        **line,
    }


def guess_callers(log: RunLog) -> RunLog:
    """Return a log in which each call of the API has the id of its fault."""
    if all(call.fault_id for call in log.select(OperationCalled)):
        return log

    events = []
    for event in log.written:
        if isinstance(event, OperationCalled) and not event.fault_id:
            event = replace(event, fault_id=_guess_caller(event, log))
        events.append(event)
    return RunLog(events)


def _guess_caller(call: OperationCalled, log: RunLog) -> str:
    """Return the first fault of that name that had not ended. Its start may be logged after its first call."""
    for fault in log.faults:
        if fault.started.fault == call.fault and call.time_ns <= (fault.stop_ns or NEVER):
            return fault.started.fault_id
    return UNKNOWN_ID


def add_clock_shifts(log: RunLog) -> RunLog:
    """Return a log with the events of its clock faults, if only their sentences say what they did to the clocks."""
    shifts = [] if log.select(ClockShifted) else _infer_clock_shifts(log)
    return RunLog([*log.written, *shifts]) if shifts else log


def _infer_clock_shifts(log: RunLog) -> list[ClockShifted]:
    shifts = []
    for fault in log.faults:
        match = _CLOCK_FAULT.match(fault.started.effect or fault.started.sentence)
        if match is None:
            continue
        nodes = fault.started.nodes
        amount = float(match["amount"])
        offset_ns, rate = (0, amount / 100) if match["drift"] else (round(amount * 1e9), 0.0)
        starts_ns = [fault.start_ns]
        if match["every"] and (every_ns := round(float(match["every"]) * _UNITS_NS[match["unit"]])):
            starts_ns = list(range(fault.start_ns, fault.stop_ns or log.events[-1].time_ns, every_ns)[:_MAX_STROBES])
        for start_ns, strobe_ns in zip(starts_ns, cycle((offset_ns, 0))):
            shifts.append(ClockShifted(time_ns=start_ns, nodes=nodes, offset_ns=strobe_ns, rate=rate))
        if fault.stop_ns is not None:
            shifts.append(ClockShifted(time_ns=fault.stop_ns, nodes=nodes))
    return shifts
