"""Measures how the cluster served under its faults. The measurement is reported, and is no part of the verdict."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from raftmon.driver.analysis.results.rule_outcomes import (
    select_user_rules,
)
from raftmon.driver.analysis.results.statistics import (
    work_ended_ns,
)
from raftmon.driver.analysis.verdict.final_reads import (
    ABOUT_NODES,
)
from raftmon.driver.analysis.verdict.wire import Invariants
from raftmon.driver.checkers.availability.checker import Availability, FaultWindow, measure_quorum_loss_ms
from raftmon.driver.checkers.availability.rule_windows import in_force_ns, list_node_acts, rule_windows
from raftmon.driver.checkers.base import Result
from raftmon.driver.storage.results import OutageRow, RunFacts
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.util.run_log import RunLog


def fault_windows(faults: Sequence[dict[str, Any]]) -> list[FaultWindow]:
    """Return the time, nodes and links of each fault that was started. ``faults`` are rows of results.json."""
    return [
        FaultWindow(fault["name"], start_ns, fault["stop_ns"], tuple(fault["nodes"]), tuple(fault["links"]))
        for fault in faults
        if (start_ns := in_force_ns(fault)) is not None and fault["did"]
    ]


def make_availability(
    results: Sequence[Result],
    facts: RunFacts,
    counters: Counters,
    outages: Sequence[OutageRow],
    disturbed: Sequence[str],
    quorum_lost_ms: float,
    log: RunLog,
) -> Availability:
    """Return the checker of availability. What rules did to links and nodes counts as a fault."""
    # Invariants and the results about nodes concern the servers. The others concern what clients observed.
    consistency = [result for result in results if result.checker not in (Invariants.name, *ABOUT_NODES)]
    cutting = rule_windows(counters, facts.began_ns, facts.ended_ns, lasting_cuts=True)
    longest_outage_ms = max((outage.ms for outage in outages), default=0.0)
    return Availability(
        fault_windows([*facts.faults, *cutting, *list_node_acts(counters, facts.ended_ns, log.downtimes)]),
        consistency,
        outage_ms=None if facts.ended_ns is None else longest_outage_ms,
        outage_at_least=any(outage.at_least for outage in outages),
        disturbed=disturbed,
        rules=[name for name, counts in select_user_rules(counters).items() if counts.hits],
        quorum_lost_ms=quorum_lost_ms,
        waits_ms=_find_longest_waits(facts),
    )


def _find_longest_waits(facts: RunFacts) -> dict[str, float]:
    """Return each client host's longest wait for a connection in ms, of those that are not an outage for all."""
    waits_ms: dict[str, float] = {}
    for wait in facts.connection_waits:
        if not wait.is_outage:
            waits_ms[wait.host] = max(waits_ms.get(wait.host, 0.0), (wait.stop_ns - wait.start_ns) / 1e6)
    return waits_ms


def measure_time_without_quorum_ms(log: RunLog, plan: Mapping[str, Any], facts: RunFacts) -> float:
    """Return for how long no quorum was running while the clients worked."""
    config = plan.get("config", {})
    ended_ns = facts.ended_ns if config.get("programs") else work_ended_ns(config, facts)
    if facts.began_ns is None or ended_ns is None:
        return 0.0
    needs_majority = plan.get("needs_majority") is not False
    return measure_quorum_loss_ms(log, plan.get("nodes") or (), facts.began_ns, ended_ns, needs_majority=needs_majority)
