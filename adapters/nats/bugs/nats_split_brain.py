"""nats-server issue 7567: one node's power cut, and partitions, lose acknowledged writes for good.

A node that lost what it had not synced helps two others, which never had it, to elect a leader without it.
"""

from raftmon.adapters.nats.group import leader_of, stream_group
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="one node's power cut loses acknowledged writes",
    seen="after everything is healed, a read misses writes that were acknowledged by three nodes of five",
    needs="power cut of one node of five; two nodes are cut off before it, two others after it",
    affected=("nats@2.10.27", "nats@2.15.1", "nats@2.9.10"),
    control=("nats@2.10.27",),
    control_options={"sync_interval": "always"},
    fixed="sync_interval: always avoids it (2.10 and newer)",
    nodes=5,
    disks=True,
    report="https://github.com/nats-io/nats-server/issues/7567",
    documented=True,
    newest_tried="2.15.3",
    sources=("https://jepsen.io/analyses/nats-2.12.1",),
    promise=(
        "Nothing by default. The documentation describes exactly this loss, and offers sync_interval: always to "
        "prevent it."
    ),
)
WRITES = 20
RESPONSE_OF_NODE = """SELECT id FROM messages
    WHERE grp = ?1 AND kind IN ('MsgAppResp', 'MsgVoteResp') AND source = ?2 AND id > ?3 LIMIT 1"""
REJOIN_TIMEOUT_S = 10.0
"""Since 2.11 a deposed leader may not follow its successor at all, since their logs differ."""


def play(stage: Stage) -> str | None:
    """Three nodes acknowledge; one of them loses its power, and then belongs to the other two."""
    stage.write(stage.nodes[0], "x", 0)
    group = stream_group(stage)
    leader = leader_of(stage, group)
    victim, follower, *lagging = stage.cluster.others(leader)
    minority = ",".join(lagging)

    # Two nodes of five miss the writes.
    stage.monitor.add(f"{leader},{follower}<->{minority} drop")
    first_cut = stage.monitor.add(f"{victim}<->{minority} drop")
    for number in range(1, WRITES + 1):
        stage.write(leader, "x", number)

    # The victim loses its unsynced writes, and changes sides: a majority now lacks them.
    with stage.cluster.fault("power-cut", node=victim) as effect:  # it is started at the end of the block
        stage.monitor.add(f"{leader},{follower}<->{victim} drop")
        stage.monitor.remove(first_cut)
    stage.write(lagging[0], "y", 1, 40.0)  # once these three have elected a leader

    # Heal the network, and give the old leader time to follow the new one.
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    stage.monitor.heal()
    stage.cluster.wait_healthy()
    stage.until_wire(lambda: stage.ask_wire(RESPONSE_OF_NODE, group, leader, last_message_id), REJOIN_TIMEOUT_S)

    stage.write(lagging[0], "y", 2)  # who acknowledges this has applied its log
    stage.read(lagging[0], "x")
    anomaly = stage.anomaly()
    return f"{anomaly} ({effect.sentence})" if anomaly else None
