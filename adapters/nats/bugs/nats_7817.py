"""nats-server issue 7817: a work queue loses messages that a consumer gave up after their last delivery.

They are to stay in the stream. A replicated stream checks when its leader changes, and from time to time, which
messages are still wanted; those that the consumer has gone past are removed then.
"""

import nats.errors
from nats.js.api import AckPolicy, ConsumerConfig, RetentionPolicy

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="a work queue loses unacknowledged messages",
    seen="messages that were delivered as often as allowed, and never acknowledged, are gone from the stream",
    needs="a consumer that acknowledges a newer message, then a change of the stream's leader",
    affected=("nats@2.12.4",),
    control=("nats@2.12.7",),
    fixed_in=("2.12.5", "2.14.0"),
    fixed_source="https://github.com/nats-io/nats-server/pull/7845",
    report="https://github.com/nats-io/nats-server/issues/7817",
    newest_tried="2.12.7",
    promise="A work queue keeps a message until a consumer has acknowledged it.",
    promise_source="https://docs.nats.io/jetstream/model_deep_dive",
)
MESSAGE_COUNT = 5
MAX_DELIVERIES = 2


def play(stage: Stage) -> str | None:
    """Deliver five messages twice without an answer, acknowledge a sixth, change the leader, and count what is left."""
    connection = stage.native("n1")
    stream = connection.jetstream(timeout=10)
    stream.add_stream(name="Q", subjects=["q"], num_replicas=3, retention=RetentionPolicy.WORK_QUEUE)
    for _ in range(MESSAGE_COUNT):
        stream.publish("q", b"never acknowledged")

    # The server gives each message up after its last allowed delivery, but must keep it in the stream.
    config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, ack_wait=1, max_deliver=MAX_DELIVERIES)
    consumer = stream.pull_subscribe("q", durable="c", config=config)
    delivered = 0

    def fetch_finds_nothing() -> bool:
        """Fetch and count messages without acknowledging them. Return whether the server has stopped delivering."""
        nonlocal delivered
        try:
            delivered += len(consumer.fetch(MESSAGE_COUNT, timeout=4))
        except nats.errors.TimeoutError:
            return True
        return False

    stage.until(fetch_finds_nothing, "that the consumer gives the messages up")
    if delivered != MESSAGE_COUNT * MAX_DELIVERIES:
        raise CouldNotSetUp(f"{delivered} deliveries, not {MESSAGE_COUNT * MAX_DELIVERIES}")

    # Move the consumer past those messages, by acknowledging a newer one.
    stream.publish("q", b"acknowledged")
    stage.until(
        lambda: [message.ack_sync() for message in consumer.fetch(1, timeout=4)], "that the newer message is taken"
    )
    if (before := stream.stream_info("Q").state.messages) != MESSAGE_COUNT:
        raise CouldNotSetUp(f"{before} messages were left before the leader changed, not {MESSAGE_COUNT}")

    # A new leader checks which messages are still wanted. With the bug, it removes the unacknowledged ones.
    connection.request("$JS.API.STREAM.LEADER.STEPDOWN.Q", b"", timeout=10)

    def describe_loss() -> str | None:
        left = stream.stream_info("Q").state.messages
        symptom = f"{MESSAGE_COUNT} messages were never acknowledged, and {left} of them are left in the work queue"
        return symptom if left < MESSAGE_COUNT else None

    return stage.within(describe_loss, 15.0)
