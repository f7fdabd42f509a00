"""nats-server 2.15 copies all messages of a restored stream again after a restart, into a stream that sources it.

The second stream is created after the restore, so it has seen no earlier stream of that name.
"""

from raftmon.scenario import Scenario, without

SCENARIO = Scenario(
    title="after a restart, a stream has every message of its restored source twice",
    seen="each message of the origin is twice in the stream that sources it",
    needs="a restore; a new stream sources the restored one; then all servers are restarted",
    affected=("nats@2.15.3",),
    control_without="the restore",
    found_with_raftmon=True,
    newest_tried="2.15.3",
    promise="Sourcing begins again only if the origin was deleted and created again.",
    promise_source="https://github.com/nats-io/nats-server/pull/8384",
)
_PUBLISH = {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}}
_RESTORE = {"request": "restore", "arguments": {"earlier": False}}
PROGRAM = {
    "finding": "removed data is back",
    "objects": [{"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old", "copy": "source"}],
    "copies": 8,
    "calm": True,
    "steps": [
        {**_PUBLISH, "times": 5},
        _RESTORE,
        {"fault": "wait"},
        {"fault": "restart-all"},
        _PUBLISH,  # the sourcing has begun again when this message is copied
    ],
}
CONTROL = without(PROGRAM, _RESTORE)
