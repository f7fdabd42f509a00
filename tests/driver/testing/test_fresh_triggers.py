"""A trigger sees an event that directly follows its arming, and none that came just before."""

from __future__ import annotations

import pytest

from raftmon.testing import eventually

pytestmark = [pytest.mark.cluster(shared=True), pytest.mark.filterwarnings("ignore::raftmon.testing.RaftmonWarning")]


def has_fired(monitor, name):
    return any(trigger["name"] == name and trigger["fired"] for trigger in monitor.triggers())


@pytest.mark.parametrize("fault", ["kill", "pause", "isolate"])
def test_the_next_leader_change_fires_and_the_last_one_does_not(cluster, monitor, fault):
    cluster.wait_healthy()
    old = cluster.leader()
    early = monitor.when("leader changes")
    with getattr(cluster, fault)(old):
        eventually(lambda: cluster.leader() != old, "another leader")
        eventually(lambda: has_fired(monitor, early), "the trigger", 5)

        late = monitor.when("leader changes")
        write = monitor.when(f"MsgApp key = {fault}")
        cluster.client("leader").write(fault, 1)
        eventually(lambda: has_fired(monitor, write), "the trigger of the write", 5)
        assert not has_fired(monitor, late)
        monitor.remove(late)
