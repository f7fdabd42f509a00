"""nats-server issue 6844: a consumer with several filters gets messages that none of them covers.

Two filters of which one extends the other, such as ``a.b.c`` and ``a.b.c.*``, let ``a.b`` through as well.
"""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="a consumer gets a message that its filters leave out",
    seen="a message on the subject a.b reaches a consumer of a.b.c.d and a.b.c.d.*",
    needs="no fault: a consumer with two filters, one of which extends the other",
    affected=("nats@2.11.2",),
    control=("nats@2.11.3",),
    fixed_in=("2.10.29", "2.11.3"),
    fixed_source="https://github.com/nats-io/nats-server/pull/6845",
    report="https://github.com/nats-io/nats-server/issues/6844",
    newest_tried="2.11.3",
    promise="A consumer with filter subjects receives only the messages whose subjects match one of them.",
    promise_source="https://docs.nats.io/nats-concepts/jetstream/consumers#filter-subjects",
)


def play(stage: Stage) -> str | None:
    """Publish three messages on a.b, and fetch as a consumer of longer subjects."""
    js = stage.native("n1").jetstream()
    stage.until(lambda: js.add_stream(name="S", subjects=["a.>"], num_replicas=3), "the stream")
    for _ in range(3):
        js.publish("a.b", b"1")
    js.add_consumer("S", durable_name="c", ack_policy="explicit", filter_subjects=["a.b.c.d", "a.b.c.d.*"])
    consumer = js.pull_subscribe_bind("c", "S")
    messages = stage.within(lambda: consumer.fetch(1, timeout=1), 3.0)
    return f"a consumer of a.b.c.d and a.b.c.d.* got a message on {messages[0].subject}" if messages else None
