"""Consul's servers, and the traffic of their clients."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

SYSTEMS = {
    "consul": SystemKind(
        "raftmon.adapters.consul.adapter:ConsulAdapter",
        "Consul's key-value store",
        "consul",
        raft_is_read=True,
        searched=SearchedSystem("raftmon.driver.testing.stepping.spliced_network:InOrderNetwork", in_order=True),
        promised=Documented(
            "Writes, and reads that ask a quorum (reads=consistent), are linearizable. Other reads may be stale for "
            "a short time after a leader change.",
            "https://developer.hashicorp.com/consul/api-docs/features/consistency",
        ),
    )
}
CODECS = ("raftmon.adapters.consul.codec:CODEC",)
TRAFFIC = ("raftmon.adapters.consul.traffic:ConsulConversation",)
