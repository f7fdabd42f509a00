"""PySyncObj pull request 202: after a restart of all nodes, an old log overwrites newer acknowledged writes.

Terms begin again at 0. A node that missed the writes after the restart has the entry with the highest term, so it wins
the election.
"""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="an acknowledged write is overwritten after a restart of all nodes",
    seen="a read misses a write that was acknowledged before it",
    needs="all nodes are restarted, one of them later than the others, and then the leader is killed",
    affected=("pysyncobj@0.3.15",),
    control=("pysyncobj@0.3.17",),
    fixed_in=("0.3.16",),
    fixed_source="https://pypi.org/project/pysyncobj/0.3.16/",
    report="https://github.com/bakwc/PySyncObj/pull/202",
    newest_tried="0.3.17",
    promise="The library replicates by the Raft protocol, in which a committed entry stays in the log.",
)


def play(stage: Stage) -> str | None:
    """Write in a high term, restart n1 and n2, write again, replace their leader by n3, and read at n3."""
    # Each change of the leader raises the term.
    for node in ("n2", "n3", "n2", "n1"):
        stage.hand_over(node)
    stage.write("n1", "x", 1)
    stage.until(lambda: stage.client("n3").read("x") == 1, "that n3 has the write")

    # With the bug, terms begin again at 0, so the newer write gets a lower term.
    stage.cluster.kill(*stage.nodes)
    for node in ("n1", "n2"):
        stage.start(node)
    stage.write("n1", "x", 2)

    # The log of n3 then looks newer. It wins the election, and overwrites that write.
    leader = stage.leader()
    stage.cluster.kill(leader)
    stage.start("n3")
    stage.read("n3", "x")
    return stage.anomaly()
