"""etcd."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

_PROMISED = Documented(
    "Strict serializability: operations take effect one after the other, in an order that agrees with real time. "
    "Completed operations are durable.",
    "https://etcd.io/docs/v3.5/learning/api_guarantees/#kv-apis",
)
_SEARCHED = SearchedSystem(
    "raftmon.adapters.etcd.network:EtcdNetwork",
    "raftmon.driver.search.messages.generator:drawn_program",
    # Nothing happens by itself during a schedule. Members change immediately: the check would refuse that for 5 s after
    # a node's start.
    options={"heartbeat_ms": 1000, "election_ms": 10_000, "server_flags": ["--strict-reconfig-check=false"]},
    # etcd executes a forwarded proposal each time it arrives. A second response to a read stops its Raft loop for 1 s.
    never=("MsgProp", "MsgReadIndexResp"),
    timers=False,
    again=10,
)


def _etcd(summary: str, searched: SearchedSystem | None = None, **fixed: bool) -> SystemKind:
    """Return the registry's entry for a variant of etcd. ``fixed`` are keyword arguments for its adapter."""
    return SystemKind(
        "raftmon.adapters.etcd.adapter:EtcdAdapter",
        summary,
        "etcd",
        fixed,
        raft_is_read=True,
        takes_election_ms=True,
        searched=searched,
        promised=_PROMISED,
    )


SYSTEMS = {
    "etcd": _etcd("etcd 3.4 to 3.7", _SEARCHED),
    "etcd-pre-vote": _etcd("etcd with --pre-vote=true", pre_vote=True),
    "etcd-no-pre-vote": _etcd("etcd with --pre-vote=false", pre_vote=False),
}
CODECS = ("raftmon.adapters.etcd.codec:CODEC",)
TRAFFIC = (
    "raftmon.adapters.etcd.traffic:EtcdClientConversation",
    "raftmon.adapters.etcd.traffic:EtcdGatewayConversation",
)
