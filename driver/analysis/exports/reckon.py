"""Writes a run's history as a result file of reckon (HAOC 2021)."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import orjson

from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.atomic_write import write_whole


def reckon_results(events: Iterable[dict[str, Any]], wall_minus_monotonic_ns: int) -> list[dict[str, Any]]:
    """Return the entries of reckon's result file for the events of a history, in order of their ends.

    Times are Unix seconds. ``result`` is ``Success`` or the error, and ``clientid`` the number of the client host, from
    0, as a string. Operations that never returned are left out, because reckon cancels them.
    """

    def seconds(time_ns: int) -> float:
        return (time_ns + wall_minus_monotonic_ns) / 1e9

    entries = []
    calls: dict[int, dict[str, Any]] = {}
    for event in events:
        if event["type"] == "invoke":
            calls[event["process"]] = event
            continue

        call = calls.pop(event["process"], None)
        # Client hosts are named c1, c2, and so on.
        host = str(call.get("host")) if call else ""
        if call is None or not host.startswith("c") or call["f"] not in ("read", "write"):
            continue

        error = event.get("error") or ("" if event["type"] == "ok" else event["type"])
        entries.append(
            {
                "kind": "result",
                "t_submitted": seconds(call["time_ns"]),
                "t_result": seconds(event["time_ns"]),
                "result": error or "Success",
                "op_kind": call["f"],
                "clientid": str(int(host[1:]) - 1),
                "other": {"target": call.get("node"), "expected_start": seconds(call.get("due_ns", call["time_ns"]))},
            }
        )
    return entries


def write_results(recording: Recording, target: Path) -> int:
    """Write reckon's result file for a run, and return the number of entries. Raises InputError if it fails."""
    offset_ns = recording.wall_offset_ns
    with recording.folder.history.open("rb") as lines:
        entries = reckon_results((orjson.loads(line) for line in lines if line.endswith(b"\n")), offset_ns)
    write_whole(target, orjson.dumps(entries))
    return len(entries)
