"""nats-server issue 7817: a work queue loses messages that a consumer gave up after their last delivery.

They are to stay in the stream. A replicated stream checks when its leader changes, and from time to time, which
messages are still wanted; those that the consumer has gone past are removed then.
"""

import nats.errors
from nats.js.api import AckPolicy, ConsumerConfig, RetentionPolicy

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="a work queue loses messages that nobody acknowledged",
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
COUNT = 5
TIMES = 2


def play(stage: Stage) -> str | None:
    """Deliver five messages twice without an answer, acknowledge a sixth, change the leader, and count what is left."""
    connection = stage.native("n1")
    stream = connection.jetstream(timeout=10)
    stream.add_stream(name="Q", subjects=["q"], num_replicas=3, retention=RetentionPolicy.WORK_QUEUE)
    for _ in range(COUNT):
        stream.publish("q", b"never acknowledged")

    config = ConsumerConfig(ack_policy=AckPolicy.EXPLICIT, ack_wait=1, max_deliver=TIMES)
    consumer = stream.pull_subscribe("q", durable="c", config=config)
    delivered = 0

    def given_up() -> bool:
        nonlocal delivered
        try:
            delivered += len(consumer.fetch(COUNT, timeout=4))
        except nats.errors.TimeoutError:
            return True
        return False

    stage.until(given_up, "that the consumer gives the messages up")
    if delivered != COUNT * TIMES:
        raise CouldNotSetUp(f"{delivered} deliveries, not {COUNT * TIMES}")

    stream.publish("q", b"acknowledged")
    stage.until(
        lambda: [message.ack_sync() for message in consumer.fetch(1, timeout=4)], "that the newer message is taken"
    )
    if (before := stream.stream_info("Q").state.messages) != COUNT:
        raise CouldNotSetUp(f"{before} messages were left before the leader changed, not {COUNT}")
    connection.request("$JS.API.STREAM.LEADER.STEPDOWN.Q", b"", timeout=10)

    def lost() -> str | None:
        left = stream.stream_info("Q").state.messages
        symptom = f"{COUNT} messages were never acknowledged, and {left} of them are left in the work queue"
        return symptom if left < COUNT else None

    return stage.within(lost, 15.0)
