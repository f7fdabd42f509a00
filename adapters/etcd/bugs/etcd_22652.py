"""etcd pull request 22652: a leader that removed itself answers linearizable reads from its own, old store.

The removal leaves a single voter. The leader treats itself as this voter, and answers reads without a quorum until it
exits, 1 s later. Late responses of the other member keep it from stepping down before.
"""

import contextlib
import time

from raftmon.adapters.base import Definite, Indefinite
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="a linearizable read misses a write that was acknowledged before it began",
    needs="a leader whose answers come late removes itself from a cluster of two, and is cut off",
    affected=("etcd@3.5.30",),
    control=("etcd@3.5.36",),
    nodes=2,
    leader="n1",
    alone=True,
    options={"heartbeat_ms": 20, "election_ms": 200},
    fixed="3.6.17 has the bug",
    newest_tried="3.6.17",
    promise="A read returns a value at least as recent as the last write that had completed when it began.",
    promise_source="https://etcd.io/docs/v3.5/learning/api_guarantees/#linearizability",
)
CONNECTED_S = 6.0  # etcd changes its members only once all have been connected for 5 s
LATE_MS = 700  # less than the second for which a removed member still serves


def play(stage: Stage) -> str | None:
    """Try to get a stale read from n1, a leader that has removed itself from a cluster of two and will soon exit."""
    old_client = stage.client("n1", timeout_s=2.0)
    new_client = stage.client("n2", timeout_s=2.0)
    stage.write("n1", "x", 1)
    old_client.read("x")
    new_client.read("x")  # both clients are connected by now
    stage.wait(CONNECTED_S)  # etcd changes its members only after all were connected for a while
    successor = stage.etcd("n2")
    successor.status()  # connects now, because time is short later
    index = stage.etcd("n1").status()["index"]

    # Delayed responses of n2 keep arriving after the link is cut, so that n1 does not step down.
    _ramp_up_delay(stage)

    # n1 removes itself. Hold back the news that this is committed, so that n2 does not take over yet.
    stage.monitor.add(f"n1->n2 MsgApp commit > {index} drop")  # the next entry is the removal
    removal = stage.monitor.add(f"n1->n2 MsgHeartbeat commit > {index} hold")
    old_leader = stage.inner.topology.host("n1")
    stage.inner.adapter.remove_member(old_leader, old_leader, 5.0)  # type: ignore[attr-defined]
    removed_at = time.monotonic()
    stage.until(stage.monitor.held, "n1 telling that its removal is committed", 5.0)

    # Behind a cut link, n2 learns that it is the only member, becomes the leader, and overwrites x.
    stage.cluster.cut("n1", "n2")
    stage.monitor.release(removal)  # released messages arrive although the link is cut
    stage.until(lambda: successor.status()["leader"] == successor.status()["member"], "n2 leading alone", 5.0)
    new_client.write("x", 2)

    # With the bug, n1 answers without a quorum, and returns the old value.
    elapsed_ms = (time.monotonic() - removed_at) * 1000
    with contextlib.suppress(Definite, Indefinite):  # no answer, as it should be
        old_client.read("x")

    anomaly = stage.anomaly()
    if anomaly is None and elapsed_ms > LATE_MS:
        raise CouldNotSetUp(f"n1 was read {elapsed_ms:.0f} ms after its removal, and may step down after {LATE_MS} ms")
    return anomaly


def _ramp_up_delay(stage: Stage) -> None:
    """Delay n2's messages to n1 more and more. With the full delay at once, n1 would hear nothing for too long."""
    previous_rule = None
    for late_ms in range(100, LATE_MS + 1, 100):
        rule = stage.monitor.add(f"n2->n1 term > 0 delay {late_ms}ms")
        if previous_rule is not None:
            stage.monitor.remove(previous_rule)
        previous_rule = rule
        stage.wait(0.3)
