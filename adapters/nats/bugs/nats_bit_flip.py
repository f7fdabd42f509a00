"""nats-server issue 7549: one bit in a block of one node's stream takes acknowledged writes.

The node cuts the block off at the damaged message, keeps the later blocks, and takes itself for complete.
"""

from raftmon.adapters.nats.group import leader_of, step_down, stream_group
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="one flipped bit on one node loses acknowledged writes",
    seen="a read misses a write that all nodes had, once the damaged node leads",
    needs="one bit of one node's stream is flipped while the node is down; later it leads",
    affected=("nats@2.10.27", "nats@2.15.1", "nats@2.9.10"),
    control=("nats@2.10.7",),
    report="https://github.com/nats-io/nats-server/issues/7549",
    newest_tried="2.15.3",
    sources=("https://jepsen.io/analyses/nats-2.12.1",),
    promise="Streams stay consistent even when something fails. Nothing is said of a disk that changes data.",
)
FILLER_COUNT = 12
FILLER_BYTES = 400_000  # together more than a block of 4 MB
MAX_LEADER_CHANGES = 20


def play(stage: Stage) -> str | None:
    """Fill more than one block; invert a bit of the first message of the first; have that node lead; read."""
    stage.write(stage.nodes[0], "x", 1)
    for number in range(FILLER_COUNT):
        stage.cluster.client(stage.nodes[0]).write(f"filling{number}", "x" * FILLER_BYTES)

    # Damage the message of x on a follower. The fault stops the node, and the end of the block starts it again.
    group = stream_group(stage)
    node = stage.cluster.others(leader_of(stage, group))[0]
    with stage.cluster.fault("bit-flip", node=node, file="KV_raftmon/msgs/1.blk", byte="30") as effect:
        pass
    stage.cluster.wait_healthy()

    # Only the leader answers reads, so change the leader until it is the damaged node.
    for _ in range(MAX_LEADER_CHANGES):  # JetStream chooses who leads next
        if (leader := leader_of(stage, group)) == node:
            stage.read(node, "x")
            anomaly = stage.anomaly()
            return f"{anomaly} ({effect.sentence})" if anomaly else None
        step_down(stage, leader)
        stage.until_wire(lambda before=leader: leader_of(stage, group) != before, 5.0)  # type: ignore[misc]
    raise CouldNotSetUp(f"{node} was not elected in {MAX_LEADER_CHANGES} leader changes")
