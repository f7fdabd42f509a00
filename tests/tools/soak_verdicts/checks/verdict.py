"""Check 1: a legal run is valid, names a known bug, or is unknown for a true reason."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs, unwrap
from tests.tools.soak_verdicts.plans import Effect, Plan

_FINAL_READS_S = 15
_RECOVERY_TIMEOUTS = 4
_SELECTIVE = Effect.MESSAGES | Effect.DISK | Effect.CPU | Effect.MAINTENANCE
"""Of the faults that act only on one kind of message or call, above a share of the CPU, or after an interval."""
_HARMLESS = Effect.SHUFFLE | Effect.CLIENTS


def check_ending(plan: Plan, outputs: Outputs) -> Iterator[Mistake]:
    """Check a run without a verdict. Only a rule that keeps the cluster from forming may end it, by its name."""
    message = unwrap(outputs.run.text)
    is_blamed = any(rule.start_s is None and rule.name in message for rule in plan.rules)
    if not (is_blamed and outputs.run.status in (2, 64)):
        yield Mistake(f"no verdict, status {outputs.run.status}", message[-400:])


def check_verdict(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    for command, printed in outputs.commands.items():
        if printed.status not in (0, 1, 2):
            yield Mistake(f"{command} ends with status {printed.status}", printed.errors[-400:])

    results = outputs.results
    checkers = results.get("checkers", {})
    if results["valid"] == "invalid":
        known = {explanation["checker"] for explanation in results["explanations"] if explanation["known"]}
        for bug in (bug for explanation in results["explanations"] for bug in explanation.get("known_bugs", ())):
            if is_fixed(evidence.plan.server, bug["fixed_in"]):
                yield Mistake("the known bug is fixed in this version", f"{bug['name']}: {bug['fixed_in']}")
        for name, row in checkers.items():
            if row["valid"] == "invalid" and not known:
                anomalies = ", ".join(row["details"].get("anomalies") or ())
                yield Mistake(f"invalid without a known bug: {name} {anomalies}".strip(), row["text"])
    elif results["valid"] == "unknown":
        undecided = {name: row for name, row in checkers.items() if row["valid"] == "unknown"}
        for name, row in undecided.items():
            if name != "availability" and not _is_true_reason(name, evidence, results):
                yield Mistake(f"unknown without a true reason: {name}", row["text"])
        if not undecided:
            yield Mistake("unknown without a true reason", "; ".join(results["reasons"]))


def is_fixed(server: str, fixed_in: Sequence[str]) -> bool:
    """Whether a server such as ``etcd@3.5.30`` has a fix. ``fixed_in`` has the first fixed release of each line."""
    if "@" not in server or not fixed_in:
        return False
    release, *fixes = ([int(number) for number in re.findall(r"\d+", text)] for text in (server, *fixed_in))
    return release >= next((fix for fix in fixes if fix[:2] == release[:2]), max(fixes))


def _is_true_reason(checker: str, evidence: Evidence, results: dict[str, Any]) -> bool:
    """Whether the machine was too slow for the monitor or the final reads, or faults hindered clients or each other."""
    if checker in ("assumptions", "fidelity") and results["monitor"]["disturbed"]:
        return True
    if not any(each.is_answered and each.period.stop_s < evidence.ended_s for each in evidence.requests):
        return bool(evidence.acts)
    if checker == "experiment" and not any(each.outcome == "ok" and not each.is_read for each in evidence.requests):
        return any(act.period.start_s <= 0 for act in evidence.acts)
    if checker == "last-reads":
        final_reads = [each for each in evidence.requests if each.period.start_s > evidence.ended_s]
        lasted_s = max((each.period.stop_s for each in final_reads), default=0) - evidence.ended_s
        return lasted_s >= _FINAL_READS_S and all(each.is_answered for each in final_reads)
    if checker != "experiment":
        silent_s = sum(each.length_s for each in evidence.list_silences() if evidence.find_wait(each).length_s >= 1)
        return checker == evidence.plan.workload and bool(evidence.acts) and silent_s >= evidence.plan.duration_s / 2

    failed = [fault for fault in results["faults"] if fault["error"] or _lacked_effect(fault)]
    unmet = [fault for fault in results["faults"] if _is_unmet(fault)]
    return (
        bool(failed or unmet)
        and all(_was_hindered(fault, evidence) for fault in failed)
        and all(_may_be_unmet(fault, evidence) for fault in unmet)
    )


def has_only_unmet_faults(results: dict[str, Any]) -> bool:
    """Whether a run is unknown only because drawn faults never began or had no effect: the generator's doing."""
    undecided = {name for name, row in results.get("checkers", {}).items() if row["valid"] == "unknown"}
    if undecided - {"availability"} != {"experiment"} or results["valid"] != "unknown" or results["reasons"]:
        return False
    causes = results["checkers"]["experiment"]["details"]["causes"]
    names = {fault["name"] for fault in results["faults"] if _is_unmet(fault)}
    return all(cause.startswith(tuple(f"the fault {name} " for name in names)) for cause in causes) and not any(
        fault["error"] or _lacked_effect(fault) for fault in results["faults"]
    )


def _is_unmet(fault: dict[str, Any]) -> bool:
    return bool(fault["unavailable"] or fault.get("met_nothing"))


def _may_be_unmet(fault: dict[str, Any], evidence: Evidence) -> bool:
    """Whether a fault waits for something that need not come, or another fault or a rule may have taken its target."""
    effects = [each.effect for each in evidence.plan.faults if each.name == fault["name"]]
    if fault.get("met_nothing") and any(effect & _SELECTIVE for effect in effects):
        return True
    start_s, stop_s = fault["planned_s"]
    others = (act for act in evidence.acts if act.name != fault["name"] and act.effect & ~_HARMLESS)
    return any(
        act.period.overlaps(Period(start_s, stop_s), _RECOVERY_TIMEOUTS * evidence.plan.election_s) for act in others
    )


def _lacked_effect(fault: dict[str, Any]) -> bool:
    return (fault["receipt"] or {}).get("verdict") == "mismatch"


def _was_hindered(fault: dict[str, Any], evidence: Evidence) -> bool:
    """Whether another fault or a rule acted during a fault, or left the cluster without a leader just before it."""
    period = evidence.convert(fault["start_ns"], fault["stop_ns"] or fault["start_ns"])
    own = next(act for act in evidence.acts if act.name == fault["name"] and act.period.start_s == period.start_s)
    if own.effect & Effect.KILL and _lacked_effect(fault):
        return False  # nothing but raftmon starts a node that it has killed
    others = (act for act in evidence.acts if act is not own and act.effect & ~_HARMLESS)
    return any(act.period.overlaps(period, 2 * evidence.plan.election_s) for act in others)
