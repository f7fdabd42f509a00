"""Contains what the scenarios on Kafka share: the in-sync replicas, and the final reads of the logs."""

from __future__ import annotations

from raftmon.adapters.kafka.adapter import CLIENT_PORT, FIRST_LOG, LogState, log_state
from raftmon.driver.checkers.base import Valid
from raftmon.driver.scenarios.scenario import CouldNotSetUp
from raftmon.driver.scenarios.stage import Stage

LOST = ("lost-write", "inconsistent-offsets")
"""The anomalies of a log that lost its end: an acknowledged offset has no record, or another one."""
_ASK_S = 2.0


def state_at(stage: Stage, node: str) -> LogState | None:
    """Leader, epoch and in-sync nodes of the first log, as one node knows them; None if it does not answer."""
    try:
        return log_state(stage.inner.topology.host(node).address, CLIENT_PORT, FIRST_LOG, _ASK_S)
    except (OSError, ValueError):
        return None


def find_anomaly(stage: Stage, *names: str) -> str | None:
    """Return the checker's sentence about these anomalies, or None. Raises CouldNotSetUp if logs were not read."""
    result = next(candidate for candidate in stage.judge("log") if candidate.checker == "kafka")
    if set(result.details.get("anomalies", {})) & set(names):
        return result.sentence
    final_reads = stage.cluster.run.facts.final_reads
    if result.valid is not Valid.YES or final_reads is None or final_reads.unread:
        raise CouldNotSetUp(f"the logs were not read to their ends: {result.sentence}")
    return None
