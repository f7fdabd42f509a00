"""nats-server before 2.12.6: an answer from an earlier term commits an entry of that term.

Raft commits only entries of the leader's own term by counting (figure 8 of its paper). This is how nats-figure8's bug
shows where followers do not acknowledge what they catch up with. The entry is on a majority here, so nothing is lost.
All that one follower sends is late and in order, as on a connection that stalls.
"""

from raftmon.adapters.nats.group import LAST_DROPPED_INDEX, leader_of, led_term, stream_group, write_unacknowledged
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    title="a late response commits an entry of an earlier term",
    seen=(
        "on the wire, a leader commits an entry of an earlier term while no entry of its own term has reached a "
        "follower"
    ),
    needs="a partition deposes the leader, and it leads again; meanwhile the connection of one follower stalls",
    affected=("nats@2.12.1", "nats@2.10.27", "nats@2.9.10"),
    control=("nats@2.12.6",),
    fixed_in=("2.12.6", "2.14.0"),
    fixed_source="https://github.com/nats-io/nats-server/pull/7955",
    newest_tried="2.15.3",
    sources=("https://raft.github.io/raft.pdf",),
    promise=(
        "Writes are linearizable, and replicated by a variant of Raft. In Raft, a leader counts replicas only for "
        "entries of its own term."
    ),
)
HELD_ACK = """SELECT id FROM messages WHERE grp = ?1 AND kind = 'MsgAppResp' AND source = ?2 AND target = ?3
    AND log_index >= ?4 AND action = 'hold' LIMIT 1"""
CAMPAIGN_AFTER_TERM = (
    "SELECT id FROM messages WHERE grp = ?1 AND kind = 'MsgVote' AND source = ?2 AND term > ?3 LIMIT 1"
)
ANNOUNCED_COMMIT = """SELECT max(commit_index) FROM messages
    WHERE grp = ?1 AND kind = 'MsgHeartbeat' AND source = ?2 AND term > ?3 AND id > ?4"""


def play(stage: Stage) -> str | None:
    """One follower has the leader's last entry, and its answer is late; the leader is deposed, and leads again."""
    for number in range(5):
        stage.write(stage.nodes[0], "x", number)
    group = stream_group(stage)
    leader = leader_of(stage, group)
    follower, other = stage.cluster.others(leader)
    term = led_term(stage, group, leader)

    # Isolate one follower. The remaining one gets a new entry, but its acknowledgement is held back.
    in_group = f'group has "{group}"'
    stage.monitor.add(f"{follower}<->{other} {in_group} drop")
    partition = stage.monitor.add(f"{leader}<->{other} {in_group} drop")
    hold_response = stage.monitor.add(f"{follower}->{leader} {in_group} hold")
    writer = write_unacknowledged(stage, leader)
    index = int(
        stage.until(
            lambda: stage.ask_wire(LAST_DROPPED_INDEX, group, leader), "the leader's last entry on the wire", 5.0
        )
    )
    stage.until(lambda: stage.ask_wire(HELD_ACK, group, follower, leader, index), "the answer that is held", 5.0)

    # Have the leader elected again, and drop all that it replicates in its new term.
    stage.until(lambda: stage.ask_wire(CAMPAIGN_AFTER_TERM, group, other, term), f"a campaign of {other}", 30.0)
    stage.monitor.add(f"{leader}->* (MsgApp or MsgHeartbeat) {in_group} and term > {term} drop")
    stage.monitor.remove(partition)  # its log is behind: it deposes the leader, and can only vote for it
    stage.until(lambda: led_term(stage, group, leader) > term, f"{leader} elected again", 60.0)

    # Deliver the acknowledgement from the old term. It must not commit the entry.
    last_message_id = int(stage.ask_wire("SELECT max(id) FROM messages"))
    if not any(message["rule"] == hold_response for message in stage.monitor.held()):
        raise CouldNotSetUp(f"the connection on which {follower} answered was closed meanwhile")
    stage.monitor.remove(hold_response)  # which delivers the answer

    def newest_commit() -> int | None:
        """Return the highest commit index in the leader's heartbeats since then, or None if it sent none."""
        commit_index = stage.ask_wire(ANNOUNCED_COMMIT, group, leader, term, last_message_id)
        return None if commit_index is None else int(commit_index)

    committed = stage.until_wire(lambda: (newest_commit() or 0) >= index, 5.0)
    writer.join()
    if committed:
        return f"{leader} committed entry {index} of term {term} in a later term, by an answer of then"
    if newest_commit() is None:
        raise CouldNotSetUp(f"{leader} sent no heartbeat after the late answer")
    return None
