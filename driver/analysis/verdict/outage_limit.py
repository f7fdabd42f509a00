"""Checks an operator's limit: the cluster must not leave its clients without an answer for longer than --max-outage.

The obvious check compares the limit with the longest outage. But no cluster can serve while most of its nodes are dead,
so a run with ``kill-all`` would fail by the length of its own fault. And a client that asks nobody gets no answer.

So an outage counts without the phases for which the cluster cannot be blamed. What remains is its own time: timeouts,
elections and restarts. The clients' timeouts count too, because an application would wait for them as well.
"""

from __future__ import annotations

from raftmon.driver.analysis.account.reading import read_account
from raftmon.driver.analysis.anomalies.evidence import OUTAGE_LIMIT
from raftmon.driver.analysis.results.client_load import describe_disturbed_times
from raftmon.driver.analysis.results.outages import add_outages
from raftmon.driver.analysis.verdict.liberties import LeftOut
from raftmon.driver.checkers.base import Result, Valid
from raftmon.driver.histories.outages import OUTAGE_MS, qualify
from raftmon.driver.quantities import enumerated, format_duration, plain_number
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.driver.storage.recording import Recording

_EXCUSED = {
    PhaseKind.NO_QUORUM: "without a connected majority",
    PhaseKind.CLIENTS_IDLE: "in which no client asked",
    PhaseKind.CLIENTS_STALLED: "in which the clients stood still",
}


def require_workload(recording: Recording) -> LeftOut | None:
    """The single calls of a test often go to a node that must not answer. Only a workload measures the cluster."""
    liberties = recording.facts.liberties
    has_limit = recording.settings.max_outage_s is not None
    return LeftOut() if has_limit and liberties is not None and not liberties.ran_workload else None


def check_outage_limit(recording: Recording) -> list[Result]:
    """Return whether every outage of the cluster was within the run's limit, or nothing if the run has none."""
    limit_s, facts = recording.settings.max_outage_s, recording.facts
    if limit_s is None or facts.ended_ns is None:
        return []
    limit = f"the limit of {plain_number(limit_s)} s"
    if not len(recording.history) and not facts.connection_waits:
        return [Result(Valid.UNKNOWN, OUTAGE_LIMIT, f"unknown: no request of a client shows whether {limit} was kept")]
    if disturbances := describe_disturbed_times(recording):
        sentence = f"unknown: {limit} was not checked, because the times were disturbed: {disturbances[0]}"
        return [Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence)]

    least_ms = min(OUTAGE_MS, limit_s * 1000)
    incidents = add_outages(read_account(recording), recording, recording.history, facts, least_ms).incidents
    return [compare_with_limit([incident for incident in incidents if incident.node is None], limit_s)]


def compare_with_limit(outages: list[Incident], limit_s: float) -> Result:
    """Return the result for the outages of the whole cluster."""
    limit = f"the limit of {plain_number(limit_s)} s"
    longest = max(outages, key=_count_ms, default=None)
    counted_ms = _count_ms(longest) if longest else 0.0
    details = {"limit_ms": limit_s * 1000, "counted_ms": counted_ms}
    if longest is None:
        return Result(Valid.YES, OUTAGE_LIMIT, f"valid: {limit} was kept: the cluster had no outage", details)

    length = _describe_length(longest, limit_s)
    if counted_ms <= limit_s * 1000:
        sentence = f"valid: {limit} was kept: the longest outage counts {length}"
        return Result(Valid.YES, OUTAGE_LIMIT, sentence, details)
    if longest.cut_off_hosts:
        hosts = enumerated(longest.cut_off_hosts)
        sentence = f"unknown: {hosts} waited beyond {limit} behind a cut, and no other client asked"
        return Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence, details).with_advice("let every client send requests")
    if longest.only_asked:
        sentence = f"unknown: {longest.only_asked} exceeded {limit}, but no client asked another node"
        return Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence, details).with_advice("let the clients use all nodes")
    sentence = f"invalid: {limit} was exceeded: from {longest.start_s:z.1f} s on, no client was served for {length}"
    return Result(Valid.NO, OUTAGE_LIMIT, sentence, details)


def _count_ms(outage: Incident) -> float:
    return round(max(0.0, outage.ms - outage.measure_ms(*_EXCUSED)), 1)


def _describe_length(outage: Incident, limit_s: float) -> str:
    """Return the time that counts, with all digits if it would look equal to the limit, and the times that do not."""
    counted_ms = _count_ms(outage)
    length = format_duration(counted_ms)
    if length == format_duration(limit_s * 1000):
        length = f"{counted_ms:.1f} ms"
    length = qualify(length, at_least=outage.at_least)

    excused = [f"{format_duration(ms)} {why}" for kind, why in _EXCUSED.items() if (ms := outage.measure_ms(kind))]
    return f"{length}, apart from {enumerated(excused)}" if excused else length
