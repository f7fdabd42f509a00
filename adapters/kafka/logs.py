"""Contains what the scenarios on Kafka share: the in-sync replicas, and the final reads of the logs."""

from __future__ import annotations

from raftmon.adapters.kafka.adapter import CLIENT_PORT, FIRST_LOG, LogState, log_state
from raftmon.driver.checkers.base import Valid
from raftmon.driver.scenarios.scenario import CouldNotSetUp
from raftmon.driver.scenarios.stage import Stage

LOST = ("lost-write", "inconsistent-offsets")
"""What a lost end of a log is called: nothing is where it was acknowledged, or something else."""
_ASK_S = 2.0


def state_at(stage: Stage, node: str) -> LogState | None:
    """Leader, epoch and in-sync nodes of the first log, as one node knows them; None if it does not answer."""
    try:
        return log_state(stage.inner.topology.host(node).address, CLIENT_PORT, FIRST_LOG, _ASK_S)
    except (OSError, ValueError):
        return None


def found_in_logs(stage: Stage, *names: str) -> str | None:
    """Return the checker's sentence about these anomalies, or None. Raises CouldNotSetUp if logs were not read."""
    judged = next(one for one in stage.judge("log") if one.checker == "kafka")
    if set(judged.details.get("anomalies", {})) & set(names):
        return judged.sentence
    read = stage.cluster.final_reads
    if judged.valid is not Valid.YES or read is None or read.unread:
        raise CouldNotSetUp(f"the logs were not read to their ends: {judged.sentence}")
    return None
