"""Checks whether the nodes of a cluster serve requests, and whether they form one cluster at all."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.analysis.results.rule_outcomes import list_lasting_rules
from raftmon.driver.checkers.advice import SAID
from raftmon.driver.checkers.peers import APART_ADVICE
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.run.cluster.lifecycle import describe_split
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.numeric_order import sort_numerically
from raftmon.setup.util.waiting import until

_RETRY_S = 0.2
_RECONNECT_S = 15.0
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
    nodes = cluster.topology.node_names()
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
    return cluster.monitor is not None and bool(list_lasting_rules(cluster.monitor.stats()))


def allow_for_elections(cluster: Cluster, limit_s: float) -> float:
    """Return a limit for a recovery, raised to fit long election timeouts unless the user has set --start-timeout."""
    if cluster.options.start_timeout_s != START_S:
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


def await_restarted(cluster: Cluster, patience_s: float, timeout_s: float, say: Callable[[str], None]) -> None:
    """Wait until each node that was restarted serves, at most ``patience_s`` after its start."""
    announced = False
    while True:
        since_ns = time.monotonic_ns() - patience_s * 1e9
        recently_started = {node for node, started_ns in cluster.restarted().items() if started_ns > since_ns}
        if not recently_started:
            return
        late = recently_started.difference(nodes_answering(cluster, timeout_s))
        if not late:
            return
        if not announced:
            say(f"waiting for {', '.join(sorted(late))} to serve after a restart, for at most {patience_s:g} s")
            announced = True
        time.sleep(_RETRY_S)


def await_reconnected(cluster: Cluster, timeout_s: float, say: Callable[[str], None]) -> None:
    """Give the running nodes some time to serve after rules were lifted. TCP backs off on a link that was cut."""

    def find_late() -> list[str]:
        running = set(cluster.alive()).intersection(cluster.topology.node_names())
        return sort_numerically(running.difference(nodes_answering(cluster, timeout_s)))

    if late := find_late():
        say(f"waiting for {', '.join(late)} to serve without your rules, for at most {_RECONNECT_S:g} s")
        until(lambda: not find_late(), _RECONNECT_S, _RETRY_S)


def await_together(cluster: Cluster) -> str | None:
    """Return None as soon as the nodes have exchanged data. After some time, return a message that they have not.

    Call it after a write was acknowledged, because some nodes communicate only then.
    """
    deadline = time.monotonic() + _PATIENCE_S
    while (description := describe_split(cluster)) and time.monotonic() < deadline:
        time.sleep(0.1)
    return f"{description}. {SAID}{APART_ADVICE}" if description else None
