"""The faults of a run as people read them: each with one period and the name that the user typed, and their totals."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import msgspec

from raftmon.adapters.hooks import POWER_CUT
from raftmon.driver.analysis.account.record import MOMENT_NS
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted, format_duration
from raftmon.driver.storage.fault_record import FaultOwner, FaultRecord
from raftmon.driver.storage.incidents import Incident
from raftmon.driver.storage.results import Results
from raftmon.setup.util.mechanisms import Mechanism

_MAX_LISTED = 5
_LATE_MS = 250


@dataclass(frozen=True)
class FaultTotals:
    """A sentence on all faults, and a row for each kind, the most harmful first."""

    COLUMNS: ClassVar = ("fault", "times", "outages", "median", "longest", "at")

    sentence: str
    rows: Sequence[tuple[str, ...]]


def list_shown_faults(faults: Sequence[FaultRecord], results: Results) -> list[FaultRecord]:
    """Return those of a recording's faults that were done, and the rules that began or ended while the clients worked.

    A rule gets the terms that the ``results`` have for it.
    """
    timed_rules = {(rule.name, rule.requested_ns): rule for rule in results.rule_windows}
    began_ns, ended_ns = results.began_ns or 0, results.ended_ns or NEVER

    shown = []
    for fault in faults:
        start_ns, stop_ns = fault.period
        edges_ns = (start_ns, NEVER if fault.ends_with_hit else stop_ns or NEVER)
        is_timed_rule = fault.is_rule and any(began_ns + MOMENT_NS < ns < ended_ns for ns in edges_ns)
        if rule := timed_rules.get((fault.name, fault.requested_ns)):
            shown.append(msgspec.structs.replace(fault, terms=rule.terms, leader_terms=rule.leader_terms))
        elif is_timed_rule or (fault.owner in (FaultOwner.PLAN, FaultOwner.TEST) and fault.did):
            shown.append(fault)
    return shown


def describe_length(fault: FaultRecord) -> str:
    """Return ``for 3.4 s``, or ``to the end``."""
    start_ns, stop_ns = fault.period
    return "to the end" if stop_ns is None else f"for {format_duration((stop_ns - start_ns) / 1e6)}"


def describe_peers(fault: FaultRecord) -> str:
    """Return a clause on what the other nodes saw of a fault's first kill, if the fault could choose that."""
    has_choice = fault.hard != POWER_CUT and Mechanism.MEMBERS not in fault.mechanisms
    is_kill = fault.kills or not fault.mechanisms
    return f"; peers saw {fault.peers}" if fault.peers and is_kill and has_choice else ""


def describe_lateness(faults: Sequence[FaultRecord], began_ns: int) -> str:
    """Return which scheduled fault began latest after its time, or an empty text if all were punctual."""
    late = []
    for fault in faults:
        start_s, stop_s = fault.planned_s
        late_ms = (fault.period.start_ns - began_ns) / 1e6 - start_s * 1000
        if stop_s and not fault.when and late_ms > _LATE_MS:
            late.append((late_ms, fault.name))
    if not late:
        return ""
    late_ms, name = max(late)
    others = f", the worst of {len(late):,} late faults" if len(late) > 1 else ""
    return f"{name} began {format_duration(late_ms)} later than planned{others}"


def total_faults(results: Results, faults: Sequence[FaultRecord], incidents: Sequence[Incident]) -> FaultTotals | None:
    """Return the totals of the faults, or None if they are few enough for a list.

    A kind's outages are the whole cluster's that it caused or prolonged, or if there are none, those of single nodes.
    """
    if len(faults) <= _MAX_LISTED:
        return None
    incidents = [each for each in incidents if not each.of_writes]
    counts = Counter(each.name for each in faults)
    outages = {}
    for name in counts:
        caused = [each for each in incidents if name in each.causes]
        outages[name] = [each for each in caused if each.node is None] or caused

    def weigh(name: str) -> tuple[bool, float]:
        return any(each.node is None for each in outages[name]), sum(each.ms for each in outages[name])

    ranked = sorted(counts, key=weigh, reverse=True)
    rows = [(name, f"{counts[name]:,}", *_summarize(outages[name])) for name in ranked]
    return FaultTotals(f"{len(faults):,} faults; {_describe_downtime(results, incidents)}", rows)


def _summarize(outages: Sequence[Incident]) -> tuple[str, ...]:
    if not outages:
        return "none", "", "", ""
    longest = max(outages, key=lambda each: each.ms)
    return (
        f"{len(outages):,}{' (node)' if longest.node else ''}",
        format_duration(statistics.median(each.ms for each in outages)),
        ("≥ " if longest.at_least else "") + format_duration(longest.ms),
        f"{longest.start_s:z.1f} s",
    )


def _describe_downtime(results: Results, incidents: Sequence[Incident]) -> str:
    lengths_ms = [each.ms for each in incidents if each.node is None]
    if not lengths_ms:
        return "no outage of the whole cluster"
    text = f"{counted(len(lengths_ms), 'outage')} of the whole cluster, {format_duration(sum(lengths_ms))} in all"
    if (began_ns := results.began_ns) and (ended_ns := results.ended_ns):
        text += f" ({sum(lengths_ms) * 1e6 / (ended_ns - began_ns):.1%} of the run)"
    return text
