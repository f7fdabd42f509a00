"""PySyncObj issues 110 and 169: a leader commits entries of earlier terms by counting replicas (Raft's figure 8)."""

import random
import threading

from raftmon.adapters.base import Definite, Indefinite
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="on the wire, the commit index rises to an entry of an earlier term (property commit_own_term)",
    needs="a leader with unreplicated entries, deposed by a forged MsgVote, leads again; its first own entry is lost",
    affected=("pysyncobj@0.3.11",),
    control=("pysyncobj@0.3.17",),
    newest_tried="0.3.17",
    sources=("https://github.com/bakwc/PySyncObj/issues/169",),
    promise=(
        "The library replicates by the Raft protocol, in which a leader counts copies only of entries of its own term."
    ),
)
JOURNAL_GROWTH_SIZES = (
    500,
    900,
    1600,
    2900,
    5200,
    9400,
    17_000,
    30_000,
)  # a journal's file can no more than double for one entry
SIZE = 45_000  # two values are more than PySyncObj sends in one append: the leader's own first entry comes after them
LAST_LARGE_INDEX = "SELECT max(log_index) FROM entries WHERE term = ?1 AND value_size > 40000"
ACKNOWLEDGED = (
    "SELECT id FROM messages WHERE kind = 'MsgAppResp' AND target = ?1 AND log_index >= ?2 AND id > ?3 LIMIT 1"
)
LARGE_ENTRY_COUNT = "SELECT count(DISTINCT log_index) FROM entries WHERE term = ?1 AND value_size > 40000"


def play(stage: Stage) -> str | None:
    """Elect a leader again whose two large entries reached no follower, and replicate only these entries."""
    leader = stage.leader()
    follower, other = stage.cluster.others(leader)
    for size in JOURNAL_GROWTH_SIZES:
        stage.write(leader, "grow", "x" * size)
    term = int(stage.ask_wire("SELECT max(term) FROM messages") or 0)

    # The leader appends two entries that no follower gets. They fill an append, so later entries travel separately.
    drop_appends = stage.monitor.add(f"{leader}->* MsgApp drop")
    writers = [threading.Thread(target=_write, args=(stage, leader, number)) for number in range(2)]
    for writer in writers:
        writer.start()
    stage.until(
        lambda: int(stage.ask_wire(LARGE_ENTRY_COUNT, term) or 0) >= 2, "the leader's large entries on the wire", 10.0
    )
    last_index = int(stage.ask_wire(LAST_LARGE_INDEX, term) or 0)

    # Depose the leader by a forged term. When it is elected again, the entries after those two are dropped.
    stage.monitor.add(f"{leader}->* MsgApp index = {last_index} drop")
    stage.monitor.add(f"{follower},{other}->* MsgVote drop")  # only the old leader can win
    stage.monitor.add(f"{follower}->{leader} forge MsgVote term {term + 10}")
    newer_term_query = "SELECT max(term) FROM messages WHERE kind IN ('MsgApp', 'MsgHeartbeat') AND term > ?1"
    stage.until(lambda: stage.ask_wire(newer_term_query, term + 9), f"{leader} elected again", 20.0)

    # Put the old entries on a bare majority, without any entry of the new term. Raft forbids committing them then.
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    stage.monitor.add(f"{leader}->{other} MsgApp drop")  # an entry that every server has may be committed
    stage.monitor.remove(drop_appends)  # the two entries now reach one follower, in the new term

    violation = stage.until_wire(lambda: stage.violation("commit_own_term"), 6.0)
    for writer in writers:
        writer.join()
    if violation is None and stage.ask_wire(ACKNOWLEDGED, leader, last_index, last_message_id) is None:
        raise CouldNotSetUp(f"no follower acknowledged entry {last_index} to {leader}, which led again")
    return violation


def _write(stage: Stage, node: str, number: int) -> None:
    """Write a large random value, without expecting an acknowledgement."""
    value = "".join(random.Random(number).choices("0123456789abcdef", k=SIZE))
    try:
        stage.client(node, 8.0).write(f"large{number}", value)
    except (Definite, Indefinite):
        return  # expected, because the entries reach no follower for a while
