"""Apache Kafka with KRaft."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

SYSTEMS = {
    "kafka": SystemKind(
        "raftmon.adapters.kafka.adapter:KafkaAdapter",
        "Apache Kafka 4 with KRaft: logs, and registers on a log",
        "kafka",
        raft_is_read=True,
        searched=SearchedSystem(
            "raftmon.adapters.kafka.network:KafkaNetwork", options={"request_ms": 60_000}, in_order=True
        ),
        promised=Documented(
            "A committed record stays as long as one replica that is in sync is alive.",
            "https://kafka.apache.org/41/design/design/#replication",
        ),
    )
}
CODECS = ("raftmon.adapters.kafka.codec:CODEC",)
TRAFFIC = ("raftmon.adapters.kafka.traffic:KafkaConversation",)
