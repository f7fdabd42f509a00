"""A register in memory that can misbehave on request, and a system that stores nothing."""

from raftmon.adapters.declarations import SystemKind

SYSTEMS = {
    "memory": SystemKind(
        "raftmon.adapters.memory.adapter:MemoryAdapter", "an in-memory register that can misbehave on request (--lie)"
    ),
    "nothing": SystemKind(
        "raftmon.adapters.memory.adapter:NothingAdapter", "answers immediately: measures the driver's own overhead"
    ),
}
