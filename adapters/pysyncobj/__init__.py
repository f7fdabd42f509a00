"""PySyncObj, a Raft library for Python."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

SYSTEMS = {
    "pysyncobj": SystemKind(
        "raftmon.adapters.pysyncobj.adapter:PySyncObjAdapter",
        "a register on the Raft library PySyncObj",
        "pysyncobj",
        raft_is_read=True,
        server_is_library=True,
        searched=SearchedSystem(
            options={"heartbeat_ms": 500, "election_min_ms": 4000, "election_max_ms": 6000, "fallback_ms": 20_000},
            never=("MsgProp",),
        ),
        promised=Documented(
            "Replication by the Raft protocol. No consistency model is named.", "https://github.com/bakwc/PySyncObj"
        ),
    )
}
CODECS = ("raftmon.adapters.pysyncobj.codec:CODEC",)
