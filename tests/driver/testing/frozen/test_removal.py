"""A frozen test removes the leader, as ``confchange_v1_remove_leader`` of etcd-io/raft does."""

import pytest

from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def commit_removal(raft, follower):
    """Let n1 apply its own removal, which only ``follower`` has stored. Return the pending request."""
    removal = raft.begin(lambda: raft.members.remove("n1"))
    assert [(each.source, each.kind) for each in raft.in_flight()] == [("n2", "MsgProp")]
    for node in ("n1", follower, "n1"):
        raft.stabilize(node)
    return removal


@pytest.mark.parametrize("follower", ["n2", "n3"])  # raftmon kills n1 when n2 answers; n3 makes it exit by itself
def test_a_removed_leader_leads_until_a_follower_knows_of_it(follower, raft, cluster):
    removal = commit_removal(raft, follower)
    assert (raft.state("n1").role, raft.state("n1").commit) == ("leader", raft.index + 1)
    cluster.find_leader()
    assert not raft.propose("n1", "x").succeeded()
    assert "n1" in cluster.inner.alive()

    raft.clear_transcript()
    raft.stabilize(follower)
    assert raft.transcript().splitlines()[:2] == [f"n1->{follower} MsgApp term 1 prev 1/1 commit 1", "n1 has exited"]

    raft.stabilize()
    assert removal.succeeded()
    raft.elect("n2")
    raft.write("n2")
    assert sorted(raft.members.names()) == ["n2", "n3"]


@pytest.mark.cluster(server="etcd@3.5.30", judge=False)
def test_a_panic_is_noted_in_its_step(raft, cluster):
    commit_removal(raft, "n2")
    inner = cluster.inner
    raft.begin(lambda: inner.adapter.leadership(inner.topology.host("n1"), raft.patience_s))
    assert "n1 has exited" in raft.transcript()
    (death,) = inner.deaths()
    assert "panic: failed to find local ID" in death
