"""A key-value server on HashiCorp's Raft library."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

SYSTEMS = {
    "hashicorp-raft": SystemKind(
        "raftmon.adapters.hashicorp.adapter:HashicorpRaftAdapter",
        "a key-value server on hashicorp/raft",
        "hashicorp-raft",
        raft_is_read=True,
        searched=SearchedSystem(
            "raftmon.driver.testing.stepping.spliced_network:InOrderNetwork",
            options={"heartbeat_ms": 4000, "election_ms": 4000},
            in_order=True,
        ),
        promised=Documented(
            "An entry is committed once a majority has stored it. What reads see is left to the program; here they go "
            "through the log.",
            "https://github.com/hashicorp/raft/blob/main/docs/README.md#terminology",
        ),
    )
}
CODECS = ("raftmon.adapters.hashicorp.codec:CODEC",)
