"""A test does not blame the system while a rule of the user hinders it, and keeps the rules that it was given."""

from __future__ import annotations

import pytest

from raftmon.testing import NotSetUp, RuleBroken, under_load

IMPATIENT_S = 3.0


def names_in_force(monitor):
    return [rule["name"] for rule in monitor.rules()]


def test_a_rule_that_the_test_keeps_is_named_and_stays(cluster, clients, monitor):
    with under_load(cluster, clients) as load:
        follower = cluster.followers()[0]
        patience_s, load.patience_s = load.patience_s, IMPATIENT_S
        notices = []
        cluster.inner.announce_wait = notices.append
        monitor.add(f"mine: {follower}<->{','.join(cluster.others(follower))} drop")
        with pytest.raises(NotSetUp, match=r"not every node served again within 3 s, but rule mine \(.* drop\) acted"):
            load.await_recovery()
        assert ["rule mine" in notice for notice in notices] == [True]
        assert names_in_force(monitor) == ["mine"]
        monitor.remove("mine")

        # Without a rule, the same failure is the system's.
        cluster.pause(follower)
        with pytest.raises(RuleBroken) as failure:
            load.await_recovery()
        assert not isinstance(failure.value, NotSetUp)
        cluster.resume(follower)
        load.patience_s = patience_s


@pytest.mark.extended
@pytest.mark.cluster(rule=["slow: n1<->n2 delay 1ms", "when MsgApp key = go: cut: n3<->n1,n2 drop"])
def test_rules_from_the_start_are_lifted_for_a_recovery_and_come_back(cluster, clients, monitor):
    cluster.inner.hand_over("n1", 30)
    with under_load(cluster, clients) as load:
        cluster.recorded("n1").write("go", 1)
        load.wait(lambda: "n3" not in cluster.answering(), "n3 did not stop serving")
        load.await_recovery()
        assert "n3" in cluster.answering()
    assert names_in_force(monitor) == ["slow", "cut"]


@pytest.mark.extended
@pytest.mark.cluster(rule=["mine: MsgTimeoutNow drop optional"])
def test_a_rule_does_not_keep_the_first_leader_from_taking_over(cluster, monitor):
    follower = cluster.followers()[0]
    cluster.inner._make_first_leader(follower)
    cluster.inner.start_guard.restore()
    assert cluster.leader() == follower
    assert monitor.stats()["rules"]["mine"]["packets"] == 0
    assert names_in_force(monitor) == ["mine"]
