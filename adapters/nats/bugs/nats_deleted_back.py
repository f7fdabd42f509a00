"""nats-server issue 8505: after a crash, a subject has the value again that its deleted one had replaced."""

from raftmon.scenario import Scenario, without

SCENARIO = Scenario(
    title="a deleted key has its old value again after a crash",
    seen="a message that a limit had removed is back, as the newest of its subject",
    needs="a stream that keeps one message per subject, as a key-value bucket does; the newest is deleted; a crash",
    affected=("nats@2.15.3", "nats@2.14.10"),
    control_without="delete message=last",
    report="https://github.com/nats-io/nats-server/issues/8505",
    newest_tried="2.15.3",
    promise="A key-value bucket with a history of 1 keeps the latest value of a key alone.",
    promise_source="https://docs.nats.io/nats-concepts/jetstream/key-value-store",
)
_OTHER = {"request": "publish", "arguments": {"subject": "b", "size": 0, "rollup": False}}
_PUBLISH = {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}}
_DELETE = {"request": "delete", "arguments": {"message": "last"}}
_STREAM = {"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": 1, "discard": "old"}
PROGRAM = {
    "finding": "removed data is back",
    "objects": [_STREAM],
    "copies": 8,
    "steps": [_OTHER, _PUBLISH, _PUBLISH, _DELETE, {"fault": "restart-all"}],
}
CONTROL = without(PROGRAM, _DELETE)
"""Two values of a subject: the limit removes the first, the client deletes the second."""
_PUBLISHED = {**_PUBLISH, "times": 60}
_CRASH = {"fault": "restart-all"}
_FULL = {**PROGRAM, "objects": [{**_STREAM, "max_msgs": 30, "max_msgs_per_subject": -1}]}
_HISTORY = {**PROGRAM, "objects": [{**_STREAM, "max_msgs_per_subject": 10}]}
_ROLLUP = {**_PUBLISH, "arguments": {"subject": "a", "size": 0, "rollup": True}}
_RAISED = {"request": "update", "arguments": {"limit": "max_msgs_per_subject", "value": 50}}
_SINGLE = {**PROGRAM, "objects": [{**_STREAM, "replicas": 1, "max_msgs_per_subject": 4}]}
_FIVE = {**_PUBLISH, "times": 5}
_PURGE = {"request": "purge", "arguments": {"subject": None, "keep": 3}}
VARIANTS = [
    *(
        ({**_FULL, "steps": [_PUBLISHED, removal, _CRASH]}, {**_FULL, "steps": [_PUBLISHED, _CRASH]})
        for removal in (_DELETE, _ROLLUP)
    ),
    ({**PROGRAM, "steps": [_OTHER, _PUBLISH, _PUBLISH, _RAISED, _CRASH]}, CONTROL),
    ({**_HISTORY, "steps": [_PUBLISHED, _ROLLUP, _CRASH]}, {**_HISTORY, "steps": [_PUBLISHED, _CRASH]}),
    ({**_SINGLE, "steps": [_FIVE, _PURGE, _CRASH]}, {**_SINGLE, "steps": [_FIVE, _CRASH]}),
]
"""By either limit, which removed messages before a delete, rollup or purge of others; and by a raised limit."""
