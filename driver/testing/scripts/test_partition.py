"""Tests of partitions, with clients on both sides. No acknowledged write may be lost."""

from __future__ import annotations

import time
from itertools import combinations, product

import pytest

from raftmon.testing import (
    NotSetUp,
    RuleBroken,
    describe_system,
    needs,
    not_applicable,
    note,
    under_load,
    until,
)

pytestmark = pytest.mark.cluster(thorough=True, needs_registers=True)
title = pytest.mark.raftmon_title

PARTITIONS = {
    "full-partition": "isolate leader",
    "full-partition-one": "isolate any node",
    "partial-partition": "leader loses one follower",
    "halves": "halves",
    "bridge": "bridge",
    "one-way": "one-way cut, with resets",
    "mute": "leader is not heard",
    "deaf": "leader hears nothing",
    "star": "star",
    "chain": "chain",
}
FAULT_OPTIONS = {"one-way": "(how=reject)"}  # without it, one-way is the same as mute
AROUND_A_HUB = ("bridge", "star")
PATIENT_CLIENTS = 3
PATIENT_S = 15.0
SHORT_CUTS = 3
SHORT_CUT_S = 1.0
WAITING_NS = 200_000_000
"""A write without a response for this time waits because of the cut."""


def choose_fault(cluster, load, kind):
    """Return the fault for a kind of partition. The leader is never a hub, as many followers talk only to it."""
    if kind not in AROUND_A_HUB or not load.has_leader:
        return kind + FAULT_OPTIONS.get(kind, "")

    leader = load.await_leader().node
    nodes = [*cluster.others(leader), leader]
    middle = len(nodes) // 2
    pairs = product(nodes[:middle], nodes[middle + 1 :]) if kind == "bridge" else combinations(nodes[1:], 2)
    arrows = "+".join(f"{one}<->{other}" for one, other in pairs)
    return f"cut(links={arrows})" if arrows else kind


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=title(text)) for kind, text in PARTITIONS.items()])
def test_nothing_acknowledged_is_gone(cluster, clients, kind):
    with under_load(cluster, clients) as load:
        load.outlast(choose_fault(cluster, load, kind))


@title("{kind}, 5 nodes")
@pytest.mark.cluster(nodes=5)
@pytest.mark.parametrize("kind", ["majority-ring", "bridge"])
def test_nothing_acknowledged_is_gone_in_a_larger_cluster(cluster, clients, kind):
    with under_load(cluster, clients) as load:
        load.outlast(choose_fault(cluster, load, kind))


@title("leader's side has {side} of {size}")
@pytest.mark.parametrize(
    ("side", "size"), [pytest.param(size // 2, size, marks=pytest.mark.cluster(nodes=size)) for size in (4, 5, 7)]
)
def test_a_leader_with_one_node_too_few_loses_nothing(cluster, clients, side, size):
    with under_load(cluster, clients) as load:
        leader = load.await_leader().node
        nodes = [leader, *cluster.others(leader)]
        links = "+".join(f"{near}<->{far}" for near in nodes[:side] for far in nodes[side:size])
        load.outlast(f"cut(links={links})")


def require_three_nodes(cluster):
    if len(cluster.nodes) < 3:
        not_applicable("no majority remains without a follower")


@title("long cut, many writes")
@pytest.mark.raftmon_long
@needs("majorities", "snapshots")
def test_a_follower_catches_up_after_a_long_cut(cluster, clients):
    require_three_nodes(cluster)
    with under_load(cluster, clients) as load:
        load.outlast_backoff()


@title("lost appends, many writes")
@pytest.mark.cluster(thorough=False)  # the long cut has the traffic of watches and leases
@needs("majorities", "snapshots")
def test_a_follower_catches_up_after_a_full_window(cluster, clients):
    require_three_nodes(cluster)
    with under_load(cluster, clients) as load:
        load.overflow_window()


@title("heal while clients wait")
@needs("majorities")
def test_clients_that_still_wait_at_the_heal_get_true_results(cluster, clients):
    """The old leader's entries are replaced. Their clients must not get the results of the new entries."""
    waiting = []

    def find_waiting():
        called_before_ns = time.monotonic_ns() - WAITING_NS
        writes = load.writers.begun_since(0, [leader])
        waiting.extend(write for write in writes if write.outcome is None and write.call_ns < called_before_ns)
        return waiting

    with under_load(cluster, clients) as load:
        leader = load.await_leader().node
        for _ in range(PATIENT_CLIENTS):
            load.writers.add(leader, PATIENT_S)
        load.await_writes([leader])
        load.outlast("full-partition", before_heal=find_waiting)

        # Some leaders fail their clients' requests when they step down. The cut then has to end before that.
        for _ in range(SHORT_CUTS):
            if waiting:
                break
            load.await_recovery()
            leader = load.await_leader().node
            load.await_writes([leader])
            with load.fault("full-partition"):
                time.sleep(WAITING_NS / 1e9)
                until(find_waiting, SHORT_CUT_S)
            note("then a short cut")

        if not waiting:
            raise NotSetUp(f"no client of {leader} was waiting at the heal")
        note("1 client waiting" if len(waiting) == 1 else f"{len(waiting)} clients waiting")


@title("only the majority serves")
@needs("majorities")
def test_the_majority_stays_available_and_the_minority_does_not(cluster, clients):
    if len(cluster.nodes) < 3:
        not_applicable("no majority remains without the leader")

    with under_load(cluster, clients) as load:
        load.await_leader()
        with load.fault("full-partition") as effect:
            (isolated,) = set.intersection(*({link.source, link.target} for link in effect.links))
            majority = cluster.others(isolated)
            load.await_service(majority, error=RuleBroken)

            # An adapter that promises no majority may report a node as ready as long as it listens.
            if describe_system(cluster).needs_majority:
                load.wait(lambda: isolated not in cluster.answering(), f"{isolated} did not stop serving", RuleBroken)
                note(f"{isolated} stopped serving")
            note(f"{' '.join(majority)} served writes and reads")
