"""Says what the stored measurements of ``Availability`` show beyond a run's incidents."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.driver.checkers.availability.checker import has_answered_too_few
from raftmon.driver.histories.outage import Outage
from raftmon.driver.quantities import enumerate_nodes, format_duration

_MAX_LINES = 3
_NOTABLY_LONGER = 1.25


def describe_service(details: Mapping[str, Any], outages: Sequence[Outage] | None) -> list[str]:
    """Return lines on gaps that are no outage, or that there was none at all. ``outages`` is None if unknown."""
    lengths_ms = [each.ms for each in outages or () if each.node is None]
    lost_ms = details.get("quorum_lost_ms", 0.0)
    least_ms = _NOTABLY_LONGER * max(lengths_ms, default=0.0)
    waits_ms = {host: wait_ms for host, wait_ms in details.get("waits_ms", {}).items() if wait_ms > least_ms}
    lines = []
    if lost_ms > _NOTABLY_LONGER * sum(lengths_ms):
        lines.append(f"no quorum was running for {format_duration(lost_ms)}")
    if waits_ms:
        length = ("up to " if len(waits_ms) > 1 else "") + format_duration(max(waits_ms.values()))
        lines.append(f"{enumerate_nodes(waits_ms)} got no reply from any node for {length}")

    asked = [row for row in details.get("served", ()) if row["operations"] or row.get("undecided")]
    if asked and not any(row["answered"] for row in asked):
        return ["no request was answered"]
    cuts = {window["name"] for window in details.get("windows", ()) if window["links"]}
    for row in asked:  # a node that refuses only its writes has no outage
        if row["window"] == "pause-client":  # the calls timed out because their clients stood still
            continue
        is_told = any(each.node in (None, row["node"]) for each in outages or ())
        if not is_told and has_answered_too_few(row["answered"], row["operations"]):
            during = f" during {row['window']}" if row["window"] else ""
            lines.append(f"{row['node']} answered {row['answered']:,} of {row['operations']:,} requests{during}")
    if lines or outages or not asked:
        return lines[:_MAX_LINES]
    if cuts and not any(row["window"] in cuts for row in asked):
        return ["no client sent a request while links were cut"]
    return ["no node was found unavailable" if outages is None else "clients were served throughout"]
