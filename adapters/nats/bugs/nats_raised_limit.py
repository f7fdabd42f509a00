"""A nats-server that was down while a stream's limit was raised drops what was acknowledged under the new limit."""

from raftmon.scenario import Scenario, without

SCENARIO = Scenario(
    title="a server that was down while a limit was raised drops acknowledged messages",
    seen="one server has 5 of 50 messages, and serves these if it becomes the leader",
    needs="a server is stopped, max_msgs is raised, messages come, and the server starts: a rolling restart",
    affected=("nats@2.15.3", "nats@2.14.10"),
    control_without="update limit=max_msgs",
    found_with_raftmon=True,
    newest_tried="2.15.3",
    promise="A stream keeps every acknowledged message until one of its limits is reached.",
    promise_source="https://docs.nats.io/nats-concepts/jetstream/streams",
)
_PUBLISH = {"subject": "a", "size": 0, "rollup": False}
_STREAM = {"replicas": 3, "max_msgs": 5, "max_msgs_per_subject": -1, "discard": "old"}
_RAISED = {"request": "update", "arguments": {"limit": "max_msgs", "value": 50}}
PROGRAM = {
    "finding": "nodes differ",
    "objects": [_STREAM],
    "copies": 8,
    "steps": [
        {"request": "publish", "arguments": _PUBLISH, "times": 5},
        {"fault": "stop", "node": "follower"},
        _RAISED,
        {"request": "publish", "arguments": _PUBLISH, "times": 50},
        {"fault": "heal"},
    ],
}
CONTROL = {**without(PROGRAM, _RAISED), "objects": [{**_STREAM, "max_msgs": 50}]}
