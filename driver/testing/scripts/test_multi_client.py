"""Tests with many clients on several hosts, on the same and on different keys. The history must be linearizable."""

from __future__ import annotations

import time

import pytest

from raftmon.driver.histories.readers.formats import read_history
from raftmon.driver.run.cluster.user_rules import RuleWatch
from raftmon.driver.testing.first_try import choose_timeout_s, find_excuse
from raftmon.driver.testing.load import attribute_failure, register_options
from raftmon.setup.util.waiting import until
from raftmon.testing import NotSetUp, RuleBroken, not_applicable, note

pytestmark = pytest.mark.cluster(client_hosts=3, needs_registers=True)
title = pytest.mark.raftmon_title

CLIENTS = 12
OPERATION_S = 2.0
WORK_S = 3.0
ENOUGH_OPERATIONS = 1000
PATIENCE_S = 20.0


def count_conflicts(history):
    """Return how many successful operations were called while a successful write to their key was in progress."""
    written_until_ns = {}
    conflicts = 0
    for operation in sorted((operation for operation in history if operation.ok), key=lambda each: each.call_ns):
        until_ns = written_until_ns.get(operation.key, 0)
        conflicts += operation.call_ns < until_ns
        if operation.f != "read":
            written_until_ns[operation.key] = max(until_ns, operation.return_ns)
    return conflicts


def require_first_tries(cluster, history):
    """Require an excuse for the first read or write that did not succeed. A cas may fail by its comparison."""
    failed = next((operation for operation in history if not operation.ok and operation.f != "cas"), None)
    if failed is not None and not find_excuse(cluster, failed.call_ns):
        raise RuleBroken(f"a {failed.f} through {failed.node} failed, although the cluster was healthy: {failed.error}")


def contend(cluster, clients, keys):
    """Let clients work as fast as they can, and prove that they competed for keys."""
    timeout_s = choose_timeout_s(cluster, OPERATION_S)
    with clients.working(clients=CLIENTS, keys=keys, op_timeout_s=timeout_s, **register_options(cluster)) as work:
        time.sleep(WORK_S)
        until(lambda: work.so_far().ok >= ENOUGH_OPERATIONS, PATIENCE_S)

    history = read_history(cluster.inner.folder.path)
    require_first_tries(cluster, history)
    conflicts = count_conflicts(history)
    note(f"{CLIENTS} clients, {work.stats.ok:,} operations, {conflicts:,} of them during a write to their key")
    if not conflicts:
        raise NotSetUp("no operation overlapped a write to its key")


@title("one key")
def test_many_clients_on_one_key(cluster, clients):
    contend(cluster, clients, keys=1)


@title("many keys")
def test_many_clients_on_many_keys(cluster, clients):
    contend(cluster, clients, keys=20)


@title("every node serves")
def test_every_node_serves_its_clients(cluster, clients):
    def find_idle():
        counts = work.so_far().nodes
        return [node for node in cluster.nodes if node not in counts or not counts[node].ok]

    watch = RuleWatch(cluster.inner.monitor)
    with clients.working(clients=3 * len(cluster.nodes), rate=100, **register_options(cluster)) as work:
        if work.refusals:
            not_applicable(f"{' '.join(sorted(work.refusals))} refuse clients while another node serves them")
        time.sleep(WORK_S)
        until(lambda: not find_idle(), PATIENCE_S)
        idle = find_idle()

    if idle:
        raise attribute_failure(cluster, watch, f"no operation succeeded through {', '.join(idle)}")
    note(", ".join(f"{work.stats.nodes[node].ok:,} operations through {node}" for node in cluster.nodes))
