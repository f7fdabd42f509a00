"""PySyncObj issue 166: a deposed leader's commit index decreases to that of its successor."""

from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="a node's commit index goes back",
    seen="on the wire, a leader commits an entry, and announces an older commit index when it leads again",
    needs="messages that announce the newest commit are lost; the leader is deposed and elected again",
    affected=("pysyncobj@0.3.11",),
    control=("pysyncobj@0.3.12",),
    fixed_in=("0.3.12",),
    fixed_source="https://github.com/bakwc/PySyncObj/pull/168",
    leader="n1",
    report="https://github.com/bakwc/PySyncObj/issues/166",
    newest_tried="0.3.17",
    promise="The library replicates by the Raft protocol, in which what is committed stays so.",
)
HIGHEST_COMMIT_OF_N1 = (
    "SELECT max(commit_index) FROM messages WHERE source = 'n1' AND kind IN ('MsgApp', 'MsgHeartbeat')"
)
OLDER_COMMIT_SENT_TO_N1 = """SELECT id FROM messages
    WHERE target = 'n1' AND kind IN ('MsgApp', 'MsgHeartbeat') AND delivered = 1
    AND term > ?1 AND commit_index < ?2 LIMIT 1"""
FIRST_COMMIT_OF_N1_AFTER_TERM = """SELECT commit_index FROM messages
    WHERE source = 'n1' AND kind IN ('MsgApp', 'MsgHeartbeat') AND term > ?1 ORDER BY id LIMIT 1"""


def play(stage: Stage) -> str | None:
    """Commit a write that only n1 knows, let another node lead with an older commit index, and elect n1 again."""
    stage.write("n1", "x", 1)
    stage.wait(1.0)  # all nodes know that this is committed
    term = stage.term()
    shared_commit = int(stage.ask_wire(HIGHEST_COMMIT_OF_N1))

    # n1 commits a second write, but every message that announces this is dropped.
    stage.monitor.add(f"*->* commit > {shared_commit} drop")
    stage.write("n1", "x", 2)
    committed = int(
        stage.until(lambda: _newer(stage.ask_wire(HIGHEST_COMMIT_OF_N1), shared_commit), "n1 telling of its commit")
    )

    # That includes its heartbeats, so the followers elect a successor, which has the older commit index.
    stage.until(lambda: stage.term() > term, "another term")
    stage.until(
        lambda: stage.ask_wire(OLDER_COMMIT_SENT_TO_N1, term, committed),
        "n1 hearing of an older commit from its successor",
    )

    stage.monitor.add("n2,n3->n1,n2,n3 MsgVote drop")  # now n1 is to lead again
    later_commit = int(stage.until(lambda: stage.ask_wire(FIRST_COMMIT_OF_N1_AFTER_TERM, term), "n1 leading again"))
    if later_commit >= committed:
        return None
    return f"n1 told of commit {committed} in term {term}, and of commit {later_commit} when it led again"


def _newer(commit: int | None, known: int) -> int | None:
    return commit if commit is not None and commit > known else None
