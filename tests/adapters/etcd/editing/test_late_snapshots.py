"""Rules on snapshots of a running etcd, judged by the store of the member that needs one."""

from __future__ import annotations

import pytest

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.testing import eventually

PATIENCE_S = 90
ENTRIES_KEPT = 5000  # by a leader for slow followers, after it has taken a snapshot


def connect(cluster, node: str) -> EtcdApi:
    return EtcdApi(f"{cluster.inner.topology.host(node).address}:2379", PATIENCE_S)


def has_key(api: EtcdApi, key: str) -> bool:
    try:
        return api.get(key, serializable=True) is not None
    except EtcdRefused:
        return False


def fall_behind(cluster, monitor, node: str, key: str) -> str:
    """Write ``key``, and compact it out of the log, while ``node`` gets no entries. Return the name of that rule."""
    rule = monitor.add(f"*->{node} MsgApp drop")
    leader = connect(cluster, cluster.leader())
    leader.put(key, "x" * 1_000_000)
    leader.put_many("filler", "x", ENTRIES_KEPT + 1000)
    leader.close()
    return rule


@pytest.mark.cluster(snapshot_count=500, election_ms=3000)
def test_a_held_snapshot_is_installed_when_it_is_released(cluster, monitor) -> None:
    behind = cluster.followers()[0]
    follower = connect(cluster, behind)
    hold = monitor.add("MsgSnap hold")
    monitor.remove(fall_behind(cluster, monitor, behind, "late"))

    eventually(lambda: len(monitor.held()) >= 2, "the leader's second attempt", PATIENCE_S)
    assert not has_key(follower, "late")

    monitor.release(hold)
    eventually(lambda: has_key(follower, "late"), "the released snapshot", PATIENCE_S)
    assert "unable" not in monitor.stats()["rules"][hold]
