"""nats-server before 2.12.6: a leader commits entries of earlier terms by counting (Raft's figure 8).

It counts answers by index, and keeps the counts of an earlier leadership, so an entry of that time is committed as soon
as a quorum has it. From 2.11.5 on followers do not acknowledge what they catch up with: see nats-late-ack.
"""

from raftmon.adapters.nats.group import LAST_DROPPED_INDEX, leader_of, led_term, stream_group, write_unacknowledged
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="on the wire, the commit index rises to an entry of an earlier term (property commit_own_term)",
    needs="a leader whose last entry reached no follower leads again, and its first own entry is lost",
    affected=("nats@2.10.27", "nats@2.9.10"),
    why_no_control="from 2.11.5 on it cannot be triggered this way: nats-late-ack has a control",
    newest_tried="2.10.27",
    sources=("https://raft.github.io/raft.pdf",),
    promise=(
        "Writes are linearizable, and replicated by a variant of Raft. In Raft, a leader counts replicas only for "
        "entries of its own term."
    ),
)
ACKNOWLEDGED = """SELECT id FROM messages WHERE grp = ?1 AND kind = 'MsgAppResp' AND target = ?2 AND NOT reject
    AND log_index >= ?3 AND id > ?4 LIMIT 1"""


def play(stage: Stage) -> str | None:
    """An entry stays on the leader; it is deposed and leads again; one follower gets that entry and no newer one."""
    for number in range(5):
        stage.write(stage.nodes[0], "x", number)
    group = stream_group(stage)
    leader = leader_of(stage, group)
    follower, other = stage.cluster.others(leader)
    term = led_term(stage, group, leader)

    # The leader appends an entry that no follower gets.
    in_group = f'group has "{group}"'
    drop_appends = stage.monitor.add(f"{leader}->* MsgApp {in_group} drop")
    writer = write_unacknowledged(stage, leader)
    index = stage.until(
        lambda: stage.ask_wire(LAST_DROPPED_INDEX, group, leader), "the leader's last entry on the wire", 5.0
    )

    # Without heartbeats the followers start elections, which the same leader wins in a later term.
    stage.monitor.add(f"{follower}<->{other} MsgVote {in_group} drop")  # nobody but the old leader can win
    stage.monitor.add(f"{leader}->* MsgApp {in_group} and index >= {index} drop")  # what follows the old entry is lost
    drop_heartbeats = stage.monitor.add(f"{leader}->* MsgHeartbeat {in_group} drop")
    stage.until(lambda: led_term(stage, group, leader) > term, f"{leader} elected again", 40.0)

    # Put the old entry on a bare majority, without any entry of the new term. Raft forbids committing it then.
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    stage.monitor.add(f"{leader}->{other} MsgApp {in_group} drop")  # an entry that every server has may be committed
    stage.monitor.remove(drop_heartbeats)
    stage.monitor.remove(drop_appends)  # one follower now catches up with the old entry, and gets no further

    violation = stage.until_wire(lambda: stage.violation("commit_own_term"), 8.0)
    writer.join()
    if violation is None and stage.ask_wire(ACKNOWLEDGED, group, leader, index, last_message_id) is None:
        raise CouldNotSetUp(f"no follower acknowledged entry {index} to {leader}, which led again")
    return violation
