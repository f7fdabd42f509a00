"""Words the first line of a finding: what the trouble did to the member, and when."""

from __future__ import annotations

from raftmon.driver.analysis.findings.causes import Cause
from raftmon.driver.analysis.findings.series import Period
from raftmon.driver.analysis.findings.traffic import STALL_S, Suspicion, Traffic
from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import enumerated

_SAY_MORE = (Cause.DEAD, Cause.MOVED, Cause.CLOCK)
"""Their own symptom says more than that heartbeats went unanswered."""


def describe_symptom(traffic: Traffic, suspicion: Suspicion, *, ongoing: bool) -> str:
    """Return a sentence such as ``n3 answered no heartbeat of n1 from 12.4 s to the end (23.0 s).``"""
    member = suspicion.member
    period = suspicion.period
    peer = next((end for end in suspicion.link or () if end != member), "its peers")
    if suspicion.cause is Cause.UNREACHABLE and suspicion.peers:
        peer = enumerated(suspicion.peers)
    what = suspicion.symptom or _describe_silence(traffic, suspicion) or suspicion.cause.traits.symptom
    what = what.replace("{peer}", peer)
    subject = enumerated(sorted(suspicion.members))

    if period.length_s < 0.1 or suspicion.cause is Cause.TRANSFER:
        when = f"at {period.start_s:z.1f} s"
    else:
        end = "the end" if ongoing else f"{period.end_s:z.1f} s"
        when = f"from {period.start_s:z.1f} s to {end} ({qualify(f'{period.length_s:.1f} s', at_least=ongoing)})"

    behind = ""
    if not suspicion.others and (lag := _measure_lag(traffic, member, period.end_s)):
        behind = f", and {'is' if ongoing else 'fell'} {lag:,} {'entry' if lag == 1 else 'entries'} behind"
    return f"{subject} {what} {when}{behind}."


def _describe_silence(traffic: Traffic, suspicion: Suspicion) -> str | None:
    inner = suspicion.period.widen(-STALL_S / 4)
    followed = [each for each in traffic.replications if each.follower == suspicion.member]
    if suspicion.cause in _SAY_MORE or suspicion.others or any(each.responses.during(inner) for each in followed):
        return None
    leaders = (each.leader for each in followed if each.requests.during(inner).is_heartbeat.any())
    return next((f"answered no heartbeat of {leader}" for leader in leaders), None)


def _measure_lag(traffic: Traffic, member: str, time_s: float) -> int:
    """Return how many committed entries the member lacked. 0 if that is unknown, or if they were only under way."""
    sees_responses = traffic.capture_point in (None, member, *traffic.find_leaders(Period(time_s - STALL_S, time_s)))
    match = traffic.matches[member].at(time_s - 0.01) if member in traffic.matches else 0
    if not sees_responses or not match or match >= traffic.commits.at(time_s - STALL_S / 4):
        return 0
    return traffic.commits.at(time_s) - match
