"""Lists an operation's messages together with its call and its response, for every format of ``raftmon messages``."""

from __future__ import annotations

from operator import itemgetter
from typing import Any

from raftmon.driver.analysis.messages.operations.record import OperationTrace
from raftmon.driver.analysis.messages.reader import MessageReader
from raftmon.monitor.raft.fields import RECORDED_FIELDS
from raftmon.monitor.raft.treatment import Fate

_DERIVED = {"packets": (0, 0), "operations": (), "copies_ms": ()} | dict.fromkeys(
    ("snapshot", "late_ms", "from_id", "to_id", "arrived_ns")
)
_NO_MESSAGE = {
    **{field.name: 0 if "NOT NULL" in field.definition else None for field in RECORDED_FIELDS if field.is_listed},
    "id": 0,
    "channel": "client",
    "group": "",
    "reject": False,
    **_DERIVED,
}


def list_steps(trace: OperationTrace, reader: MessageReader) -> list[dict[str, Any]]:
    """Return the objects of ``MessageReader`` in the order of time. The client's two have the same fields."""
    call = trace.call

    def make_step(kind: str, time_ns: int, source: str | None, target: str | None, text: str) -> dict[str, Any]:
        times = {"time_ns": time_ns, "at_s": round((time_ns - reader.zero_ns) / 1e9, 6), "zero_ns": reader.zero_ns}
        step = {"kind": kind, "from": source, "to": target, "step": text, "operation": call.index}
        return _NO_MESSAGE | times | step

    messages = [reader.read_step(*step) for step in trace.steps]
    request = make_step("call", call.call_ns, call.client, call.node, call.describe_request())
    response = make_step(call.ending, call.end_ns, call.node, call.client, call.describe_outcome())
    response |= {"parts": trace.list_parts(), "remarks": trace.remarks}
    if not call.is_answered:
        response["arrival"] = Fate.UNKNOWN
    return sorted([request, *messages, response], key=itemgetter("time_ns"))
