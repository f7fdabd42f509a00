"""nats-server 2.9 does not sync its term and vote before it answers: after a power cut a node votes again in that term.

All that is older was written to the disk by the operating system, as it does every 30 s: only the vote is lost.
"""

import contextlib
import os

from raftmon.adapters.nats.group import leader_of, led_term, step_down, stream_group
from raftmon.scenario import CouldNotSetUp, Scenario, Stage

SCENARIO = Scenario(
    seen="on the wire, one node grants its vote to two candidates in one term, and both lead",
    needs="a partition between two nodes; the third votes for one of them and loses power right after",
    affected=("nats@2.9.10",),
    control=("nats@2.10.27",),
    disks=True,
    newest_tried="2.15.3",
    sources=("https://raft.github.io/raft.pdf", "https://jepsen.io/analyses/nats-2.12.1"),
    promise=(
        "Servers elect leaders by a variant of Raft, for which each keeps a log of its state. In Raft, a node "
        "votes once in a term."
    ),
    promise_source="https://docs.nats.io/running-a-nats-service/configuration/clustering/jetstream_clustering#raft",
)
ROUNDS = 4
META_LEADER = """SELECT source FROM messages
    WHERE grp = '_meta_' AND kind IN ('MsgApp', 'MsgHeartbeat') ORDER BY id DESC LIMIT 1"""
TERM_OF_GRANTED_VOTE = """SELECT asked.term FROM messages AS asked JOIN messages AS answer ON answer.id = (
        SELECT min(id) FROM messages
        WHERE grp = ?1 AND kind = 'MsgVoteResp' AND source = ?2 AND target = ?3 AND id > asked.id)
    WHERE asked.grp = ?1 AND asked.kind = 'MsgVote' AND asked.source = ?3 AND asked.target = ?2 AND asked.term >= ?4
        AND NOT answer.reject
    ORDER BY asked.id LIMIT 1"""  # an answer carries the term that the node had before the request
TERM_OF_REFUSED_VOTE = TERM_OF_GRANTED_VOTE.replace("NOT answer.reject", "answer.reject")
CAMPAIGN_SINCE_TERM = (
    "SELECT id FROM messages WHERE grp = ?1 AND kind = 'MsgVote' AND source = ?2 AND term >= ?3 LIMIT 1"
)


def play(stage: Stage) -> str | None:
    """Try to make a node vote twice in a term.

    A round is inconclusive if the second candidate campaigns before the voter is back, so there are several.
    """
    for number in range(1, ROUNDS + 1):
        stage.write(stage.nodes[0], "x", number, 60.0)
        symptom = _vote_and_forget(stage)
        if symptom is not None:
            return symptom or None  # an empty text means that the node remembered its vote

        stage.monitor.heal()
        stage.cluster.heal()
        stage.cluster.wait_healthy()
    raise CouldNotSetUp(f"in {ROUNDS} attempts, the second node campaigned before the voter was back")


def _vote_and_forget(stage: Stage) -> str | None:
    """Make the leader vote for one follower, cut its power, and let the other follower campaign in the same term.

    Return a description if the node voted twice, "" if it remembered its vote, and None if that is unknown.
    """
    group = stream_group(stage)
    voter, second_candidate = _leader_and_meta_leader(stage, group)
    (first_candidate,) = {*stage.nodes} - {voter, second_candidate}
    _sync_files(stage, voter)  # so that the power cut takes only the vote

    # The first candidate gets no more heartbeats, campaigns, and gets the vote. The second one sees none of that.
    term = led_term(stage, group) + 1
    in_group = f'group has "{group}"'
    stage.cluster.cut(first_candidate, second_candidate)
    stage.monitor.add(f"{voter}->{first_candidate} (MsgApp or MsgHeartbeat) {in_group} drop")
    vote_term = stage.until(
        lambda: stage.ask_wire(TERM_OF_GRANTED_VOTE, group, voter, first_candidate, term),
        f"{voter} voting for {first_candidate}",
        20.0,
    )

    # The voter restarts without its unsynced data. The second candidate then times out, and asks for the same vote.
    with stage.cluster.fault("power-cut", node=voter) as effect:
        stage.cluster.isolate(first_candidate)
        stage.monitor.add(f"{voter}->{second_candidate} {in_group} drop")  # else it may campaign itself

    def find_second_vote() -> tuple[int, bool] | None:
        """The term of the second candidate's first request that was answered, and whether it has that vote."""
        responses = []
        for query, is_granted in ((TERM_OF_GRANTED_VOTE, True), (TERM_OF_REFUSED_VOTE, False)):
            request_term = stage.ask_wire(query, group, voter, second_candidate, vote_term)
            if request_term is not None:
                responses.append((int(request_term), is_granted))
        return min(responses, default=None)

    second_vote = stage.until_wire(find_second_vote, 20.0)
    if second_vote is None:
        return None
    second_term, was_granted = second_vote
    if second_term != vote_term:
        return None
    if was_granted:
        return f"{voter} voted for {first_candidate} and for {second_candidate} in term {vote_term} ({effect.sentence})"
    if stage.ask_wire(CAMPAIGN_SINCE_TERM, group, voter, vote_term):
        return None  # the voter campaigned, and may have refused because it had voted for itself
    return ""


def _leader_and_meta_leader(stage: Stage, group: str) -> tuple[str, str]:
    """Return the leaders of the stream and of JetStream's own group, after making sure that they are different nodes.

    Raises CouldNotSetUp.
    """

    def separate_leaders() -> tuple[str, str] | None:
        """Return both leaders if they differ. Otherwise make the stream's leader step down, and return None."""
        leader = leader_of(stage, group)
        meta = str(stage.ask_wire(META_LEADER))
        if leader != meta:
            return leader, meta
        step_down(stage, leader)
        return None

    leaders: tuple[str, str] = stage.until(separate_leaders, "two nodes that lead the stream and JetStream", 60.0)
    return leaders


def _sync_files(stage: Stage, node: str) -> None:
    """Sync what a node has written so far."""
    for file in stage.inner.disk(node).mount.rglob("*"):
        with contextlib.suppress(OSError):  # a folder, or a file that is gone by now
            descriptor = os.open(file, os.O_RDWR)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)
