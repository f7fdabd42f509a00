"""nats-server issue 6888: a stream is forgotten when all servers are killed soon after it was made."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a stream is gone after a crash of all servers",
    seen="an acknowledged write is gone: every server says that there is no such stream",
    needs="SIGKILL of all servers soon after the stream was made, then their restart",
    affected=("nats@2.10.22",),
    control=("nats@2.10.27",),
    fixed_in=("2.10.23", "2.11.0"),
    fixed_source="https://github.com/nats-io/nats-server/pull/5700",
    options={"sync_interval": "always"},
    report="https://github.com/nats-io/nats-server/issues/6888",
    newest_tried="2.15.3",
    sources=("https://jepsen.io/analyses/nats-2.12.1",),
    promise=(
        "With sync_interval: always, what is acknowledged is on disk. Even without it, only an operating system "
        "failure is documented to lose data."
    ),
)
_PUBLISH = {"request": "publish", "arguments": {"subject": "a", "size": 0, "rollup": False}}
_ALL_KILLED = {"fault": "restart-all"}
PROGRAM = {
    "finding": "an object is gone",
    "objects": [{"replicas": 3, "max_msgs": -1, "max_msgs_per_subject": -1, "discard": "old"}],
    "copies": 8,
    "steps": [_PUBLISH, _ALL_KILLED],
}
CONTROL = {**PROGRAM, "steps": [_PUBLISH]}
