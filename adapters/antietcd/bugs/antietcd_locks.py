"""antietcd's nodes exit with "BUG: revision N not locked" after a leader change, until no quorum is left.

A leader change empties every node's table of locks. A running transaction then releases a lock that does not exist, and
the exception ends the node.
"""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    seen="up to all three nodes exit with: BUG: revision N not locked",
    needs="transactions are under way while the leader changes",
    affected=("antietcd@1.3.1",),
    options={"stale_read": False},
    control_options={"use_locks": False},
    fixed="use_locks=0 avoids it, and then transactions may read what is not committed",
    found_with_raftmon=True,
    newest_tried="1.3.1",
    sources=(
        "https://git.yourcmc.ru/vitalif/antietcd/src/branch/master/antilocker.js",
        "https://git.yourcmc.ru/vitalif/antietcd/src/branch/master/anticluster.js",
    ),
    promise="Locks isolate transactions (use_locks, on by default); nodes stay available while a majority runs.",
    promise_source="https://git.yourcmc.ru/vitalif/antietcd#consistency",
)


def play(stage: Stage) -> str | None:
    """Kill the leader and partition the cluster while clients work, and return the errors of nodes that exited."""
    stage.work_under("kill-leader@3s..6s,halves@11s..16s", 24.0)
    errors = [error for node in stage.nodes if (error := stage.ended(node)) is not None]
    return "; ".join(errors) or None
