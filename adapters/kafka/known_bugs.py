"""The known bugs of Kafka that runs and searches recognize."""

from raftmon.driver.analysis.anomalies.known_bugs import CLIENT_CHECKERS, KnownBug, Precondition, Signature

KNOWN_BUGS = (
    KnownBug(
        "https://github.com/confluentinc/librdkafka/issues/5423",
        name="kafka-late-commit",
        title="records of an aborted transaction are read",
        since="4.0",
        newest_affected="4.1.1",
        remedy="use Kafka's own client",
        signature=Signature(("kafka",), ("aborted-read",)),
    ),
    KnownBug(
        "https://jack-vanlightly.com/blog/2023/8/17/kafka-kip-966-fixing-the-last-replica-standing-issue",
        name="kafka-last-replica",
        title="one node's power cut loses records that three nodes had",
        since="4.0",
        fixed_in=("4.1.0",),
        fixed_source="https://github.com/apache/kafka/blob/ae2dbdec9119943e4682984dcfbc6ba2f62708f9/docs/operations/eligible-leader-replicas.md",
        after=[Precondition.POWER_CUT],
        signature=Signature(("kafka", *CLIENT_CHECKERS)),
    ),
    KnownBug(
        "",
        name="kafka-power-cut",
        title="records that all nodes acknowledged are lost in a power cut",
        since="4.0",
        newest_affected="4.1.1",
        remedy="configure log.flush.interval.messages=1",
        after=[Precondition.POWER_CUT],
        signature=Signature(("kafka", *CLIENT_CHECKERS)),
    ),
)
