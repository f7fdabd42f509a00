"""Kafka applies the retention of a deleted topic to a new one of the same name, and so loses all of its records."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a topic that was created again loses all records at the next restart",
    seen="all acknowledged records are gone, under a retention of seven days",
    needs="a topic with a short retention is deleted and created again without it; then the brokers are restarted",
    affected=("kafka@4.1.1",),
    control_without="the old topic's short retention",
    options={  # the brokers look at retention every half second, instead of every five minutes
        "extra": "log.retention.check.interval.ms=500;log.initial.task.delay.ms=500;log.segment.delete.delay.ms=500"
    },
    fixed="AutoMQ, a fork, has fixed the same cause",
    found_with_raftmon=True,
    related_report="https://github.com/AutoMQ/automq/issues/3556",
    newest_tried="4.4.0",
    sources=("https://github.com/apache/kafka/pull/14206",),
    promise="A topic without retention.ms keeps its records for log.retention.hours, which is seven days by default.",
    promise_source="https://kafka.apache.org/documentation/#topicconfigs_retention.ms",
)
PROGRAM = {
    "finding": "acknowledged data is lost",
    "objects": [{"retention_ms": 2000}],
    "copies": 6,
    "steps": [
        {"request": "recreate", "arguments": {"retention_ms": None}},
        {"request": "send", "times": 60},
        {"fault": "restart-all"},
    ],
}
CONTROL = {**PROGRAM, "objects": [{"retention_ms": None}]}
_SETTING = {
    **PROGRAM,
    "finding": "data is not what was written",
    "objects": [{"max_message_bytes": 500_000}],
    "steps": [{"request": "recreate", "arguments": {"max_message_bytes": None}}, {"fault": "restart-all"}],
}
VARIANTS = ((_SETTING, {**_SETTING, "objects": [{"max_message_bytes": None}]}),)
"""Every setting of the old topic comes back, also those that cost no record."""
