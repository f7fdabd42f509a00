"""A leader that was cut off and replaced goes on serving reads; a consumer that reads "to the end" gets old values."""

import contextlib
import itertools
from collections.abc import Iterator

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.kafka.logs import state_at
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="a read to the end of a log is stale at a leader that was replaced",
    seen="a read misses a write that was acknowledged before the read began",
    needs="a partition between the leader and the others; clients still reach it",
    affected=("kafka@4.1.1", "kafka@4.0.1"),
    start_timeout_s=180.0,
    options={"reads": "end"},
    control_options={"reads": "log"},
    fixed="a consumer that appends a mark and reads up to it avoids it",
    documented=True,
    newest_tried="4.1.1",
    sources=(  # it mends the new leader's answers; the old one's stay
        "https://cwiki.apache.org/confluence/display/KAFKA/KIP-207%3A+Offsets+returned+by+ListOffsetsResponse+should+be"
        "+monotonically+increasing+even+during+a+partition+leader+change",
    ),
    promise="Nothing. A consumer is given committed records only, but not all that were committed before it asked.",
)
WRITE_S = 40.0
READS = 5
READ_S = 2.0


def play(stage: Stage) -> str | None:
    """The leader is cut off; a write goes to its successor; the old leader is asked for the same key."""
    values = itertools.count(1)  # none twice: a write whose answer was lost may still come
    _write(stage, stage.nodes[0], values)
    old_leader = stage.leader()
    follower = stage.cluster.others(old_leader)[0]
    stage.monitor.add(f"{old_leader}<->{','.join(stage.cluster.others(old_leader))} drop")

    def is_replaced() -> bool:
        state = state_at(stage, follower)
        return state is not None and state.leader > 0 and f"n{state.leader}" != old_leader

    stage.until(is_replaced, f"a successor of {old_leader}")
    _write(stage, follower, values)
    old_state = state_at(stage, old_leader)
    if old_state is None or f"n{old_state.leader}" != old_leader:
        raise CouldNotSetUp(f"{old_leader} knows that it was replaced")

    for _ in range(READS):
        with contextlib.suppress(Definite):  # with reads=log, a read appends a record, which correctly fails here
            stage.client(old_leader, READ_S).read("x")
        if anomaly := stage.anomaly():
            return anomaly
    return None


def _write(stage: Stage, node: str, values: Iterator[int]) -> None:
    """Write the next values through a node until one is acknowledged."""
    client = stage.client(node)

    def try_write() -> bool:
        try:
            client.write("x", next(values))
        except (Definite, Indefinite):
            return False
        return True

    stage.until(try_write, f"a write through {node}", WRITE_S)
