"""Says in one plain sentence which clients were not served, from the stored measurements of ``Availability``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import fields
from typing import Any

from raftmon.driver.checkers.availability.checker import (
    SERVED_SHARE,
    FaultWindow,
    NodeAvailability,
    describe_unseen_gaps,
    find_unserved,
    find_unserved_without_faults,
    format_duration,
)
from raftmon.driver.histories.outages import CUT_OFF, qualify
from raftmon.driver.quantities import counted, enumerated
from raftmon.driver.storage.stored_results import OutageRow

_MAX_FAULTS = 2
"""The number of faults that the sentence names. The report has all."""
_NOTABLY_LONGER = 1.25


def describe_service(details: Mapping[str, Any], outages: Sequence[OutageRow] | None) -> str:
    """Return which nodes served no clients, and the longest outage. Empty if nothing was measured.

    ``details`` are those of the checker's result. ``outages`` is None if they were not measured.
    """
    known_fields = {declared.name for declared in fields(NodeAvailability)}
    served = [
        NodeAvailability(**{name: row[name] for name in known_fields & row.keys()}) for row in details.get("served", ())
    ]
    windows = [
        FaultWindow(row["name"], row["start_ns"], row["stop_ns"], tuple(row["nodes"]), tuple(row["links"]))
        for row in details.get("windows", ())
    ]
    gaps = _describe_gaps(details, outages or ())
    if not any(period.requests for period in served):
        return "; ".join(gaps)
    if not any(period.answered for period in served):
        return "no request was answered"

    unserved = find_unserved(served, windows, by_best_kind=False) if windows else find_unserved_without_faults(served)
    if clauses := _describe_unserved(unserved, windows) + gaps:
        return "; ".join(clauses)

    cuts = {window.name for window in windows if window.links}
    if cuts and not any(period.requests for period in served if period.window in cuts):
        return "no client sent a request while links were cut"
    return "no node was found unavailable" if outages is None else "clients were served throughout"


def _describe_gaps(details: Mapping[str, Any], outages: Sequence[OutageRow]) -> list[str]:
    """Return the clauses on outages, and on a lost quorum and waiting hosts unless the outages say as much."""
    lengths_ms = [outage["ms"] for outage in outages]
    lost_ms = details.get("quorum_lost_ms", 0.0)
    if lost_ms <= _NOTABLY_LONGER * sum(lengths_ms):
        lost_ms = 0.0
    least_ms = _NOTABLY_LONGER * max(lengths_ms, default=0.0)
    waits_ms = {host: wait_ms for host, wait_ms in details.get("waits_ms", {}).items() if wait_ms > least_ms}

    clauses = describe_unseen_gaps(lost_ms, waits_ms)
    if outages:
        clauses.append(_describe_outages(outages))
    return clauses


def _describe_outages(outages: Sequence[OutageRow]) -> str:
    """Return the clause on the longest outage, and on one that the end of the clients' work cut off."""
    longest = max(outages, key=lambda outage: outage["ms"])
    length = qualify(format_duration(longest["ms"]), at_least=longest.get("at_least"))
    remarks = [f"the longest of {len(outages):,} outages"] if len(outages) > 1 else []
    if longest.get("at_least"):
        remarks.append(CUT_OFF)
    elif outages[-1].get("at_least"):
        remarks.append(f"the last may be longer, because {CUT_OFF}")
    return f"the whole cluster served no client for {length}" + (f" ({'; '.join(remarks)})" if remarks else "")


def _describe_unserved(unserved: Sequence[NodeAvailability], windows: Sequence[FaultWindow]) -> list[str]:
    """Return a clause for each of the first faults in which nodes served too little, in order of time."""
    if not windows:
        return [_describe_nodes(unserved)] if unserved else []

    clauses = []
    for window in sorted(windows, key=lambda window: window.start_ns):
        if periods := [period for period in unserved if period.window == window.name]:
            length = f" ({format_duration((window.stop_ns - window.start_ns) / 1e6)})" if window.stop_ns else ""
            clauses.append(f"{_describe_nodes(periods)} during {window.name}{length}")
    if (rest := len(clauses) - _MAX_FAULTS) > 0:
        clauses[_MAX_FAULTS:] = [f"nodes were unavailable during {counted(rest, 'more fault')}"]
    return clauses


def _describe_nodes(periods: Sequence[NodeAvailability]) -> str:
    """Describe how little each node served. Nodes with the same description share it."""
    nodes_by_service: dict[str, list[str]] = {}
    for period in periods:
        if not period.answered:
            service = "served no client"
        elif (period.share or 0) < SERVED_SHARE or not period.longest_gap_ms:
            service = f"answered only {period.answered:,} of {period.requests:,} requests"
        else:
            service = f"served no client for {format_duration(period.longest_gap_ms)}"
        nodes_by_service.setdefault(service, []).append(period.node)
    return ", ".join(f"{enumerated(nodes)} {service}" for service, nodes in nodes_by_service.items())
