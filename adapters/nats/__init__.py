"""nats-server with JetStream."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

_JETSTREAM = "https://docs.nats.io/nats-concepts/jetstream#persistent-and-consistent-distributed-storage"

SYSTEMS = {
    "nats": SystemKind(
        "raftmon.adapters.nats.adapter:NatsAdapter",
        "a key-value bucket of NATS JetStream",
        "nats",
        raft_is_read=True,
        searched=SearchedSystem(
            "raftmon.adapters.nats.network:NatsNetwork", "raftmon.driver.tools.search.messages.generator:drawn_writes"
        ),
        promised=Documented(
            "Writes are linearizable, reads may miss the last ones. Data is synced every two minutes: if several "
            "servers lose power, acknowledged writes may be lost.",
            _JETSTREAM,
            stale_reads=True,
        ),
        recommended=Documented(
            "Writes are linearizable, and on disk before they are acknowledged. Reads may miss the last ones.",
            _JETSTREAM,
            ("sync_interval=always",),
            "2.10",
        ),
    )
}
CODECS = ("raftmon.adapters.nats.codec:CODEC",)
TRAFFIC = ("raftmon.adapters.nats.traffic:NatsConversation",)
