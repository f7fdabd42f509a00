"""nats-server removes an updated stream as an orphan after a crash.

A server that replays its log of assignments lets the update of a stream replace its creation, and never creates it.
"""

from raftmon.scenario import Scenario, without

SCENARIO = Scenario(
    title="an updated stream is gone after a crash of all servers",
    seen="no server has the stream or its acknowledged messages",
    needs="a new stream is updated, written and consumed; then all servers are killed and started",
    affected=("nats@2.12.1", "nats@2.11.17"),
    control_without="update",
    fixed_in=("2.12.3", "2.14.0"),
    fixed_source="https://github.com/nats-io/nats-server/commit/11a62066d289e7f5a4fd1cc41b93ba8d1b6b395c",
    newest_tried="2.12.1",
    promise="A stream keeps every acknowledged message until one of its limits is reached.",
    promise_source="https://docs.nats.io/nats-concepts/jetstream/streams",
)
_UPDATE = {"request": "update", "arguments": {"limit": "max_msgs", "value": 50}}
PROGRAM = {
    "finding": "an object is gone",
    "objects": [{"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}],
    "copies": 8,
    "steps": [
        _UPDATE,
        {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}},
        {"request": "consume", "arguments": {"count": 1}},
        {"fault": "restart-all"},
    ],
}
CONTROL = without(PROGRAM, _UPDATE)
