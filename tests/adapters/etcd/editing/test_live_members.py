"""Rules that are added to a running etcd, judged by the store of the member that receives the messages."""

from __future__ import annotations

import pytest

from raftmon.adapters.etcd.api import EtcdApi, EtcdRefused
from raftmon.adapters.etcd.endpoint import Endpoint
from raftmon.testing import eventually
from tests.support.command_line import raftmon

PATIENCE_S = 90
ENTRIES_KEPT = 5000  # by a leader for slow followers, after it has taken a snapshot


def connect(cluster, node: str) -> EtcdApi:
    return EtcdApi(Endpoint(f"{cluster.inner.topology.host(node).address}:2379"), PATIENCE_S)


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


@pytest.mark.cluster(election_ms=3000)
def test_one_member_stores_rewritten_keys_and_values(cluster, monitor) -> None:
    deceived, other = cluster.followers()
    leader, follower, control = (connect(cluster, node) for node in (cluster.leader(), deceived, other))
    leader.put("guard", "open")
    large = "x" * 200_000
    longer = "y" * 3000

    monitor.add(f'*->{deceived} MsgApp key = grows rewrite value "{longer}"')
    monitor.add(f'*->{deceived} MsgApp key = shrinks rewrite value "short"')
    monitor.add(f'*->{deceived} MsgApp op = txn and key = pod rewrite key "another-pod"')
    eventually(lambda: has_key(follower, "guard"), "the first write", PATIENCE_S)
    for key, value in (("shrinks", large), ("grows", "x"), ("stays", large)):
        leader.put(key, value)
        eventually(lambda key=key: has_key(follower, key), key, PATIENCE_S)
    assert leader.put_and_read_at("guard", "open", ("pod", large), ("guard", 0))

    keys = ("grows", "shrinks", "stays", "pod", "another-pod")
    assert [follower.get(key) for key in keys] == [longer, "short", large, None, large]
    assert [control.get(key) for key in keys] == ["x", large, large, large, None]

    def read_recording() -> bool:
        shown = raftmon("messages", cluster.folder, "--where", "verdict ~ rewrite", "--format", "json").stdout
        return "of 200000 B -> " in shown and "another-pod" in shown

    eventually(read_recording, "the values before and after in the recording", PATIENCE_S)


@pytest.mark.cluster(snapshot_count=500, election_ms=3000)
def test_streams_that_the_kernel_forwarded_obey_later_rules(cluster, monitor) -> None:
    behind = cluster.followers()[0]
    leader, follower = connect(cluster, cluster.leader()), connect(cluster, behind)
    monitor.add("MsgVote delay 1ms optional")
    leader.put_many("unread", "x" * 100_000, 20, at_once=1)
    assert follower.get("unread")

    drop = fall_behind(cluster, monitor, behind, "late")
    assert not has_key(follower, "late")

    monitor.remove(drop)
    eventually(lambda: has_key(follower, "late"), "the snapshot", PATIENCE_S)
