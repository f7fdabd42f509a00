"""etcd issue 13766: a member's revision and data differ from the others' after it was killed under load."""

import time

from raftmon.adapters.etcd.members import compare_revisions, writers
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    seen="one member's revision differs from the others' at the same applied index",
    needs="a member is repeatedly killed while it catches up",
    affected=("etcd@3.5.1",),
    control=("etcd@3.5.16",),
    options={"snapshot_count": 100, "server_flags": ["--backend-batch-interval=1ms"]},
    alone=True,
    peers="silence",  # with resets, 64 kills did not show the bug
    newest_tried="3.5.16",
    promise="All operations on keys take effect in one total order, given by the store's revision.",
    promise_source="https://etcd.io/docs/v3.5/learning/api_guarantees/#strict-serializability",
)
ROUNDS = 8
KILLS = 4
WRITERS = 16
BEHIND = 300


def play(stage: Stage) -> str | None:
    """Kill a follower four times per round, each time while it catches up. Compare the members after each round."""
    leader = stage.leader()
    victim = stage.cluster.others(leader)[0]
    with writers(stage, leader, WRITERS) as writing:
        for number in range(1, ROUNDS + 1):
            writing.set()
            for _ in range(KILLS):
                _kill_as_it_catches_up(stage, victim)
            writing.clear()
            stage.cluster.wait_healthy(60.0)
            difference = compare_revisions(stage)
            if difference is not None:
                return f"after {number * KILLS} kills of {victim}, with nothing in flight: {difference}"
    return None


def _kill_as_it_catches_up(stage: Stage, victim: str) -> None:
    """Kill the member, restart it when it is behind, kill it while it catches up, and restart it."""
    stage.cluster.kill(victim)
    stage.wait(0.8)

    # The trigger fires when the messages show that the member is catching up.
    trigger = stage.inner.arm(f"{victim} is catching up by {BEHIND}")
    stage.cluster.start(victim)
    deadline = time.monotonic() + 5.0
    while stage.inner.armed(trigger)["state"] == "waiting" and time.monotonic() < deadline:
        time.sleep(0.002)

    stage.cluster.kill(victim)
    stage.cluster.start(victim)
    stage.wait(0.3)
