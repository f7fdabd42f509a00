"""nats-server: a heartbeat that comes late removes an entry that the follower has acknowledged.

The follower cuts its log off where the heartbeat says that the leader's ended. By figure 2 of Raft's paper only an
entry that contradicts another may remove it, and a heartbeat brings none. With TCP, heartbeats come in time: a server
sends all of an account's messages to a peer on one connection, and the peer accepts no second one beside it.
"""

from raftmon.adapters.nats.group import leader_of, stream_group
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="a read misses a write that two nodes of three had when it was acknowledged",
    needs="not with TCP alone: the next append overtakes a heartbeat on one connection; then the leader dies",
    affected=("nats@2.15.1", "nats@2.10.27"),
    control=("nats@2.9.10",),
    found_with_raftmon=True,
    newest_tried="2.15.3",
    sources=("https://raft.github.io/raft.pdf",),
    promise=(
        "A write is acknowledged once a quorum has it, and only failures of the operating system are said to lose"
        " it then."
    ),
)
APPEND_RESPONSE = """SELECT id FROM messages
    WHERE grp = ?1 AND kind = 'MsgAppResp' AND source = ?2 AND target = ?3 AND id > ?4 LIMIT 1"""


def play(stage: Stage) -> str | None:
    """One follower gets a write, and then the heartbeat from before it; the other follower gets neither."""
    stage.write(stage.nodes[0], "x", 1)
    group = stream_group(stage)
    leader = leader_of(stage, group)
    follower, behind = stage.cluster.others(leader)

    # Hold a heartbeat, and let a write overtake it. Only the leader and one follower store that write.
    in_group = f'group has "{group}"'
    stage.monitor.add(f"{leader}->{behind} (MsgApp or MsgHeartbeat) {in_group} drop")
    hold_heartbeat = stage.monitor.add(f"{leader}->{follower} MsgHeartbeat {in_group} hold")
    stage.until(stage.monitor.held, "a heartbeat that is held", 5.0)
    stage.client(leader).write("x", 2)

    # With the bug, the late heartbeat makes the follower cut the write off its log.
    stage.monitor.add(f"{leader}->{follower} MsgApp {in_group} drop")  # the leader would send the entry again
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    stage.monitor.release(hold_heartbeat)
    if stage.until_wire(lambda: stage.ask_wire(APPEND_RESPONSE, group, follower, leader, last_message_id), 2.0) is None:
        raise CouldNotSetUp(f"{follower} did not answer the late heartbeat")

    # The leader then has the only copy. Without it, a read misses the write.
    stage.cluster.kill(leader, peers="silence")  # what it has not delivered is lost
    stage.write(behind, "y", 1, 60.0)  # who acknowledges this has applied its log: else a read may only be early
    stage.read(behind, "x")
    return stage.anomaly()
