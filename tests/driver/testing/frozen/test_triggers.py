"""A rule that needs running time is refused although it waits for a trigger."""

import pytest

from raftmon.setup.errors import InputError
from tests.support.machine import needs_clocks

pytestmark = [needs_clocks, pytest.mark.cluster(frozen=True)]


def test_a_timed_rule_behind_a_trigger_is_refused(raft, monitor):
    for call, sentence in {
        lambda: monitor.when("MsgApp", "n1->n2 MsgApp delay 5ms optional"): "lets time pass",
        lambda: monitor.when("MsgApp", "pause n2 for 1s optional"): "lets time pass|window of time",
        lambda: monitor.add("when MsgApp: n1->n2 loss 10% optional"): "acts on packets",
        lambda: monitor.when("MsgApp within 5s", "n1->n2 MsgApp drop optional"): "window of time",
    }.items():
        with pytest.raises(InputError, match=sentence):
            call()
    assert not monitor.triggers()

    monitor.when("MsgAppResp", "n1->n3 MsgApp drop")
    raft.propose("n1", "x")
    raft.deliver("n1->n2")
    raft.drop("n1->n3")
    raft.stabilize()
    assert raft.state("n3").last_index == raft.index
