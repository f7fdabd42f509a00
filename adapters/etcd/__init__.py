"""etcd.

Its clients differ in what they may hide from their caller:

- ``client.py`` is for histories. It never repeats a call, and says whether a failed one can have had an effect.
- ``api.py`` sets things up and asks members. It logs in and repeats a refused call. ``request_client.py`` extends it.
- ``scripts/connection.py`` tests the API itself, with the requests of the server's own release and any token.
- ``endpoint.py`` has the JSON gateway, for processes that must do without gRPC's threads.
"""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

_PROMISED = Documented(
    "Strict serializability: operations take effect one after the other, in an order that agrees with real time. "
    "Completed operations are durable.",
    "https://etcd.io/docs/v3.5/learning/api_guarantees/#kv-apis",
)
_SEARCHED = SearchedSystem(
    "raftmon.adapters.etcd.network:EtcdNetwork",
    "raftmon.driver.tools.search.messages.generator:drawn_program",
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
