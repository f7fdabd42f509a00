"""A follower replaces its state by a snapshot while it runs, and later starts from that state."""

from raftmon.adapters.hooks import CRASH
from raftmon.adapters.raft_traits import lacks_snapshots, traits_of
from raftmon.driver.testing.scripts.features.crossing import cross, mark_event
from raftmon.driver.testing.server_features.features import (
    Occurrence,
    await_result,
    lacks_message_rules,
    pad_past_kept_entries,
)
from raftmon.monitor.raft.database.reading import open_messages
from raftmon.monitor.recorder.leader_board import caught_up
from raftmon.setup.util.waiting import until

SNAPSHOT = "SELECT id FROM messages WHERE kind = 'MsgSnap' AND target = ? AND snapshot_index >= ?"
SNAPSHOT_S = 3.0
"""How long a leader has to send a snapshot before it gets further entries to compact."""


def find_obstacle(adapter):
    return lacks_snapshots(adapter) or lacks_message_rules(adapter)


pytestmark = mark_event("snapshot", find_obstacle, survives=[CRASH], early_snapshots=True)


def find_snapshot(cluster, node, index):
    folder = cluster.inner.folder.path
    caught_up(folder)
    with open_messages(folder) as recording:
        return recording.execute(SNAPSHOT, (node, index)).fetchone()


def catch_up_by_snapshot(crossing, monitor, follower):
    """Keep a change from a follower until a snapshot brings it."""
    cluster = crossing.cluster

    def pad():
        crossing.declared.pad(cluster, crossing.host(leader), 2 * traits_of(crossing.adapter).snapshot_writes)

    def find_snapshot_or_pad():
        snapshot = until(lambda: find_snapshot(cluster, follower, index), SNAPSHOT_S)
        if not snapshot:  # the leader has put off its compaction, or has sent an older snapshot
            pad()
        return snapshot

    cluster.isolate(follower, "reject")
    leader = crossing.find_leader(but=follower)
    is_far_behind = pad_past_kept_entries(cluster, leader) > 0
    pad()  # first, so that the snapshot can meet what the change has left unfinished
    index = crossing.change(leader)

    # The leader may still have appends in its queues, or the entries in its log.
    with monitor.rule(f"target {follower} MsgApp index < {index} drop"):
        cluster.heal()
        snapshot = await_result(cluster, find_snapshot_or_pad, f"{follower} was sent no snapshot with entry {index}")

    if is_far_behind:  # etcd would refuse writes as "too many requests", because a snapshot leaves its applied index
        crossing.declared.pad(cluster, crossing.host(leader), 1)
        crossing.await_applied(crossing.applied_index(leader))
    return Occurrence(follower, f"{follower} installed snapshot #{snapshot[0]}", by_snapshot=True)


def test_feature_survives_a_snapshot(cluster, monitor, feature):
    """A node that has installed a snapshot answers like the others, also after its restart."""
    # A leader that has sent a snapshot may put off compacting its log, so each sender is a new process.
    restarted = []

    def restart(crossing, node):
        crossing.kill_and_start(node)
        crossing.await_serving([node])
        restarted.append(node)
        return Occurrence(node, f"{node} restarted", restarted=[node])

    def install(crossing):
        sender = restarted[-1]
        crossing.hand_over(sender)
        return catch_up_by_snapshot(crossing, monitor, cluster.others(sender)[0])

    def restart_receiver(crossing):
        """It then leads with the state that it has rebuilt, and passes that on."""
        return restart(crossing, cluster.others(restarted[-1])[0])

    def restart_follower(crossing):
        restart(crossing, crossing.find_follower())

    cross(cluster, feature, install, restart_receiver, install, before=restart_follower)
