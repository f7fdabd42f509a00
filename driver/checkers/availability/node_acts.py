"""Determines when the user's rules killed or paused nodes, like a fault."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from raftmon.monitor.stored_counters import NodeActRow


def group_node_acts(counters: Mapping[str, Any]) -> dict[tuple[str, str, str], list[NodeActRow]]:
    """Return the signals of rules by (rule, what, node). A long series may lack all but its first and last signal."""
    series: defaultdict[tuple[str, str, str], list[NodeActRow]] = defaultdict(list)
    for act in counters.get("node_acts") or ():
        series[act["rule"], act["what"], act["node"]].append(act)
    return dict(series)


def list_node_acts(counters: Mapping[str, Any], ended_ns: int | None = None) -> list[dict[str, Any]]:
    """Return the kills and pauses by rules, as rows like those of faults. ``what`` is ``killed`` or ``paused``.

    Repeated acts of one rule on one node are one row. ``ended_ns`` is when the run restarted or resumed the nodes.
    """
    times_ns = {key: [act["done_ns"] for act in acts] for key, acts in group_node_acts(counters).items()}
    rows = []
    for (rule, what, node), acted_ns in times_ns.items():
        if what not in ("killed", "paused"):
            continue

        resumed_ns = max(times_ns.get((rule, "resumed", node), [0]))
        was_resumed = what == "paused" and resumed_ns > acted_ns[-1]
        rows.append(
            {
                "name": f"rule {rule}",
                "what": what,
                "did": f"rule {rule} {what} {node}",
                "start_ns": acted_ns[0],
                "stop_ns": resumed_ns if was_resumed else ended_ns,
                "nodes": [node],
                "links": [],
            }
        )
    return rows
