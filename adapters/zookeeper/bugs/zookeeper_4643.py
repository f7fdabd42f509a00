"""ZOOKEEPER-4643: a follower stores the new epoch before the leader's history, and crashes in between.

Its epoch is then the newest, so a node that has the history elects it, and truncates its own log.
"""

from raftmon.scenario import CouldNotSetUp, Scenario, Stage
from raftmon.setup.disks.disk import DiskBehaviour

SCENARIO = Scenario(
    seen="a read misses a write that a quorum acknowledged before it",
    needs="a follower with a slow disk is killed right after it acknowledged its new leader (NEWLEADER)",
    affected=("zookeeper@3.8.0",),
    control=("zookeeper@3.9.3",),
    disks=True,
    newest_tried="3.9.3",
    sources=("https://github.com/apache/zookeeper/pull/2028",),
    promise="An update that was answered with success persists until a client overwrites it.",
)
ACKNOWLEDGED = "SELECT id FROM messages WHERE kind = 'MsgAppResp' AND source = ?1 AND id > ?2 LIMIT 1"


def play(stage: Stage) -> str | None:
    """Kill a follower before the write that its leader sent is on disk, elect the follower, and read."""
    stage.write(stage.nodes[0], "x", 0)
    leader = stage.leader()
    stale, other = stage.cluster.others(leader)

    # One follower misses a write, which the other two nodes store.
    stage.cluster.kill(stale)
    stage.write(leader, "x", 1)
    stage.cluster.kill(other, leader)

    # It catches up on a slow disk, and is killed when it has stored the new epoch, but not yet the write.
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    stage.inner.disk(stale).behave(DiskBehaviour(write_ms=700.0))
    stage.cluster.start(stale, leader)
    acknowledged = stage.until_wire(lambda: stage.ask_wire(ACKNOWLEDGED, stale, last_message_id), 40.0)
    stage.cluster.kill(stale, leader)
    stage.inner.disk(stale).behave(DiskBehaviour())
    if acknowledged is None:
        raise CouldNotSetUp(f"{stale} did not acknowledge {leader} as its new leader within 40 s")

    # Its newer epoch wins the election, and the other follower truncates the write.
    stage.cluster.start(stale, other)
    stage.leader(40.0)
    stage.read(other, "x")
    return stage.anomaly()
