"""Four scenarios of etcd-io/raft, on real servers. Each test has the name of the file that it follows.

The situations and the expected decisions are those of https://github.com/etcd-io/raft/tree/main/testdata, by the etcd
authors. A real server handles each message at once, so no test has a counterpart of ``process-ready``.
"""

import pytest

from raftmon.testing import needs

pytestmark = pytest.mark.cluster(frozen=True)


def test_lagging_commit(raft):
    """A follower whose acknowledgements were lost needs a heartbeat and a further append to learn of the commit."""
    raft.propose("n1", "a")
    raft.propose("n1", "b")
    raft.deliver("MsgApp")
    raft.drop("n3->n1")
    raft.stabilize("n1", "n2")
    raft.drop("n1->n3")

    raft.tick("n1")
    heartbeat, _, append, _ = raft.stabilize("n1", "n3")

    raft.assert_transcript()
    assert (heartbeat.kind, heartbeat.commit) == ("MsgHeartbeat", raft.index)
    assert (append.kind, append.commit) == ("MsgApp", raft.index + 2)


@pytest.mark.cluster(pre_vote=False, election_ms=250, heartbeat_ms=50)
def test_checkquorum(raft):
    """Nodes that have a leader ignore a candidate. A leader that hears no majority steps down, and then votes."""
    raft.campaign("n2")
    ignored = raft.stabilize()

    raft.tick("n1", count=10)  # two election timeouts, because n1 heard its followers in the first
    role = raft.state("n1").role
    raft.stabilize()

    raft.campaign("n2")
    votes = [message for message in raft.stabilize() if message.kind == "MsgVoteResp"]

    raft.assert_transcript()
    assert [message.kind for message in ignored] == ["MsgVote", "MsgVote"]
    assert role == "follower"
    assert [(vote.source, vote.reject) for vote in votes] == [("n1", False)]  # no time has passed for n3
    assert raft.state("n2").role == "leader"


@needs("snapshots")
def test_snapshot_succeed_via_app_resp(raft):
    """After a snapshot that ends at the leader's last entry, the follower gets new entries without being probed.

    A real server cannot be told to compact its log, so n3 misses enough writes for that. The leader does not show its
    followers' progress either, but it would send only one append to a follower that it probes.
    """
    for value in range(20):
        last = raft.propose("n1", "a", value)
        raft.stabilize("n1", "n2")
    raft.drop()
    raft.clear_transcript()

    raft.tick("n1")
    raft.stabilize()
    raft.propose("n1", "b")
    raft.propose("n1", "c")

    raft.assert_transcript()
    assert [snapshot.snapshot_index for snapshot in raft.messages("MsgSnap")] == [last.index]
    assert [append.entries for append in raft.in_flight("n1->n3")] == [1, 1]


@pytest.mark.cluster(nodes=2, spares=1)
def test_campaign_learner_must_vote(raft):
    """A learner that has missed its own promotion votes all the same, or the majority would have no leader.

    A real cluster cannot start with a learner, so n3 is added first.
    """
    raft.members.add("n3", learner=True)
    raft.clear_transcript()
    raft.begin(lambda: raft.members.promote("n3"))
    raft.stabilize("n1", "n2")
    raft.drop()
    promotion = raft.state("n2").commit

    raft.kill("n1")
    raft.tick("n3", count=10)  # its lease ends, and a learner does not campaign
    raft.campaign("n2")
    raft.stabilize("n2", "n3")

    raft.assert_transcript()
    assert raft.messages("n3->n2 MsgVoteResp and not reject")
    assert raft.messages(f"n3->n2 MsgAppResp reject and hint = {promotion - 1}")
    assert raft.state("n3").commit == promotion + 1
