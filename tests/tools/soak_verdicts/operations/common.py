"""Operations that need only the capabilities of an adapter. Each returns its proof, or raises NotSetUp."""

from __future__ import annotations

import itertools
import time

from raftmon.adapters.capabilities import Compact
from tests.tools.soak_verdicts.operations.admin import PATIENCE_S, Admin, require, wait_for

VALUE_BYTES = {
    "etcd": 1_100_000,  # an append has at most 1 MiB, unless it has one entry
    "hashicorp-raft": 300_000,  # the transport's buffers have 256 KiB
    "consul": 300_000,
    "nats": 300_000,  # a batch of entries has 256 KiB
    "pysyncobj": 70_000,  # appendEntriesBatchSizeBytes is 64 KiB
    "zookeeper": 600_000,
    "kafka": 600_000,  # two exceed replica.fetch.max.bytes
    "dqlite": 300_000,  # many pages in one entry
    "ovsdb": 300_000,
}
"""Sizes that cross a protocol's unit of transfer, if it has one, and stay under the server's limit for a request."""


def write_large_values(admin: Admin) -> str:
    """Write large values, some of them while a follower is down, and read the last one through that follower."""
    size = VALUE_BYTES[admin.system]
    leader = admin.find_leader()
    follower = admin.choose_follower()
    admin.write(leader, size)
    with admin.cluster.kill(follower):
        for _ in range(2):
            admin.write(leader)
            key, value = admin.write(leader, size)
        if isinstance(admin.adapter, Compact) and admin.random.random() < 0.5:  # the values may then go in a snapshot
            admin.adapter.compact(admin.get_host(leader), PATIENCE_S)
    admin.await_service()
    wait_for(lambda: admin.read(follower, key) == value, f"large value on {follower}")
    return f"{follower} missed values of {size:,} bytes, and returned the last one"


def overlap_kills(admin: Admin) -> str:
    """Kill the leader, and then its successor, which has never reached it. They return in either order."""
    cluster = admin.cluster
    first = admin.find_leader()
    cluster.kill(first)
    second = admin.find_leader(cluster.others(first))
    cluster.kill(second)
    require(len(cluster.inner.alive()) == len(cluster.nodes) - 2, "the kills did not overlap")

    time.sleep(admin.random.uniform(0, 2))
    early, late = admin.random.sample([first, second], 2)
    cluster.start(early)
    if admin.random.random() < 0.5:
        admin.find_leader(cluster.others(late))
    cluster.start(late)
    admin.await_service()
    return f"the leaders {first} and {second} were down together, and {early} returned first"


def replace_leader(admin: Admin) -> str:
    """End the leader until another node leads, so that a second node sends what the last operation left in the log."""
    old = admin.find_leader()
    end = admin.random.choice([admin.cluster.kill, admin.cluster.stop])
    with end(old):
        new = admin.find_leader(admin.cluster.others(old))
        admin.write(new)
    admin.await_service()
    return f"{new} took over from {old}"


def scale_down(admin: Admin) -> str:
    """Remove all members but one, which need not be the leader, and write to it."""
    cluster = admin.cluster
    can_remove_leader = admin.system != "pysyncobj"
    survivor = admin.random.choice(cluster.nodes) if can_remove_leader else admin.find_leader()
    for node in cluster.others(survivor):
        cluster.members.remove(node)
        admin.write(survivor)
    wait_for(lambda: len(cluster.members.names()) == 1, "cluster of one member")
    admin.write(survivor)
    return f"{survivor} acknowledged a write as the only member"


def scale_down_and_up(admin: Admin) -> str:
    """Do ``scale_down``, and add the other nodes again with empty disks."""
    cluster = admin.cluster
    proof = scale_down(admin)
    (survivor,) = cluster.inner.alive()
    for node in cluster.others(survivor):
        cluster.members.add(node)
        admin.write(survivor)
    admin.await_service()
    wait_for(lambda: len(cluster.members.names()) == len(cluster.nodes), "return of all members")
    return f"{proof}, and the others joined again"


def recreate_member(admin: Admin) -> str:
    """Remove a member, and add an empty one with the same name and address."""
    cluster = admin.cluster
    node = admin.random.choice(cluster.nodes)
    other = cluster.others(node)[0]
    cluster.members.remove(node)
    wait_for(lambda: node not in cluster.members.names(), f"removal of {node}")
    key, value = admin.write(other)
    cluster.members.add(node)
    wait_for(lambda: admin.read(node, key) == value, f"old value on the new {node}")
    return f"{node} was removed, and joined again with an empty disk"


def mix_versions(admin: Admin) -> str:
    """Upgrade some nodes in turn, and interrupt the cluster before the upgrade is complete."""
    cluster = admin.cluster
    upgraded = admin.random.sample(cluster.nodes, admin.random.choice((1, 2, 2)))
    for node in upgraded:
        cluster.inner.upgrade(node, admin.upgrade_to)
        admin.write(node)
        require(admin.upgrade_to in admin.read_command(node), f"{node} does not run {admin.upgrade_to}")
    return f"{' and '.join(upgraded)} ran {admin.upgrade_to}, and {interrupt(admin)}"


def interrupt(admin: Admin) -> str:
    """Let every node lose its peers for so long that it campaigns in vain."""
    cluster = admin.cluster
    for left, right in itertools.combinations(cluster.nodes, 2):
        cluster.cut(left, right, how="reject")
    outage_s = admin.random.uniform(2, 4)
    time.sleep(outage_s)
    cluster.heal()
    admin.await_service()
    return f"the cluster served after an outage of {outage_s:.1f} s"
