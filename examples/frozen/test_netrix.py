"""Three scenarios of Netrix, on unmodified servers.

The situations and the expected outcomes are those of ``DropAppend``, ``ReVote`` and ``DropFVotes`` in
https://github.com/netrixframework/raft-testing, by Dragoi, Enea, Nagendra and Srivas. Netrix applies them to the first
election, and tries many orders of the other messages. These tests stage a later election, in one order.
"""

import pytest

pytestmark = pytest.mark.cluster(frozen=True)


def forget_leader(raft):
    """Let each node time out unheard, so that none has a lease that makes it ignore candidates."""
    for node in raft.nodes:
        raft.campaign(node)
    raft.drop()
    raft.clear_transcript()


def test_drop_append(raft):
    """A new leader's first append is lost. After a heartbeat, it sends the same entry again."""
    raft.elect("n2")
    (lost,) = raft.drop("n2->n3 MsgApp")
    raft.stabilize()
    raft.tick("n2")
    raft.stabilize()
    raft.assert_transcript()
    assert raft.messages(f"n2->n3 MsgApp index = {lost.index} and entries = 1 and delivered", after=lost)


@pytest.mark.cluster(nodes=5)
def test_revote(raft):
    """A vote that arrives after the election changes nothing."""
    forget_leader(raft)
    raft.campaign("n2")
    raft.stabilize(only="not (n4->n2 MsgVoteResp)")
    raft.deliver("n4->n2 MsgVoteResp")
    raft.assert_transcript()
    assert raft.state("n2").role == "leader"
    assert not raft.in_flight()


@pytest.mark.cluster(nodes=5)
def test_drop_f_votes(raft):
    """Of five nodes, a candidate that loses three votes does not win. One that loses two does."""
    forget_leader(raft)
    roles = []
    for lost in (3, 2):
        raft.campaign("n2")
        raft.stabilize(only="not MsgVoteResp")
        raft.drop("MsgVoteResp", count=lost)
        raft.deliver("MsgVoteResp")
        roles.append(raft.state("n2").role)

    raft.assert_transcript()
    assert roles == ["candidate", "leader"]
