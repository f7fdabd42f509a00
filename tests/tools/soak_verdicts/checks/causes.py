"""Check 2: each stated cause was injected, on that member and at that time, or follows from something that was."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from tests.tools.soak_verdicts.checks.base import Mistake
from tests.tools.soak_verdicts.evidence import Act, Evidence, Period
from tests.tools.soak_verdicts.outputs import Outputs
from tests.tools.soak_verdicts.plans import Effect
from tests.tools.soak_verdicts.processes import MONITOR
from tests.tools.soak_verdicts.retransmissions import list_retransmissions

_LOSING = Effect.DROP | Effect.NARROW  # a full queue drops packets
_STALLING = Effect.DISK | Effect.MAINTENANCE
_EFFECTS_BEHIND = {
    "dead": Effect.KILL,
    "paused": Effect.PAUSE,
    "unreachable": Effect.DROP | Effect.KILL,  # a silent kill takes the node's host off the network
    "refused": Effect.REJECT,
    "reset": Effect.REJECT,
    "one-way-loss": _LOSING,
    "packet-loss": _LOSING,
    "mtu": Effect.DROP_LARGE,
    "slow-link": Effect.DELAY,
    "narrow-link": Effect.NARROW,
    "slow-disk": _STALLING,
    "slow-leader-disk": _STALLING,
    "slow-process": Effect.CPU | Effect.MAINTENANCE,
    "removed-member": Effect.MEMBERS,
    "injected": ~Effect.CLIENTS,
    "injected-packets": _LOSING | Effect.DELAY,
}
"""What must have been done to the member, for each cause. No legal run has any other cause but a consequence."""
_CONSEQUENCES = ("behind", "elections", "snapshot", "transfer", "no-leader", "unexplained", "missing")
_OF_A_BUSY_MACHINE = ("paused", "slow-disk", "slow-leader-disk", "slow-process", *_CONSEQUENCES)
_OF_A_SLOW_MONITOR = ("slow-link", "packet-loss", "one-way-loss")  # TCP retransmits what is late
_STARVED = 0.15  # seconds of waiting for a CPU per second
_MARGIN_S = 0.5
_NO_RULE = "no rule on this link explains it"
_ADVICE_FOR_OPERATORS = re.compile(r"firewall|iostat|iptables|\bping\b|\bdisk|fsync|swapping|CPU limit", re.IGNORECASE)


def check_causes(evidence: Evidence, outputs: Outputs) -> Iterator[Mistake]:
    for finding in outputs.findings:
        yield from _check_finding(finding, evidence)

    for outage in outputs.results["outages"]:
        period = Period(outage["start_s"], outage["start_s"] + outage["ms"] / 1000)
        acting = {_label(act) for act in evidence.acts if act.period.overlaps(period, _MARGIN_S)}
        for name in outage["during"].keys() - acting:
            yield Mistake("an outage is placed during a fault that did not act then", f"{name}, {period}")


def _label(act: Act) -> str:
    return f"rule {act.name}" if act.is_rule else act.name


def _check_finding(finding: dict[str, Any], evidence: Evidence) -> Iterator[Mistake]:
    cause = finding["cause"]
    period = evidence.convert(finding["start_ns"], finding["end_ns"])
    members = [finding["member"], *finding.get("members", ()), *(finding["link"] or ())]
    detail = f"{finding['symptom']} Cause: {finding['reason']}"

    if _NO_RULE in finding["reason"] and any(_acts_on_link(act, finding, period) for act in evidence.acts):
        yield Mistake("a rule acted on a link that is said to have had none", detail)

    sources = _find_sources(finding, period, members, evidence)
    if not sources:
        is_confirmed = cause in _OF_A_BUSY_MACHINE and _was_overloaded(members, period, evidence)
        suspects_monitor = cause in _OF_A_SLOW_MONITOR and finding["reason"].startswith("probably raftmon itself")
        if suspects_monitor or cause == "slow-monitor":
            is_confirmed |= evidence.was_monitor_slow or evidence.measure_starvation(MONITOR, period) >= _STARVED
        # Waiting for a CPU makes a member late, but it does not explain a silence.
        if cause == "slow-process" or ("slow-process" in finding["alternatives"] and " late " in finding["symptom"]):
            is_confirmed |= evidence.measure_starvation(finding["member"], period) >= _STARVED
        if not is_confirmed:
            yield Mistake(f"the cause {cause} was not injected", detail)
    elif not finding["injected"]:
        if any(act.period.overlaps(period) and act.reaches(*members) for act in sources):
            yield Mistake(f"the injection behind {cause} is not named", detail)
    elif _find_first_name(finding["reason"], evidence) not in {act.name for act in sources}:
        yield Mistake("the cause does not begin with the injection", detail)
    elif _ADVICE_FOR_OPERATORS.search(_remove_names(finding["advice"], evidence)):
        yield Mistake("an injected cause has advice for operators", finding["advice"])


def _acts_on_link(act: Act, finding: dict[str, Any], period: Period) -> bool:
    """Whether a fault dropped or delayed packets between the ends of a finding's link, in the middle of its period."""
    ends = finding["link"] or (finding["member"], *re.findall(r" with (n\d+)", finding["symptom"]))
    middle_s = period.start_s + period.length_s / 2
    is_on_link = "->".join(ends) in act.links
    return (
        is_on_link and bool(act.effect & (_LOSING | Effect.DELAY)) and act.period.start_s < middle_s < act.period.stop_s
    )


def _find_sources(finding: dict[str, Any], period: Period, members: list[str], evidence: Evidence) -> list[Act]:
    """Return the faults and rules that can have led to a finding."""
    # After a heal, TCP backs off for up to as long as the fault lasted, and an election may follow.
    recent = [
        act
        for act in evidence.acts
        if period.stop_s > act.period.start_s - _MARGIN_S
        and period.start_s < act.period.stop_s + min(act.period.length_s, 2 * evidence.plan.election_s) + _MARGIN_S
    ]
    if finding["cause"] == "no-leader" and finding["injected"]:
        recent += _find_cuts_felt_until(period.start_s, evidence)
    if finding["cause"] in _CONSEQUENCES:
        return [act for act in recent if act.effect != Effect.CLIENTS]

    effects = Effect.NONE
    for cause in (finding["cause"], *finding["alternatives"]):
        effects |= _EFFECTS_BEHIND.get(cause, Effect.NONE)
    return [act for act in recent if act.effect & effects and act.reaches(*members)]


def _find_cuts_felt_until(time_s: float, evidence: Evidence) -> list[Act]:
    """Return the cuts after whose heal a connection first retransmitted at about this time."""
    retransmissions = list_retransmissions(evidence.folder, evidence.began_ns)
    tries_s = [each.previous_s for each in retransmissions if abs(each.time_s - time_s) <= _MARGIN_S]
    cuts = (act for act in evidence.acts if act.effect & Effect.DROP)
    return [act for act in cuts if any(act.period.start_s < try_s < act.period.stop_s for try_s in tries_s)]


def _was_overloaded(members: list[str], period: Period, evidence: Evidence) -> bool:
    """Whether a member's own log complains about its disk or processor at that time."""
    times_s = (time_s for member in members for time_s in evidence.overloads.get(member, ()))
    return any(period.overlaps(Period(time_s, time_s), 1.0) for time_s in times_s)


def _find_first_name(reason: str, evidence: Evidence) -> str | None:
    """Return the fault or rule that a cause names first."""
    names = {_label(act): act.name for act in evidence.acts}
    first = re.search(rf"(?<![\w-])({'|'.join(map(re.escape, names))})[:;,. ]", reason.replace('"', ""))
    return names[first[1]] if first else None


def _remove_names(text: str, evidence: Evidence) -> str:
    for act in evidence.acts:
        text = text.replace(act.name, "")
    return text
