"""ZooKeeper."""

from raftmon.adapters.declarations import Documented, SystemKind

SYSTEMS = {
    "zookeeper": SystemKind(
        "raftmon.adapters.zookeeper.adapter:ZooKeeperAdapter",
        "ZooKeeper 3.8, replicated by Zab",
        "zookeeper",
        raft_is_read=True,
        protocol="Zab",
        promised=Documented(
            "Updates take effect in one order, and persist. A read may be stale. A sync before it, as here, makes "
            "that rare but does not exclude it, because a sync asks no quorum.",
            "https://github.com/apache/zookeeper/blob/release-3.9.3/zookeeper-docs/src/main/resources/markdown/"
            "zookeeperInternals.md#L278",
            stale_reads=True,
        ),
    )
}
CODECS = ("raftmon.adapters.zookeeper.codec:QUORUM", "raftmon.adapters.zookeeper.codec:ELECTION")
TRAFFIC = ("raftmon.adapters.zookeeper.traffic:ZooKeeperConversation",)
