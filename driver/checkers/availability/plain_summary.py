"""Says in plain sentences which clients were not served, from the stored measurements of ``Availability``."""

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
from raftmon.driver.histories.outages import CUT_OFF, OUTAGE_MS, qualify
from raftmon.driver.quantities import counted, enumerated
from raftmon.driver.storage.stored_results import OutageRow

_MAX_LINES = 3
"""About single nodes. The report has all."""
_NOTABLE_MS = 250.0
_NOTABLY_LONGER = 1.25


def describe_service(
    details: Mapping[str, Any], outages: Sequence[OutageRow] | None, node_outages: Sequence[OutageRow] = ()
) -> list[str]:
    """Return a line for each node that served no clients, and one for the cluster. Empty if nothing was measured.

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
        return gaps
    if not any(period.answered for period in served):
        return ["no request was answered"]

    unserved = find_unserved(served, windows, by_best_kind=False) if windows else find_unserved_without_faults(served)
    measured = {(outage["node"], fault) for outage in node_outages for fault in ("", *outage.get("during", ()))}
    unserved = [period for period in unserved if (period.node, period.window.partition(" #")[0]) not in measured]
    if lines := _describe_nodes(select_own(node_outages, outages or ())) + _describe_unserved(unserved) + gaps:
        return lines

    cuts = {window.name for window in windows if window.links}
    if cuts and not any(period.requests for period in served if period.window in cuts):
        return ["no client sent a request while links were cut"]
    return ["no node was found unavailable" if outages is None else "clients were served throughout"]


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
    remark = f" ({'; '.join(remarks)})" if remarks else ""
    return f"the whole cluster served no client for {length}{remark}{describe_failover(longest)}"


def describe_failover(outage: OutageRow) -> str:
    """Return a clause that separates the cluster's failover from the clients' waiting, if they differ."""
    failover_ms = outage.get("failover_ms")
    if failover_ms is None:
        return _describe_timeout(outage)
    if outage["ms"] - failover_ms < _NOTABLE_MS:
        return ""
    failover = f"; the failover took only {format_duration(failover_ms)}"
    if "timeout_ms" not in outage:
        return failover
    return f"{failover}, but the clients waited for their timeout of {outage['timeout_ms'] / 1000:g} s"


def _describe_timeout(outage: OutageRow) -> str:
    if "timeout_ms" not in outage:
        return ""
    return f"; the clients asked again only after their timeout of {outage['timeout_ms'] / 1000:g} s"


def select_own(node_outages: Sequence[OutageRow], outages: Sequence[OutageRow]) -> list[OutageRow]:
    """Return the outages of nodes that say more than those of the whole cluster."""

    def measure_shared_ms(one: OutageRow, other: OutageRow) -> float:
        stop_ms = min(each["start_s"] * 1000 + each["ms"] for each in (one, other))
        return max(stop_ms - max(one["start_s"], other["start_s"]) * 1000, 0)

    return [
        own for own in node_outages if own["ms"] - sum(measure_shared_ms(own, each) for each in outages) >= OUTAGE_MS
    ]


def describe_node_outage(outage: OutageRow) -> str:
    """Return how long a node served no client, by how much that outlasted its fault, and why."""
    at_least = outage.get("at_least")
    text = f"{outage['node']} served no client for {qualify(format_duration(outage['ms']), at_least=at_least)}"
    if "outlasted" in outage:
        text += f", {format_duration(outage['after_heal_ms'])} of it after {outage['outlasted']} had healed"
    elif outage.get("during"):
        text += f", during {enumerated(list(outage['during']))}"

    if "backoff_ms" in outage:
        text += f": TCP had backed off, and took {format_duration(outage['backoff_ms'])} to retransmit"
    if "next_fault" in outage:
        text += f"; {outage['next_fault']} began before it recovered"

    if at_least:
        return f"{text}; {CUT_OFF}"
    if "backoff_ms" in outage and outage["after_heal_ms"] - outage["backoff_ms"] < _NOTABLE_MS:
        return text
    return text + _describe_timeout(outage)


def _describe_nodes(outages: Sequence[OutageRow]) -> list[str]:
    """Return a line for the longest outage of each node. The outage of a dead or paused node needs none."""
    longest: dict[str, OutageRow] = {}
    for outage in sorted(outages, key=lambda outage: -outage["ms"]):
        if outage.get("halted_ms", 0) < outage["ms"] / 2:
            longest.setdefault(outage["node"], outage)

    ranked = list(longest.values())
    if len(ranked) <= _MAX_LINES:
        return list(map(describe_node_outage, ranked))
    shown, rest = ranked[: _MAX_LINES - 1], ranked[_MAX_LINES - 1 :]
    return [*map(describe_node_outage, shown), f"{enumerated(sorted(each['node'] for each in rest))} had outages too"]


def _describe_unserved(unserved: Sequence[NodeAvailability]) -> list[str]:
    """Return lines on nodes that served too little, and have no measured outage. Alike nodes share a line."""
    nodes_by_service: dict[str, list[str]] = {}
    for period in unserved:
        if not period.answered:
            service = "served no client"
        elif (period.share or 0) < SERVED_SHARE or not period.longest_gap_ms:
            service = f"answered only {period.answered:,} of {period.requests:,} requests"
        else:
            service = f"served no client for at least {format_duration(period.longest_gap_ms)}"
        if period.window:
            service += f" during {period.window}"
        nodes_by_service.setdefault(service, []).append(period.node)

    lines = [f"{enumerated(nodes)} {service}" for service, nodes in nodes_by_service.items()]
    if (rest := len(lines) - _MAX_LINES) > 0:
        lines[_MAX_LINES:] = [f"the report has {counted(rest, 'more such case')}"]
    return lines
