"""etcd before 3.7: after copied messages, a deposed leader answers a linearizable read with an old value.

The leader's table of pending reads is keyed by the request's context. A copied MsgReadIndex adds a completed request
again, and an old heartbeat response with the same context confirms it. etcd itself sends no message twice. For a case
without copies, see ``etcd-21399``.
"""

from concurrent.futures import ThreadPoolExecutor

from raftmon.scenario import Scenario, Stage

ELECTION_MS = 8000
WAITS_S = 0.3  # the read is pending at the old leader by then
SCENARIO = Scenario(
    seen="a read through the old leader misses a write that was acknowledged before it began",
    needs="not with TCP alone: a read's two messages come twice; a forged MsgTimeoutNow replaces the isolated leader",
    affected=("etcd@3.5.30", "etcd@3.5.16", "etcd@3.4.23"),
    control=("etcd@3.7.4",),
    options={"election_ms": ELECTION_MS},
    formerly=("etcd-20418",),
    newest_tried="3.7.4",
    sources=("https://github.com/etcd-io/etcd/issues/20418",),
    promise="A read returns a value at least as recent as the last write that had completed when it began.",
    promise_source="https://etcd.io/docs/v3.5/learning/api_guarantees/#linearizability",
)


def play(stage: Stage) -> str | None:
    """Read; depose the leader by a forged MsgTimeoutNow; write; read at the old leader; replay the first read."""
    leader = stage.leader(60.0)
    reader, successor = stage.cluster.others(leader)
    stage.client(leader).write("x", 1)

    # The monitor remembers a read's request and its confirmation, and repeats both when the key "go" is written.
    read_messages = f'{reader}->{leader} MsgReadIndex or {successor}->{leader} (MsgHeartbeatResp and not context = "")'
    stage.monitor.add(f'{read_messages} replay when key has "go"')
    stage.client(reader).read("x")

    # Replace the leader without its knowledge, and overwrite x.
    stage.cluster.isolate(leader)
    stage.monitor.add(f"{leader}->{successor} forge MsgTimeoutNow")
    api = stage.etcd(successor)
    stage.until(lambda: api.status()["leader"] == api.status()["member"], f"{successor} leading", 5.0)
    stage.client(successor).write("x", 2)

    # With the bug, the old leader takes the copies for a new confirmation, and answers this read with 1.
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(stage.client(leader, 6.0).read, "x")
        stage.wait(WAITS_S)
        before = stage.delivered()
        stage.client(successor).write("go", 3)  # the trigger
        stage.until(lambda: stage.delivered() >= before + 2, f"the read's two messages coming to {leader} again", 5.0)

    value = reading.exception() or reading.result()  # refused: the read is not answered at all, which is right
    anomaly = stage.anomaly()
    if anomaly is None:
        return None
    return f"{anomaly} ({leader} was cut off and answered {value!r}, {successor} had acknowledged 2)"
