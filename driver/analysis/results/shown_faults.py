"""The faults of a run as people read them: each with one period and the name that the user typed, and their totals."""

from __future__ import annotations

import statistics
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from raftmon.adapters.hooks import POWER_CUT
from raftmon.driver.analysis.account.record import MOMENT_NS
from raftmon.driver.analysis.faults import ActedFault, InForce, list_faults
from raftmon.driver.checkers.availability.rule_windows import in_force_ns
from raftmon.driver.histories.operation import NEVER
from raftmon.driver.quantities import counted, format_duration
from raftmon.driver.storage.incidents import Incident
from raftmon.driver.storage.results import Results
from raftmon.setup.util.events import NodeKilled, RuleSignalled
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.run_log import RunLog

_MOST_LISTED = 5
_LATE_MS = 250
_OF_CUTS = frozenset({Mechanism.KILL, Mechanism.PAUSE, Mechanism.LOSS})


class ShownFault(NamedTuple):
    """A fault or a rule in the summary and the report. ``row`` is its record in results.json, or else empty.

    ``remark`` follows its description, and says which kind of kill it was.
    """

    fault: ActedFault
    period: InForce
    row: Mapping[str, Any]
    remark: str = ""

    @property
    def length(self) -> str:
        """``for 3.4 s``, or ``to the end``."""
        start_ns, stop_ns = self.period
        return "to the end" if stop_ns is None else f"for {format_duration((stop_ns - start_ns) / 1e6)}"


@dataclass(frozen=True)
class FaultTotals:
    """A sentence on all faults, and a row for each kind, the most harmful first."""

    COLUMNS: ClassVar = ("fault", "times", "outages", "median", "longest", "at")

    sentence: str
    rows: Sequence[tuple[str, ...]]


def find_period(fault: ActedFault) -> InForce:
    """Return the period that every output gives a fault. One that halts or cuts ends with that, not with its heal."""
    cuts_once = 0 < len(fault.cuts) == len({each.ends for each in fault.cuts})
    parts = fault.cuts if cuts_once and fault.mechanisms and fault.mechanisms <= _OF_CUTS else fault.periods
    stop_ns = max(each.stop_ns or NEVER for each in parts)
    return InForce(min(fault.start_ns, parts[0].start_ns), None if stop_ns == NEVER else stop_ns)


def find_fault(faults: Sequence[ActedFault], name: str, did: str, start_ns: int) -> ActedFault | None:
    """Return the fault of a row or an event, whose time may differ a little from its first act."""
    named = (each for each in faults if each.name == name)
    return min(named, key=lambda each: (each.did != did, abs(each.start_ns - start_ns)), default=None)


def list_shown_faults(results: Results, log: RunLog) -> list[ShownFault]:
    """Return the faults that were done, and the user's rules that began or ended while the clients worked."""
    faults = list_faults(results, log, results.monitor)
    done = [row for row in (*results.faults, *results.rule_windows) if row.get("did")]
    rows = {find_fault(faults, row["name"], row["did"], in_force_ns(row) or 0): row for row in done}
    began_ns, ended_ns = results.began_ns or 0, results.ended_ns or NEVER

    shown = []
    for fault in faults:
        period = find_period(fault)
        edges_ns = (period.start_ns, NEVER if fault.ends_with_hit else period.stop_ns or NEVER)
        is_timed_rule = fault.name.startswith("rule ") and any(began_ns + MOMENT_NS < ns < ended_ns for ns in edges_ns)
        if fault in rows or (is_timed_rule and not fault.is_setup):
            row = rows.get(fault, {})
            has_choice = row.get("hard") != POWER_CUT and Mechanism.MEMBERS not in fault.mechanisms
            shown.append(ShownFault(fault, period, row, _describe_kills(fault, log) if has_choice else ""))
    return shown


def _describe_kills(fault: ActedFault, log: RunLog) -> str:
    """Return what the other nodes saw of a fault's first kill. Empty if it had none, or if the run does not say."""
    for halt in log.downtimes if fault.kills or not fault.mechanisms else ():
        is_own = any(cut.ends == {halt.node} and cut.stop_ns == halt.stop_ns for cut in fault.cuts)
        if is_own and isinstance(halt.cause, NodeKilled | RuleSignalled) and halt.cause.peers:
            return f"; peers saw {halt.cause.peers}"
    return ""


def describe_lateness(faults: Sequence[ShownFault], began_ns: int) -> str:
    """Return which scheduled fault began latest after its time, or an empty text if all were punctual."""
    late = []
    for fault, period, row, _ in faults:
        start_s, stop_s = row.get("planned_s") or (0, 0)
        late_ms = (period.start_ns - began_ns) / 1e6 - start_s * 1000
        if stop_s and not row.get("when") and late_ms > _LATE_MS:
            late.append((late_ms, fault.name))
    if not late:
        return ""
    late_ms, name = max(late)
    others = f", the worst of {len(late):,} late faults" if len(late) > 1 else ""
    return f"{name} began {format_duration(late_ms)} later than planned{others}"


def total_faults(results: Results, faults: Sequence[ShownFault], incidents: Sequence[Incident]) -> FaultTotals | None:
    """Return the totals of the faults, or None if they are few enough for a list.

    A kind's outages are the whole cluster's that it caused or prolonged, or if there are none, those of single nodes.
    """
    if len(faults) <= _MOST_LISTED:
        return None
    incidents = [each for each in incidents if not each.of_writes]
    counts = Counter(each.fault.name for each in faults)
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
