"""A node that ends fails a wait, unless the awaited message was sent and is only not recorded yet."""

from types import SimpleNamespace

import pytest

from raftmon.driver.testing.outcomes import RuleBroken
from tests.driver.testing.simulated_node import TIMEOUT_S
from tests.driver.testing.simulated_steering import ListedMessages, World, steer


class _LateMessages(ListedMessages):
    """A log whose recorder has written nothing until somebody waits for it."""

    def __init__(self, sent):
        super().__init__([])
        self._sent = sent

    def catch_up(self):
        self._messages[:] = self._sent
        return True


@pytest.fixture
def raft_after_a_panic():
    world = World(3, (), seed=0)
    with steer(world) as raft:
        world.wait(bool, 2 * TIMEOUT_S[1])
        raft._log = _LateMessages(world.messages)
        panic = SimpleNamespace(node="n3", describe_with_log=lambda: "n3 panicked")
        raft.cluster.inner.lives = SimpleNamespace(list_lasting_deaths=lambda: [panic], claim=lambda _: True)
        raft.cluster.inner.node_processes["n3"] = SimpleNamespace(restarts=1)
        yield raft


def test_a_message_that_was_sent_before_the_death_is_returned(raft_after_a_panic):
    assert raft_after_a_panic.expect("MsgAppResp", after=0).kind == "MsgAppResp"


def test_the_death_ends_the_wait_for_a_message_that_was_not_sent(raft_after_a_panic):
    with pytest.raises(RuleBroken, match="n3 panicked"):
        raft_after_a_panic.sent("MsgSnap", after=0, within_s=60)
