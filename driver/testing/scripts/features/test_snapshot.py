"""A follower replaces its state by a snapshot while it runs, and later starts from that state."""

import contextlib

from raftmon.adapters.hooks import CRASH
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.features import Occurrence
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.monitor.raft.database.store import open_store
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.testing import NotSetUp

SNAPSHOT = "SELECT id FROM messages WHERE kind = 'MsgSnap' AND target = ? AND snapshot_index >= ?"


def lacks_snapshots(adapter):
    if traits_of(adapter).snapshot_writes is None:
        return "the adapter cannot make this server send a snapshot early (trait snapshot_writes)"
    if getattr(adapter, "peers_use_tls", False):
        return "the nodes' messages are encrypted, so a snapshot cannot be seen"
    return None


pytestmark = mark_event("snapshot", lacks_snapshots, survives=[CRASH], early_snapshots=True)


def find_snapshot(cluster, node, index):
    folder = cluster.inner.folder.path
    caught_up(folder)
    with contextlib.closing(open_store(folder / "messages.sqlite")) as recording:
        return recording.execute(SNAPSHOT, (node, index)).fetchone()


def catch_up_by_snapshot(crossing, follower):
    """Keep a change from a follower until the leader has compacted it."""
    cluster = crossing.cluster
    cluster.isolate(follower, "reject")  # dropped packets would be sent again, with the entries
    try:
        leader = crossing.find_leader(but=follower)
        index = crossing.change(leader)
        crossing.declared.pad(cluster, crossing.host(leader), 2 * traits_of(crossing.adapter).snapshot_writes)
    finally:
        cluster.heal()

    crossing.await_serving([follower])
    if (snapshot := find_snapshot(cluster, follower, index)) is None:
        raise NotSetUp(f"{follower} caught up without a snapshot")
    return Occurrence(follower, f"{follower} installed snapshot #{snapshot[0]}", by_snapshot=True)


def test_feature_survives_a_snapshot(cluster, feature):
    """A leader that has sent a snapshot may put off compacting its log, so each sender is a new process."""
    restarted = []

    def restart(crossing, node):
        crossing.kill_and_start(node)
        crossing.await_serving([node])
        restarted.append(node)
        return Occurrence(node, f"{node} restarted", restarted=[node])

    def install(crossing):
        sender = restarted[-1]
        crossing.hand_over(sender)
        return catch_up_by_snapshot(crossing, cluster.others(sender)[0])

    def restart_receiver(crossing):
        """It then leads with the state that it has rebuilt, and passes that on."""
        return restart(crossing, cluster.others(restarted[-1])[0])

    def restart_follower(crossing):
        restart(crossing, crossing.find_follower())

    cross(cluster, feature, install, restart_receiver, install, before=restart_follower)
