"""PySyncObj issues 84 and 201: nodes do not store their term, so it begins again after a restart."""

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="on the wire, a node is in an earlier term after the restart (property term_remembered)",
    needs="all nodes restart at once, after a forged MsgVote raised the term",
    affected=("pysyncobj@0.3.11",),
    control=("pysyncobj@0.3.17",),
    newest_tried="0.3.17",
    sources=("https://github.com/bakwc/PySyncObj/issues/201",),
    promise="The library replicates by the Raft protocol, in which a node remembers its term across a restart.",
)
TERM = 20


def play(stage: Stage) -> str | None:
    """Raise the term to at least 20 by a forged vote request, restart all nodes, and check their terms."""
    leader = stage.leader()
    stage.write(leader, "x", 0)
    stage.monitor.add(f"{stage.cluster.others(leader)[0]}->{leader} forge MsgVote term {TERM}")
    newest = "SELECT max(term) FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND ?1 <= term"
    if stage.until_wire(lambda: stage.ask_wire(newest, TERM), 20.0) is None:
        raise CouldNotSetUp(f"no leader of a term beyond {TERM} within 20 s")
    stage.write(stage.leader(), "x", 1)
    stage.cluster.restart(*stage.nodes)
    stage.cluster.wait_healthy()
    stage.write(stage.nodes[0], "x", 2)
    return stage.until_wire(lambda: stage.violation("term_remembered"), 2.0)
