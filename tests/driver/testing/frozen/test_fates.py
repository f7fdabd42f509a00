"""A frozen test learns what became of a message after it was sent."""

import pytest

from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def test_a_delivered_message_says_so(raft):
    raft.propose("n1", "x")
    assert [message.delivered for message in raft.in_flight()] == [False, False]
    (delivered,) = raft.deliver("n1->n2")
    (dropped,) = raft.drop("n1->n3")
    assert (delivered.delivered, dropped.delivered) == (True, False)
    assert {message.delivered for message in raft.stabilize()} == {True}


@pytest.mark.cluster(pre_vote=False)
@pytest.mark.parametrize("removes_rule", [False, True])
def test_a_released_message_is_in_the_transcript_and_changes_its_receiver(removes_rule, raft, monitor):
    raft.campaign("n3")
    raft.drop()
    held = raft.hold("n2->n3 MsgApp")
    raft.elect("n2", "n1")
    raft.drop()
    assert raft.state("n3").role == "candidate"

    (monitor.remove if removes_rule else raft.release)(held)
    assert raft.state("n3").role == "follower"
    fates = [line.rpartition(" ")[2] for line in raft.transcript().splitlines() if line.startswith("n2->n3 MsgApp")]
    assert fates == ["[held]", "[released]"]
