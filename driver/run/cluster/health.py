"""Checks whether the nodes of a cluster serve requests, and whether they form one cluster at all."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor, as_completed

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.analysis.results.rule_outcomes import list_lasting_rules
from raftmon.driver.checkers.advice import SAID
from raftmon.driver.checkers.peers import APART_ADVICE
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.lifecycle import describe_split
from raftmon.monitor.control.client import read_counters
from raftmon.setup.process.limits import START_S

_RECOVERY_TIMEOUTS = 6
"""A recovery may take so many of the longest election timeouts, for a leader's lease and some split votes."""
_PATIENCE_S = 2.0
"""Nodes that have exchanged no data after this time are reported."""


def serves(cluster: Cluster, node: str, timeout_s: float) -> bool:
    """Whether a node reports within ``timeout_s`` that it serves requests. Never raises."""
    try:
        return cluster.serves(node, timeout_s)
    except (Exception, SystemExit):  # a node that fails in any way does not serve
        return False


def nodes_answering(cluster: Cluster, timeout_s: float) -> list[str]:
    """Return the nodes that report within ``timeout_s`` that they serve requests."""
    nodes = cluster.topology.node_names()
    with ThreadPoolExecutor(max(len(nodes), 1)) as pool:
        answers = pool.map(lambda node: serves(cluster, node, timeout_s), nodes)
        return [node for node, is_serving in zip(nodes, answers, strict=True) if is_serving]


def quorum_answers(cluster: Cluster, timeout_s: float) -> bool:
    """Whether more than half of the nodes serve requests. True for a system without nodes."""
    nodes = cluster.topology.node_names()
    serving = 0
    pool = ThreadPoolExecutor(max(len(nodes), 1))
    try:
        for answer in as_completed([pool.submit(serves, cluster, node, timeout_s) for node in nodes]):
            serving += answer.result()
            if 2 * serving > len(nodes):
                return True
        return not nodes
    finally:
        pool.shutdown(wait=False)  # do not wait for the other nodes


def has_lasting_rules(cluster: Cluster) -> bool:
    """Whether a rule of the user has acted, and is still in force."""
    return cluster.monitor is not None and bool(list_lasting_rules(read_counters(cluster.monitor)))


def allow_for_elections(cluster: Cluster, limit_s: float) -> float:
    """Return a limit for a recovery, raised to fit long election timeouts unless the user has set --start-timeout."""
    if cluster.spec.start_timeout_s != START_S:
        return limit_s
    return max(limit_s, _RECOVERY_TIMEOUTS * traits_of(cluster.adapter).election_timeout_s[1])


def await_together(cluster: Cluster) -> str | None:
    """Return None as soon as the nodes have exchanged data. After some time, return a message that they have not.

    Call it after a write was acknowledged, because some nodes communicate only then.
    """
    deadline = time.monotonic() + _PATIENCE_S
    while (description := describe_split(cluster)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return f"{description}. {SAID}{APART_ADVICE}" if description else None
