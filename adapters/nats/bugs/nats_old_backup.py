"""nats-server 2.15 loses a stream that was restored from a backup of 2.14, if it crashes within a minute.

The restored stream has the creation time of its backup on the disk. So the restart takes it for the deleted stream of
the same name, whose removal is still in the meta log. The cluster begins with the release that takes the backup.
"""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a stream that was restored from a backup of 2.14 is empty after a crash of 2.15",
    seen="the restore was acknowledged, and its messages are gone",
    needs="a backup by 2.14, an upgrade to 2.15.3, a restore; then all servers are killed and started",
    affected=("nats@2.14.10",),
    control=("nats@2.15.3",),
    fixed="2.15.3 loses the data: affected and control are the releases that take the backup",
    found_with_raftmon=True,
    newest_tried="2.15.3",
    promise="A restore brings back the stream's messages, which it then keeps until one of its limits is reached.",
    promise_source="https://docs.nats.io/running-a-nats-service/nats_admin/jetstream_admin/disaster_recovery",
)
PROGRAM = {
    "finding": "acknowledged data is lost",
    "objects": [{"replicas": 1, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}],
    "copies": 8,
    "other": "nats@2.15.3",
    "calm": True,
    "steps": [
        {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}},
        {"request": "backup"},
        {"fault": "upgrade-all"},
        {"request": "restore", "arguments": {"earlier": True}},
        {"fault": "restart-all"},
    ],
}
