"""dqlite: SQLite replicated by Raft."""

from raftmon.adapters.declarations import Documented, SearchedSystem, SystemKind

SYSTEMS = {
    "dqlite": SystemKind(
        "raftmon.adapters.dqlite.adapter:DqliteAdapter",
        "dqlite: SQLite replicated by Raft",
        "dqlite",
        raft_is_read=True,
        searched=SearchedSystem("raftmon.adapters.dqlite.network:DqliteNetwork"),
        promised=Documented(
            "Transactions are serializable, but not linearizable: a read-only transaction may miss the last writes.",
            "https://canonical.com/dqlite/docs/explanation/consistency-model",
        ),
    )
}
CODECS = ("raftmon.adapters.dqlite.codec:CODEC",)
