"""nats-server 2.9 refuses its vote to a better log that is shorter: two connected nodes of three elect nobody.

It wants the candidate's last term and its last index to be at least its own; Raft compares the index in one term only.
"""

import contextlib

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.nats.group import leader_of, led_term, stream_group
from raftmon.scenario import Scenario, Stage

SCENARIO = Scenario(
    title="a candidate with a newer log is refused a vote",
    seen=(
        "on the wire, a node refuses its vote to the newer log, and there is no leader although a majority is connected"
    ),
    needs="an old leader with entries that reached no follower; its successor is killed",
    affected=("nats@2.9.10",),
    control=("nats@2.10.27",),
    fixed_in=("2.9.15", "2.10.0"),
    fixed_source="https://github.com/nats-io/nats-server/commit/c5860144777d6fa928370b113c068508828fbccf",
    newest_tried="2.15.3",
    sources=("https://raft.github.io/raft.pdf",),
    promise="Two servers of three are enough to store messages.",
    promise_source=(
        "https://docs.nats.io/running-a-nats-service/configuration/clustering/jetstream_clustering#the-quorum"
    ),
)
LEADER_AFTER_TERM = """SELECT source FROM messages
    WHERE grp = ?1 AND kind IN ('MsgApp', 'MsgHeartbeat') AND term > ?2 ORDER BY id DESC LIMIT 1"""
ACK_OF_LAST_ENTRY = """SELECT id FROM messages
    WHERE grp = ?1 AND kind = 'MsgAppResp' AND source = ?2 AND target = ?3 AND log_index >=
        (SELECT max(last_index) FROM messages WHERE grp = ?1 AND kind = 'MsgApp' AND source = ?3) LIMIT 1"""
VOTE_RESULT = """SELECT CASE WHEN answer.reject THEN ?3 || ' refused its vote in term ' || asked.term || ' to ' || ?2 ||
        ', whose log ends with entry ' || asked.log_index || ' of term ' || asked.log_term ||
        '; its own ends in term ' || ?4 ELSE 'granted' END
    FROM messages AS asked JOIN messages AS answer ON answer.id = (
        SELECT min(id) FROM messages WHERE grp = ?1 AND kind = 'MsgVoteResp' AND source = ?3 AND target = ?2
            AND id > asked.id)
    WHERE asked.grp = ?1 AND asked.kind = 'MsgVote' AND asked.source = ?2 AND asked.target = ?3 AND asked.log_term > ?4
        AND NOT EXISTS (SELECT 1 FROM messages WHERE grp = ?1 AND kind = 'MsgVote' AND source = ?3
            AND term >= asked.term AND id < asked.id)
    ORDER BY asked.id LIMIT 1"""  # a candidate of that term refuses by right


def play(stage: Stage) -> str | None:
    """Check whether an old leader with a longer log votes for a candidate whose log is shorter, but newer."""
    stage.write(stage.nodes[0], "x", 0)
    group = stream_group(stage)
    old_leader = leader_of(stage, group)
    term = led_term(stage, group)
    first, second = stage.cluster.others(old_leader)

    # Isolate the leader, and let its log grow.
    in_group = f'group has "{group}"'
    stage.monitor.add(f"{old_leader}<->{first},{second} (MsgApp or MsgHeartbeat or MsgAppResp) {in_group} drop")
    drop_votes = stage.monitor.add(f"{old_leader}<->{first},{second} (MsgVote or MsgVoteResp) {in_group} drop")
    for number in range(1, 6):
        with contextlib.suppress(Definite, Indefinite):  # these reach nobody
            stage.client(old_leader, 0.4).write("x", number)

    # The other two elect a leader. Its follower gets an entry of the new term, which makes that log the better one.
    new_leader = stage.until(
        lambda: stage.ask_wire(LEADER_AFTER_TERM, group, term), f"another leader than {old_leader}", 20.0
    )
    candidate = second if new_leader == first else first
    stage.until(
        lambda: stage.ask_wire(ACK_OF_LAST_ENTRY, group, candidate, new_leader),
        f"{candidate} having an entry of {new_leader}",
        5.0,
    )

    # Only the candidate and the old leader remain. The query returns "granted", or a description of the refusal.
    stage.cluster.kill(new_leader)
    stage.monitor.remove(drop_votes)
    answer = stage.until(
        lambda: stage.ask_wire(VOTE_RESULT, group, candidate, old_leader, term),
        f"{old_leader} answering {candidate}",
        25.0,
    )
    return None if answer == "granted" else str(answer)
