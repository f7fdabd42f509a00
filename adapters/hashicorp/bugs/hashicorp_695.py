"""hashicorp/raft issue 695: two nodes store different entries at one index and term.

Heartbeats are handled outside the main loop. A new leader's heartbeat raises the old leader's term while its loop
sleeps. If a client's write wakes the loop first, the write is logged in the new leader's term.
"""

import contextlib

from raftmon.adapters.base import Definite, Indefinite
from raftmon.scenario import CouldNotSetUp, Scenario, Stage
from raftmon.setup.errors import RaftmonError

SCENARIO = Scenario(
    system="hashicorp-raft",
    title="two nodes store different entries at one index and term",
    seen="two nodes' logs differ in an entry of one index and term; reads return a different value under each leader",
    needs=(
        "the connections of two leaders stall: the old leader gets only a heartbeat of the new one, and then clients "
        "write to it"
    ),
    affected=("hashicorp-raft@1.8.0", "hashicorp-raft@1.1.2"),
    control=("hashicorp-raft@1.8.0",),
    control_options={"heartbeats_in_loop": True},
    fixed="a transport that leaves heartbeats to the main loop avoids it",
    nodes=5,
    leader="n1",
    report="https://github.com/hashicorp/raft/issues/695",
    proposed_fix="https://github.com/hashicorp/raft/pull/701",
    newest_tried="1.8.0",
    promise=(
        "An entry is committed once its leader has stored it on a majority of the nodes; from then on it can "
        "safely be applied."
    ),
)
BEATEN = "SELECT max(id) FROM messages WHERE kind = 'MsgHeartbeatResp' AND source = 'n1' AND target = 'n2'"
ROUNDS = 3
NEWEST = 200


def play(stage: Stage) -> str | None:
    """Let only a heartbeat tell n1 of n2's election, write to n1, and compare the nodes' logs.

    This is a race in n1, so there are up to three attempts. If the logs differ, x is read with each leader.
    """
    stage.cluster.kill("n5")  # n5 gets its log from a later leader
    stage.write("n1", "y", 0)
    for number in range(1, ROUNDS + 1):
        _make_leader(stage, "n1")
        _elect_behind_leaders_back(stage, number)
        difference = stage.until_wire(lambda: _difference(stage), 3.0)
        if difference is not None:
            break
    else:
        return None

    stage.cluster.start("n5")
    stage.cluster.wait_healthy()
    for leader in ("n2", "n1", "n2"):
        _make_leader(stage, leader)
        stage.read(leader, "x")
    anomaly = stage.anomaly()
    return f"{difference}; {anomaly}" if anomaly else difference


def _elect_behind_leaders_back(stage: Stage, number: int) -> None:
    """Elect n2 while only its heartbeat reaches n1, write through n1, and deliver the late messages."""
    client = stage.client("n1", 1.0)
    client.write("x", 2 * number)
    last_response_id = stage.ask_wire(BEATEN) or 0

    # Keep a transfer's MsgTimeoutNow, to start n2's election later, when all news of it to n1 is held.
    hold_transfer = stage.monitor.add("n1->n2 MsgTimeoutNow hold")
    _hand_over(stage, "n1", "n2")  # n1 aborts this after its election timeout, and still leads
    stalled = [stage.monitor.add(line) for line in ("n1->* MsgApp hold", "n2->n1 MsgVote hold", "n2->n1 MsgApp hold")]
    hold_heartbeats = stage.monitor.add("n2->n1 MsgHeartbeat hold")
    stage.monitor.release(hold_transfer)  # n2 campaigns in the next term, and n3 and n4 vote for it
    stage.until(
        lambda: any(message["rule"] == hold_heartbeats for message in stage.monitor.held()),
        "a heartbeat of n2, elected",
        5.0,
    )

    # The heartbeat raises n1's term. With the bug, n1 still accepts a write, and logs it in n2's term.
    stage.monitor.release(hold_heartbeats)
    stage.wait(0.02)  # n1 has handled the heartbeat, but its loop still sleeps
    with contextlib.suppress(Definite, Indefinite):
        client.write("x", 2 * number + 1)
    if stage.until_wire(lambda: int(stage.ask_wire(BEATEN) or 0) > last_response_id) is None:
        raise CouldNotSetUp("n1 did not answer the heartbeat of n2")

    for rule in (*stalled, hold_heartbeats, hold_transfer):
        stage.monitor.remove(rule)
    stage.write("n2", "y", number)


def _make_leader(stage: Stage, node: str) -> None:
    def leads() -> bool:
        leader = stage.inner.leader()
        if leader is not None and leader != node:
            _hand_over(stage, leader, node)
        return leader == node

    stage.until(leads, f"{node} leading")


def _hand_over(stage: Stage, leader: str, to: str) -> None:
    hosts = stage.inner.topology
    with contextlib.suppress(RaftmonError):  # the transfer failed
        stage.inner.adapter.move_leader(hosts.host(leader), hosts.host(to), 10.0)  # type: ignore[attr-defined]


def _difference(stage: Stage) -> str | None:
    """Describe the first index and term at which the living nodes' logs hold different entries, if any."""
    entries: dict[tuple[int, int], dict[str, str]] = {}
    for node in ("n1", "n2", "n3", "n4"):
        for entry in stage.inner.adapter.log(stage.inner.topology.host(node), NEWEST, 5.0):  # type: ignore[attr-defined]
            data_by_node = entries.setdefault((entry["index"], entry["term"]), {})
            data_by_node[node] = entry["data"] or entry["type"]

    for (index, term), data_by_node in sorted(entries.items()):
        if len(set(data_by_node.values())) > 1:
            stored = ", ".join(f"{node} has {data}" for node, data in data_by_node.items())
            return f"entry {index} of term {term} differs: {stored}"
    return None
