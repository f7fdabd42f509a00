"""A user's node for the workload lin-kv of Maelstrom (https://github.com/jepsen-io/maelstrom)."""

from raftmon.adapters.declarations import SearchedSystem, SystemKind

SYSTEMS = {
    "maelstrom": SystemKind(
        "raftmon.adapters.maelstrom.adapter:MaelstromAdapter",
        "your Maelstrom lin-kv node, given with --server",
        server_is_command=True,
        searched=SearchedSystem(crashes=False),
    )
}
