"""RabbitMQ forgets a quorum queue's log if all brokers crash within half a second of the queue's declaration."""

from raftmon.scenario import Scenario

SCENARIO = Scenario(
    title="a crash of all brokers loses every confirmed message of a new quorum queue",
    seen="the queue is empty; each broker logs that it was not found there, and starts it as a new one",
    needs="all brokers are killed within half a second of the declaration of a quorum queue that got messages",
    affected=("rabbitmq@3.10.8", "rabbitmq@sid"),
    control_without="the crash within half a second",
    found_with_raftmon=True,
    related_report="https://github.com/rabbitmq/rabbitmq-server/issues/15725",
    newest_tried="3.10.8",
    sources=("https://github.com/rabbitmq/ra/blob/main/src/ra_directory.erl",),
    promise="A confirmed message is not lost unless most brokers of its queue are gone for good.",
    promise_source="https://www.rabbitmq.com/docs/quorum-queues#data-safety",
)
PROGRAM = {
    "finding": "acknowledged data is lost",
    "steps": [{"request": "publish", "arguments": {"size": 0}, "times": 3}, {"fault": "restart-all"}],
}
CONTROL = {**PROGRAM, "steps": [PROGRAM["steps"][0], {"fault": "wait"}, PROGRAM["steps"][1]]}
