"""KAFKA-19163: a group whose only offsets are those of an open transaction is deleted, and the commit is lost."""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="offsets that a transaction committed are gone",
    seen="the commit succeeds, and the group has no offset",
    needs="no fault: the broker looks for expired offsets while a group's first transaction is open",
    affected=("kafka@4.0.0",),
    control=("kafka@4.1.1",),
    options={"extra": "offsets.retention.check.interval.ms=1000"},
    fixed_in=("4.0.1", "4.1.0"),
    fixed_source="https://github.com/apache/kafka/pull/19496",
    report="https://issues.apache.org/jira/browse/KAFKA-19163",
    newest_tried="4.1.1",
    promise="Offsets that are sent to a transaction are committed if the transaction is committed.",
    promise_source="https://kafka.apache.org/41/javadoc/org/apache/kafka/clients/producer/KafkaProducer.html",
)


def play(stage: Stage) -> str | None:
    """Send an offset to a transaction, leave it open for 5 s, commit it, and read the group's offset."""
    kafka = stage.native("n1")
    producer = kafka.producer(transactional_id="t")
    consumer = kafka.consumer("group")
    partition = kafka.module.TopicPartition

    producer.init_transactions(30)
    producer.begin_transaction()
    producer.send_offsets_to_transaction([partition("k0", 0, 5)], consumer.consumer_group_metadata(), 30)
    stage.wait(5.0)  # every second, the broker deletes groups without offsets, and with the bug this one too
    producer.commit_transaction(30)

    has_offset = stage.within(lambda: consumer.committed([partition("k0", 0)], 10)[0].offset == 5, 10.0)
    return None if has_offset else "a transaction committed the offset 5, and the group has none"
