"""Tests with many clients on several hosts, on the same and on different keys. The history must be linearizable."""

from __future__ import annotations

import time

import pytest

from raftmon.testing import (
    NotSetUp,
    RuleBroken,
    describe_system,
    eventually,
    find_excuse,
    not_applicable,
    note,
    register_options,
    unless_hindered,
    until,
)

pytestmark = pytest.mark.cluster(client_hosts=3, needs_registers=True)
title = pytest.mark.raftmon_title

CLIENTS = 12
OPERATION_S = 2.0
FIRST_TRY_S = 5.0
"""The time limit if a failed operation fails the test. A busy machine can exceed a shorter one."""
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


def contend(cluster, clients, history, keys):
    """Let clients work as fast as they can, and prove that they competed for keys."""
    timeout_s = FIRST_TRY_S if describe_system(cluster).serves_at_first_try else OPERATION_S
    with clients.working(clients=CLIENTS, keys=keys, op_timeout_s=timeout_s, **register_options(cluster)) as work:
        time.sleep(WORK_S)
        until(lambda: work.so_far().ok >= ENOUGH_OPERATIONS, PATIENCE_S)

    operations = history.operations()
    require_first_tries(cluster, operations)
    conflicts = count_conflicts(operations)
    note(f"{CLIENTS} clients, {work.stats.ok:,} operations, {conflicts:,} of them during a write to their key")
    if not conflicts:
        raise NotSetUp("no operation overlapped a write to its key")


@title("one key")
def test_many_clients_on_one_key(cluster, clients, history):
    contend(cluster, clients, history, keys=1)


@title("many keys")
def test_many_clients_on_many_keys(cluster, clients, history):
    contend(cluster, clients, history, keys=20)


@title("every node serves")
def test_every_node_serves_its_clients(cluster, clients):
    def find_idle():
        counts = work.so_far().nodes
        return [node for node in cluster.nodes if node not in counts or not counts[node].ok]

    options = register_options(cluster)
    with unless_hindered(cluster), clients.working(clients=3 * len(cluster.nodes), rate=100, **options) as work:
        if work.refusals:
            not_applicable(f"{' '.join(sorted(work.refusals))} refuse clients while another node serves them")
        time.sleep(WORK_S)
        try:
            eventually(lambda: not find_idle(), "an operation through every node", PATIENCE_S)
        except AssertionError as timeout:
            raise RuleBroken(f"no operation succeeded through {', '.join(find_idle())}") from timeout
    note(", ".join(f"{work.stats.nodes[node].ok:,} operations through {node}" for node in cluster.nodes))
