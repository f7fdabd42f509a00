"""What the clients counted while they worked: ``clients`` of ``results.json``."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(slots=True)
class NodeCounts:
    """The results of one node's clients since the start. ``last_ok_ns`` is 0 if no operation has succeeded yet.

    ``conflicts`` are those of ``fail`` that the node has served, such as a refused compare-and-set.
    """

    ok: int = 0
    fail: int = 0
    info: int = 0
    last_ok_ns: int = 0
    conflicts: int = 0

    def add(self, other: NodeCounts) -> None:
        """Add the results of other clients of this node."""
        self.ok += other.ok
        self.fail += other.fail
        self.conflicts += other.conflicts
        self.info += other.info
        self.last_ok_ns = max(self.last_ok_ns, other.last_ok_ns)


@dataclass(slots=True)
class FleetStats:
    """Operation counts, throughput and latencies of all clients.

    ``ok_per_s``, ``p50_ms`` and ``p99_ms`` cover the last report of each client host (about 0.5 s). All other fields
    cover the whole run. Latencies are those of ok operations, in ms; None if there were none. ``raised`` is the first
    unexpected exception of an adapter, with its source location.

    At a fixed rate, latencies count from the planned start. ``unsent`` counts the operations that were still waiting
    for their client at the end.
    """

    ok: int = 0
    fail: int = 0
    info: int = 0
    ok_per_s: float = 0.0
    p50_ms: float | None = None
    p99_ms: float | None = None
    all_p50_ms: float | None = None
    all_p99_ms: float | None = None
    nodes: dict[str, NodeCounts] = field(default_factory=dict)
    open: int = 0
    raised: str = ""
    unsent: int = 0
    conflicts: int = 0
