"""A forged election works with the members that the cluster has now."""

import pytest

from raftmon.testing import NotSetUp
from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def transfer(raft, node):
    """Let a node win, and return the nodes that it has asked."""
    voters = [request.target for request in raft.transfer(node)]
    raft.settle()
    assert raft.leader == node
    return voters


def test_a_removed_member_is_not_the_sender(raft):
    transfer(raft, "n2")
    raft.members.remove("n1")
    assert transfer(raft, "n3") == ["n2"]


@pytest.mark.cluster(spares=1)
def test_a_new_member_campaigns_once_it_is_a_voter(raft):
    raft.members.add("n4", learner=True)
    raft.settle()
    raft.members.promote("n4")
    assert transfer(raft, "n4") == ["n1", "n2", "n3"]


@pytest.mark.cluster(spares=1)
def test_a_learner_does_not_campaign(raft):
    raft.members.add("n4", learner=True)
    raft.settle()
    with pytest.raises(NotSetUp, match="n4 did not campaign"):
        raft.transfer("n4")


def test_requests_that_a_rule_drops_are_returned(raft, monitor):
    with monitor.rule("n2->n1 MsgVote drop"):
        assert transfer(raft, "n2") == ["n3", "n1"]
