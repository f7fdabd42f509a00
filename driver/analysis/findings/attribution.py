"""Rewords a run's diagnosis so that raftmon's own faults and rules come first, and adds the clients' outages."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from raftmon.driver.analysis.findings.causes import Cause, Role
from raftmon.driver.analysis.findings.injected import Injection, select_injections
from raftmon.driver.analysis.findings.record import Condition, Diagnosis, Finding
from raftmon.driver.histories.outages import qualify
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.storage.stored_results import OutageRow

_ADVICE = "This was done on purpose. `raftmon timeline` shows how the cluster reacted."
_LESS_LOAD = "Repeat the run with less load on this machine."
_WORDS = {Condition.DEGRADED: "degraded", Condition.NO_QUORUM: "no quorum"}
_NAMED_IN_HEADLINE = 3
_OF_A_SLOW_MONITOR = (Cause.SLOW_LINK, Cause.NARROW_LINK, Cause.PACKET_LOSS, Cause.ONE_WAY_LOSS)


def attribute_to_injections(
    diagnosis: Diagnosis,
    evidence: Sequence[str],
    folder: RunFolder,
    injections: Sequence[Injection],
    peers: Sequence[Sequence[str]] = (),
) -> Diagnosis:
    """Return the diagnosis of a run.

    For each finding, ``evidence`` has the bare facts or an empty string, and ``peers`` the other ends of its links.
    """
    pairs = itertools.zip_longest(diagnosis.findings, peers)
    matches = [
        _list_texts(_select_causes(injections, each, ends or ()) or _select_silencers(injections, each, diagnosis))
        for each, ends in pairs
    ]
    attributed = [(_attribute(*each), each[2]) for each in zip(diagnosis.findings, evidence, matches, strict=True)]

    # What raftmon caused comes first, and of that what stopped the whole cluster.
    attributed.sort(key=lambda pair: (not pair[1], pair[0].cause is not Cause.NO_LEADER or not pair[1]))
    findings = [_advise_on_disturbance(finding, folder) for finding, _ in attributed]
    causes = [text for _, texts in attributed for text in texts]
    diagnosis = replace(diagnosis, findings=findings)

    if outage := _find_uncovered_outage(diagnosis, folder):
        hosts = {*diagnosis.members, *(host for each in injections for host in each.nodes)}  # those of clients too
        outage_causes = _list_texts(select_injections(injections, hosts, *_to_period_ns(diagnosis, outage)))
        causes = [*outage_causes, *causes]
        length = qualify(f"{outage['ms'] / 1e3:.1f} s", at_least=bool(outage.get("at_least")))
        what = f"operation succeeded for {length} from {outage['start_s']:.1f} s on"
        what += "" if outage_causes else ", and the packets between the members do not show why"
        if findings:
            diagnosis = replace(diagnosis, headline=f"{diagnosis.headline} No {what}.")
        else:
            diagnosis = replace(diagnosis, condition=Condition.DEGRADED, headline=f"degraded: no {what}.")

    if not causes:
        return diagnosis
    named = list(dict.fromkeys(causes))
    listed = "; ".join(named[:_NAMED_IN_HEADLINE]) + ("; and more" if len(named) > _NAMED_IN_HEADLINE else "")
    word = _WORDS[diagnosis.condition]
    rest = diagnosis.headline.removeprefix(f"{word}: ")
    return replace(diagnosis, headline=f"{word}: raftmon injected {listed}. Effect: {rest}")


def _select_causes(injections: Sequence[Injection], finding: Finding, peers: Sequence[str]) -> list[Injection]:
    """Return what can have caused a finding. For a trouble of links, what acted on them replaces the rest."""
    members = {*finding.members, *(finding.link or ())}
    mechanisms = {each for cause in (finding.cause, *finding.alternatives) for each in cause.traits.mechanisms}
    causes = select_injections(injections, members, finding.start_ns, finding.end_ns, mechanisms)
    on_its_links = [each for each in causes if not all(each.spares((finding.member, peer)) for peer in peers)]
    return on_its_links if on_its_links and mechanisms else causes


def _select_silencers(injections: Sequence[Injection], finding: Finding, diagnosis: Diagnosis) -> list[Injection]:
    """Return what kept other members silent when a member began its elections. Empty for any other finding."""
    silent = (each for each in diagnosis.findings if each.cause.traits.silences and finding.cause is Cause.ELECTIONS)
    earlier = (each for each in silent if each.start_ns <= finding.start_ns <= each.end_ns)
    return [injection for each in earlier for injection in _select_causes(injections, each, ())]


def _list_texts(injections: Sequence[Injection]) -> list[str]:
    return list(dict.fromkeys(each.text for each in injections))


def _advise_on_disturbance(finding: Finding, folder: RunFolder) -> Finding:
    """Point to this machine's load for a bad link or a slow member that nothing injected.

    TCP retransmits what the monitor passes on late, and a member that waits for a CPU is late with its writes too.
    """
    is_of_member = finding.cause.traits.is_slowness or finding.cause is Cause.PAUSED
    if finding.injected or not (is_of_member or finding.cause in _OF_A_SLOW_MONITOR):
        return finding

    results = folder.results()
    is_own_cluster = results.get("config") and not results["config"].get("attached")
    if is_of_member:
        return _blame_shared_machine(finding) if is_own_cluster else finding

    disturbances = "; ".join(results.get("disturbed") or ())
    if is_own_cluster:
        cause = disturbances or f"no rule acted on this link{_describe_stall(results.get('monitor') or {})}"
        reason = f"probably raftmon itself: {cause}. Effect: {finding.reason}"
        return replace(finding, reason=reason, advice=_LESS_LOAD)
    advice = f"raftmon itself may be the cause: {disturbances}. {_LESS_LOAD}"
    return replace(finding, advice=advice) if disturbances else finding


def _describe_stall(counters: Mapping[str, Any]) -> str:
    """Return a clause with the longest measured delay of the monitor, or nothing if the run has no measurement."""
    stall_ms = (counters.get("stalls_ms") or {}).get("monitor", 0.0)
    packet_ms = (counters.get("own_time_us") or {}).get("max", 0.0) / 1000
    longest_ms = max(stall_ms, packet_ms)
    return f", and the monitor was delayed by up to {longest_ms:.0f} ms in this run" if longest_ms else ""


def _blame_shared_machine(finding: Finding) -> Finding:
    causes = dict.fromkeys([finding.cause, *finding.alternatives, Cause.SLOW_PROCESS])
    return replace(
        finding,
        reason=f"{finding.reason} The nodes share this machine, so {finding.member} may only have waited for a CPU.",
        alternatives=tuple(causes)[1:],
        advice=f"No fault of this run explains it. {_LESS_LOAD}",
    )


def _find_uncovered_outage(diagnosis: Diagnosis, folder: RunFolder) -> OutageRow | None:
    """Return the longest outage that overlaps no injected finding, and lies mostly outside the others."""

    def is_covered(outage: OutageRow) -> bool:
        start_ns, end_ns = _to_period_ns(diagnosis, outage)
        return any(
            min(each.end_ns, end_ns) - max(each.start_ns, start_ns) > (0 if each.injected else (end_ns - start_ns) / 2)
            for each in diagnosis.findings
        )

    outages = itertools.filterfalse(is_covered, folder.results().get("outages") or ())
    return max(outages, key=lambda each: each["ms"], default=None)


def _to_period_ns(diagnosis: Diagnosis, outage: OutageRow) -> tuple[int, int]:
    start_ns = diagnosis.zero_ns + round(outage["start_s"] * 1e9)
    return start_ns, start_ns + round(outage["ms"] * 1e6)


def _attribute(finding: Finding, evidence: str, causes: list[str]) -> Finding:
    if not causes:
        return finding
    injected = "; ".join(causes)

    is_guess = finding.alternatives or finding.cause.traits.role is Role.UNKNOWN
    seen = f"{evidence}." if evidence and is_guess else finding.reason

    # A server that stays stuck needs attention, whatever provoked it.
    advice = finding.advice if finding.cause in (Cause.NO_ENTRIES, Cause.ALARM, Cause.INJECTED) else _ADVICE
    return replace(finding, injected=injected, reason=f"injected by raftmon: {injected}. Effect: {seen}", advice=advice)
