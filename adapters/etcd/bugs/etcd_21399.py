"""etcd pull request 21399: a repeated MsgReadIndex makes a deposed leader answer a read with an old value.

A node that waits 500 ms for its read index asks again, and an affected version uses the same ID. If the second request
is late, the leader treats it as new, and an old heartbeat response with this ID as its confirmation. This also confirms
all reads that were waiting before. Unlike in ``etcd-copied-read``, no message is copied: three are only late.
A forged MsgTimeoutNow elects the successor while the old leader, with a timeout of 8 s, still trusts its quorum.
"""

from concurrent.futures import ThreadPoolExecutor

from raftmon.adapters.base import Definite, Indefinite
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    seen="a read through the old leader misses a write that was acknowledged before it began",
    needs="three messages of a read are late; the leader is cut off; a forged MsgTimeoutNow replaces it",
    affected=("etcd@3.5.16", "etcd@3.4.23", "etcd@3.5.1"),
    control=("etcd@3.5.30",),
    options={"election_ms": 8000},
    leader="n1",
    newest_tried="3.7.4",
    sources=("https://github.com/etcd-io/etcd/pull/21399",),
    promise="A read returns a value at least as recent as the last write that had completed when it began.",
    promise_source="https://etcd.io/docs/v3.5/learning/api_guarantees/#linearizability",
)


def play(stage: Stage) -> str | None:
    """Read at n2, which asks n1 twice; isolate n1; write at n3; read at n1; deliver the late messages to n1."""

    def is_held(kind: str) -> bool:
        return any(message["kind"] == kind for message in stage.monitor.held())

    stage.client("n1").write("x", 1)
    stage.until(lambda: stage.etcd("n3").get("x", serializable=True), "n3 having x, so that it can be elected")

    # Keep two messages of one read for later: n3's confirmation that n1 leads, and the retry that n2 sends because its
    # response is late.
    hold_confirmation = stage.monitor.add('n3->n1 (MsgHeartbeatResp and not context = "") hold')
    hold_response = stage.monitor.add("n1->n2 MsgReadIndexResp hold")
    with ThreadPoolExecutor() as pool:
        first_read = pool.submit(stage.client("n2").read, "x")
        stage.until(
            lambda: is_held("MsgReadIndexResp") and is_held("MsgHeartbeatResp"), "n1's answer to n2's request", 5.0
        )
        hold_retry = stage.monitor.add("n2->n1 MsgReadIndex hold")
        stage.until(lambda: is_held("MsgReadIndex"), "n2 asking again", 5.0)
        stage.monitor.remove(hold_response)
        first_read.result()

        # Replace n1 without its knowledge, and overwrite x.
        stage.cluster.isolate("n1")
        stage.monitor.add("n1->n3 forge MsgTimeoutNow")
        successor = stage.etcd("n3")
        stage.until(lambda: successor.status()["leader"] == successor.status()["member"], "n3 leading", 5.0)
        stage.client("n3").write("x", 2)

        # With the bug, n1 takes the two old messages for a new confirmation, and answers this read with 1.
        reading = pool.submit(stage.client("n1", 3.0).read, "x")
        stage.wait(0.3)  # the read is pending at n1 by then
        before = stage.delivered()
        stage.monitor.remove(hold_retry)
        stage.monitor.remove(hold_confirmation)
        stage.until(lambda: stage.delivered() >= before + 2, "the late messages coming to n1", 5.0)
        try:
            reading.result()
        except (Definite, Indefinite):  # without a confirmation, there is no response
            return None

    return stage.anomaly()
