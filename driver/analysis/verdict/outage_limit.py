"""Checks an operator's limit: the cluster must not leave its clients without an answer for longer than --max-outage.

The obvious check compares the limit with the longest outage. But no cluster can serve while most of its nodes are dead,
so a run with ``kill-all`` would fail by the length of its own fault. And a client that asks nobody gets no answer.

So an outage counts without the phases for which the cluster cannot be blamed. What remains is its own time: timeouts,
elections and restarts. The clients' timeouts count too, because an application would wait for them as well.
A read that one node answers from its own store ends no outage.
"""

from __future__ import annotations

from raftmon.adapters import hooks
from raftmon.driver.analysis.account.reading import read_account
from raftmon.driver.analysis.anomalies.evidence import OUTAGE_LIMIT
from raftmon.driver.analysis.results.client_load import describe_disturbed_times
from raftmon.driver.analysis.results.outages import add_outages
from raftmon.driver.analysis.verdict.documented import has_stale_reads
from raftmon.driver.analysis.verdict.preconditions import LeftOut
from raftmon.driver.checkers.base import BY_GRAVITY, Result, Valid
from raftmon.driver.histories.outages import LOCAL_READS, OUTAGE_MS, qualify
from raftmon.driver.quantities import enumerated, format_duration, plain_number
from raftmon.driver.storage.config import Config
from raftmon.driver.storage.incidents import Incident, PhaseKind
from raftmon.driver.storage.recording import Recording

_EXEMPT_PHASES = {
    PhaseKind.NO_QUORUM: "without a connected majority",
    PhaseKind.CLIENTS_IDLE: "in which no client asked",
    PhaseKind.CLIENTS_STALLED: "in which the clients stood still",
}


def require_workload(recording: Recording) -> LeftOut | None:
    """The single calls of a test often go to a node that must not answer. Only a workload measures the cluster."""
    test_actions = recording.facts.test_actions
    has_limit = recording.settings.max_outage_s is not None
    return LeftOut() if has_limit and test_actions is not None and not test_actions.ran_workload else None


def check_outage_limit(recording: Recording) -> list[Result]:
    """Return whether every outage of the cluster was within the run's limit, or nothing if the run has none."""
    limit_s, facts = recording.settings.max_outage_s, recording.facts
    if limit_s is None or facts.ended_ns is None:
        return []
    limit = f"the limit of {plain_number(limit_s)} s"
    history, local_reads = recording.history, _list_local_reads(recording.config)
    if history.functions() <= set(local_reads) and not facts.connection_waits:
        request = "request that needs a quorum" if len(history) else "request of a client"
        return [Result(Valid.UNKNOWN, OUTAGE_LIMIT, f"unknown: no {request} shows whether {limit} was kept")]
    if disturbances := describe_disturbed_times(recording):
        sentence = f"unknown: {limit} was not checked, because the times were disturbed: {disturbances[0]}"
        return [Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence)]

    least_ms = min(OUTAGE_MS, limit_s * 1000)
    incidents = add_outages(read_account(recording), recording, history, facts, least_ms, local_reads).incidents
    result = compare_with_limit([incident for incident in incidents if incident.node is None], limit_s)
    if "read" in local_reads and result.valid is not Valid.YES:  # the summary's outages end with such a read
        result.text += " (reads do not count, because they need no quorum)"
    return [result]


def _list_local_reads(config: Config) -> tuple[str, ...]:
    """Return the functions that the nodes of a run answer without a quorum."""
    promises_less = config.promises.get("register") == hooks.LOCAL_READS or has_stale_reads(config.settings.system)
    return (*LOCAL_READS, "read") if promises_less or config.reads == "local" else LOCAL_READS


def compare_with_limit(outages: list[Incident], limit_s: float) -> Result:
    """Return the worst result of the whole cluster's outages. Among equal ones, it is that of the longest."""
    results = [_judge_outage(outage, limit_s) for outage in sorted(outages, key=_count_ms, reverse=True)]
    if results:
        return min(results, key=lambda result: BY_GRAVITY.index(result.valid))

    sentence = f"valid: the limit of {plain_number(limit_s)} s was kept: the cluster had no outage"
    return Result(Valid.YES, OUTAGE_LIMIT, sentence, {"limit_ms": limit_s * 1000, "counted_ms": 0.0})


def _judge_outage(outage: Incident, limit_s: float) -> Result:
    limit = f"the limit of {plain_number(limit_s)} s"
    counted_ms = _count_ms(outage)
    details = {"limit_ms": limit_s * 1000, "counted_ms": counted_ms}
    length = _describe_length(outage, limit_s)
    if counted_ms <= limit_s * 1000 and outage.at_least:
        sentence = (
            f"unknown: {limit} may have been exceeded: the outage from {outage.start_s:z.1f} s on had not ended when "
            f"the clients stopped, and counts {length}"
        )
        advice = "let the clients work longer (--duration), or end the fault earlier"
        return Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence, details).with_advice(advice)
    if counted_ms <= limit_s * 1000:
        sentence = f"valid: {limit} was kept: the longest outage counts {length}"
        return Result(Valid.YES, OUTAGE_LIMIT, sentence, details)

    if outage.cut_off_hosts:
        hosts = enumerated(outage.cut_off_hosts)
        sentence = f"unknown: {hosts} waited beyond {limit} behind a cut, and no other client asked"
        return Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence, details).with_advice("let every client send requests")
    if outage.only_asked:
        sentence = f"unknown: {outage.only_asked} exceeded {limit}, but no client asked another node"
        return Result(Valid.UNKNOWN, OUTAGE_LIMIT, sentence, details).with_advice("let the clients use all nodes")
    sentence = f"invalid: {limit} was exceeded: from {outage.start_s:z.1f} s on, no client was served for {length}"
    return Result(Valid.NO, OUTAGE_LIMIT, sentence, details)


def _count_ms(outage: Incident) -> float:
    return round(max(0.0, outage.ms - outage.measure_ms(*_EXEMPT_PHASES)), 1)


def _describe_length(outage: Incident, limit_s: float) -> str:
    """Return the time that counts, with all digits if it would look equal to the limit, and the times that do not."""
    counted_ms = _count_ms(outage)
    length = format_duration(counted_ms)
    if length == format_duration(limit_s * 1000):
        length = f"{counted_ms:.1f} ms"
    length = qualify(length, at_least=outage.at_least)

    exempt = [f"{format_duration(ms)} {why}" for kind, why in _EXEMPT_PHASES.items() if (ms := outage.measure_ms(kind))]
    return f"{length}, apart from {enumerated(exempt)}" if exempt else length
