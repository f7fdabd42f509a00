"""nats-server loses the only message of a subject after a crash, if the stream has two limits."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a crash loses an acknowledged message although the stream is under both limits",
    seen="the only message of a subject is gone, on every server",
    needs="a stream with max_msgs and max_msgs_per_subject; then all servers are killed and started",
    affected=("nats@2.15.3", "nats@2.14.10"),
    control_without="max_msgs=30",
    found_with_raftmon=True,
    newest_tried="2.15.3",
    promise="A stream keeps every acknowledged message until one of its limits is reached.",
    promise_source="https://docs.nats.io/nats-concepts/jetstream/streams",
)
_PUBLISH = {"size": 0, "rollup": False}
_STREAM = {"replicas": 3, "max_msgs": 30, "max_msgs_per_subject": 1, "discard": "old"}
PROGRAM = {
    "finding": "acknowledged data is lost",
    "objects": [_STREAM],
    "copies": 8,
    "steps": [
        {"request": "publish", "arguments": {"subject": "c", **_PUBLISH}},
        {"request": "publish", "arguments": {"subject": "b", **_PUBLISH}, "times": 60},
        {"fault": "restart-all"},
    ],
}
CONTROL = {**PROGRAM, "objects": [{**_STREAM, "max_msgs": -1}]}
"""Two messages are left, of 30 that are allowed: one of each subject."""
