"""hashicorp/raft issue 606: a follower rejects the pre-vote of the node that it regards as the leader.

The follower's reason is that there is a leader, which is the candidate itself. A leader that briefly lost its followers
therefore cannot be elected again.
"""

from functools import partial

from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    system="hashicorp-raft",
    title="a node is refused a pre-vote because of itself",
    seen="on the wire, a follower refuses the pre-vote of the last leader that it heard",
    needs="a leader whose heartbeats are late steps down, and asks for votes before its follower does",
    affected=("hashicorp-raft@1.7.0",),
    control=("hashicorp-raft@1.7.2",),
    fixed_in=("1.7.1",),
    fixed_source="https://github.com/hashicorp/raft/pull/605",
    leader="n1",
    alone=True,
    report="https://github.com/hashicorp/raft/issues/606",
    newest_tried="1.7.2",
    promise="A follower refuses a pre-vote if another node than the candidate is the leader.",
    promise_source="https://github.com/hashicorp/raft/pull/605",
)
ASKED = "SELECT id FROM messages WHERE kind = 'MsgPreVote' AND source = 'n1' AND target = 'n2' AND id > ?1"
ANSWER = "SELECT 1 + reject FROM messages WHERE kind = 'MsgPreVoteResp' AND source = 'n2' AND id > ?1"
NEWEST = "SELECT max(id) FROM messages"
ROUNDS = 8


def play(stage: Stage) -> str | None:
    """Kill n3, hold n1's heartbeats until n1 steps down, deliver them, and check n2's response to n1's pre-vote."""
    stage.write("n1", "x", 0)
    stage.cluster.kill("n3")
    for _ in range(ROUNDS):
        stage.hand_over("n1")
        stage.write("n1", "x", 1)
        rules = [stage.monitor.add(f"n1->n2 {kind} hold") for kind in ("MsgHeartbeat", "MsgApp")]
        stage.until(lambda: not stage.leads("n1"), "that n1 steps down", 20.0)

        # The late heartbeats make n2 regard n1 as the leader, just when n1 asks for a pre-vote.
        last_message_id = stage.ask_wire(NEWEST)
        for rule in rules:
            stage.monitor.remove(rule)
        request_id = stage.until_wire(partial(stage.ask_wire, ASKED, last_message_id), 4.0)
        if request_id is None:
            continue  # n2 campaigned first
        answer = stage.until_wire(partial(stage.ask_wire, ANSWER, request_id), 3.0)
        if answer is not None:
            # ANSWER adds 1 to ``reject``, so that a granted pre-vote ends the waiting, too.
            return "n2 refuses the pre-vote of n1, the last leader that it heard" if answer == 2 else None
    raise CouldNotSetUp(f"n2 asked for votes before n1 in each of {ROUNDS} rounds")
