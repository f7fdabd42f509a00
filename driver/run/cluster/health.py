"""Checks whether the nodes of a cluster serve requests, and whether they form one cluster at all."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.analysis.results.rule_outcomes import list_lasting_rules
from raftmon.driver.checkers.advice import SAID
from raftmon.driver.checkers.peers import APART_ADVICE
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.lifecycle import describe_split
from raftmon.driver.run.cluster.members import VOTER
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.monitor.control.client import read_counters
from raftmon.setup.process.limits import START_S

_RETRY_S = 0.2
_SLOW_RESPONSE_S = 2.0
"""A late node has so long for a response, even if the clients' timeout is shorter."""
_RECOVERY_TIMEOUTS = 6
"""A recovery may take so many of the longest election timeouts, for a leader's lease and some split votes."""
_PATIENCE_S = 2.0
"""Nodes that have exchanged no data after this time are reported."""


def _serves(cluster: Cluster, node: str, timeout_s: float) -> bool:
    try:
        return cluster.serves(node, timeout_s)
    except (Exception, SystemExit):  # a node that fails in any way does not serve
        return False


def nodes_answering(cluster: Cluster, timeout_s: float) -> list[str]:
    """Return the nodes that report within ``timeout_s`` that they serve requests."""
    return _select_serving(cluster, cluster.topology.node_names(), timeout_s)


def _select_serving(cluster: Cluster, nodes: Sequence[str], timeout_s: float) -> list[str]:
    with ThreadPoolExecutor(max(len(nodes), 1)) as pool:
        answers = pool.map(lambda node: _serves(cluster, node, timeout_s), nodes)
        return [node for node, is_serving in zip(nodes, answers, strict=True) if is_serving]


def quorum_answers(cluster: Cluster, timeout_s: float) -> bool:
    """Whether more than half of the nodes serve requests. True for a system without nodes."""
    nodes = cluster.topology.node_names()
    serving = 0
    pool = ThreadPoolExecutor(max(len(nodes), 1))
    try:
        for answer in as_completed([pool.submit(_serves, cluster, node, timeout_s) for node in nodes]):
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


def await_quorum(cluster: Cluster, patience_s: float, timeout_s: float, say: Callable[[str], None]) -> bool:
    """Wait until a quorum serves, and return whether it does. Return False if no majority of the nodes runs.

    Each node has ``timeout_s`` to respond. This does not wait while rules of the user are in force, because they may be
    the reason.
    """
    deadline = time.monotonic() + patience_s
    nodes = cluster.topology.node_names()

    announced = False
    while not quorum_answers(cluster, timeout_s):
        if has_lasting_rules(cluster) or time.monotonic() >= deadline:
            return False
        cluster.check_alive()
        running = set(cluster.alive()).intersection(nodes)
        if 2 * len(running) <= len(nodes):
            return False
        if not announced:
            say(f"no quorum answers; waiting for it, for at most {patience_s:g} s")
            announced = True
        time.sleep(_RETRY_S)
    return True


def await_voters(cluster: Cluster, timeout_s: float, say: Callable[[str], None]) -> dict[str, float]:
    """Wait until each running voter has served. Return for how many seconds each of the others was awaited.

    A node has as long as at the cluster's start, from when the faults and TCP's backoff after them are over.
    """
    began_s = time.monotonic()
    late = _list_late(cluster, [voter.name for voter in cluster.list_voters()], timeout_s)
    late = [node for node in late if set(cluster.list_reported_roles(node)) <= {VOTER}]
    if not late:
        return {}

    # These load numpy, which would delay the start of every run.
    from raftmon.driver.analysis.verdict.exits import list_hindrances
    from raftmon.driver.storage.recording import list_faults

    faults = list_faults([], Recording(cluster.folder).log, cluster.read_counters())
    ends_s = [end_ns / 1e9 for _, end_ns in list_hindrances(faults) if end_ns is not None]
    deadline = max([began_s, *ends_s]) + allow_for_elections(cluster, cluster.start_limit_s)
    say(f"waiting for {', '.join(late)} to serve, for at most {deadline - began_s:.0f} s")
    while late and time.monotonic() < deadline:
        cluster.check_alive()
        time.sleep(_RETRY_S)
        late = _list_late(cluster, late, max(timeout_s, _SLOW_RESPONSE_S))
    return dict.fromkeys(late, round(time.monotonic() - began_s, 1))


def _list_late(cluster: Cluster, nodes: Sequence[str], timeout_s: float) -> list[str]:
    """Return those of the nodes that run, and do not serve."""
    running = [node for node in nodes if node in cluster.alive() and not cluster.stopped(node)]
    serving = _select_serving(cluster, running, timeout_s)
    return [node for node in running if node not in serving]


def await_recovery(cluster: Cluster, facts: RunFacts, timeout_s: float, say: Callable[[str], None]) -> None:
    """Wait until a quorum and then each voter serves, and note in ``facts`` what did not.

    Call it only when no fault is in force. Rules of the user that have acted are lifted once a quorum serves.
    """
    began_s = time.monotonic()
    patience_s = allow_for_elections(cluster, cluster.spec.start_timeout_s)
    facts.health_after = await_quorum(cluster, patience_s, timeout_s, say)
    if facts.health_after:
        if facts.lifted_rules is None and has_lasting_rules(cluster):  # they may keep a node from catching up
            facts.lifted_rules = cluster.lift_user_rules("for the recovery")
        facts.not_serving = await_voters(cluster, timeout_s, say)
    elif (waited_s := time.monotonic() - began_s) >= patience_s:
        late = _list_late(cluster, [voter.name for voter in cluster.list_voters()], timeout_s)
        facts.not_serving = dict.fromkeys(late, round(waited_s, 1))


def await_together(cluster: Cluster) -> str | None:
    """Return None as soon as the nodes have exchanged data. After some time, return a message that they have not.

    Call it after a write was acknowledged, because some nodes communicate only then.
    """
    deadline = time.monotonic() + _PATIENCE_S
    while (description := describe_split(cluster)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return f"{description}. {SAID}{APART_ADVICE}" if description else None
