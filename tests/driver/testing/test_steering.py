"""The fixture ``raft`` on etcd, judged by its effect on the servers. tests/mutants shows that its tests catch bugs."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest

from raftmon.adapters.kafka.codec import CODEC as KAFKA
from raftmon.adapters.nats.codec import CODEC as NATS
from raftmon.adapters.raft_traits import with_early_snapshots
from raftmon.adapters.zookeeper.codec import QUORUM
from raftmon.driver.testing.fixtures.steerable import why_not_steerable
from raftmon.driver.testing.scripts.raft import test_replication, test_snapshots, test_timers
from raftmon.setup.errors import InputError
from raftmon.testing import Definite, NotSetUp, Pending, RuleBroken, TestRaft

pytestmark = pytest.mark.cluster(attempts=5)

_WAIT_S = 60.0


def _run_example(raft: TestRaft) -> None:
    page = (Path(__file__).parents[3] / "docs" / "reference" / "raft-tests.md").read_text()
    example: dict[str, Any] = {}
    exec(re.findall(r"```python\n(.*?)```", page, re.DOTALL)[0], example)
    example["test_an_entry_survives_its_leader"](raft)


def test_the_example_of_the_manual_passes(raft: TestRaft) -> None:
    _run_example(raft)

    assert raft.has_applied(raft.nodes[1], "color")


@pytest.mark.cluster(pre_vote=False)
def test_the_example_passes_without_pre_vote(raft: TestRaft) -> None:
    _run_example(raft)

    assert not raft.has_pre_vote
    assert raft.has_applied(raft.nodes[1], "color")


def test_a_held_acknowledgement_commits_a_write_when_it_is_released(raft: TestRaft) -> None:
    leader, follower, third = raft.nodes
    late = raft.hold(f"{follower}->{leader} MsgAppResp index > {raft.index}")
    raft.only(raft.heartbeats(leader), f"{leader}->{follower}")

    write = raft.propose(leader)
    raft.wait_held(late)
    assert not write.succeeded()
    assert not raft.has_applied(leader, write.key)

    raft.release(late)
    raft.until(write.succeeded, "the write")
    assert raft.has_applied(leader, write.key)
    assert not raft.has_applied(third, write.key)


def test_failures_name_their_cause(raft: TestRaft) -> None:
    append = raft.expect("MsgApp entries > 0", after=0)
    raft.patience_s = 0.1

    with pytest.raises(NotSetUp, match="waiting for a message n1->n2 MsgSnap"):
        raft.expect("n1->n2 MsgSnap")
    with pytest.raises(InputError, match="MsgVot"):
        raft.only("MsgVot")
    with pytest.raises(InputError, match="n9"):
        raft.expect("n9->n1 MsgVote")
    with pytest.raises(RuleBroken, match=f"wrong\n#{append.id} "):
        raft.broken("wrong", append)
    raft.intercept("MsgSnap", "hold optional")  # the refused condition has left nothing behind


def test_only_a_raft_whose_messages_can_be_dropped_is_steered() -> None:
    assert why_not_steerable(NATS) is None
    assert "--codec" in str(why_not_steerable(None))
    assert "not Raft" in str(why_not_steerable(QUORUM))
    assert "cannot be dropped" in str(why_not_steerable(KAFKA))


def test_a_pending_call_keeps_a_refusal_and_raises_a_mistake() -> None:
    def refuse() -> None:
        raise Definite("no leader")

    refused = Pending(refuse)
    assert not refused.succeeded(_WAIT_S)
    assert isinstance(refused.error, Definite)

    with pytest.raises(AttributeError):
        Pending(lambda: refused.misspelt).succeeded(_WAIT_S)


# The new member must need no snapshot, because etcd pauses compaction after it has sent one.
@pytest.mark.cluster(spares=1, configure=with_early_snapshots, snapshot_count=20)
def test_a_member_joins_beside_a_lagging_node_if_the_first_node_does_not_lead(raft: TestRaft) -> None:
    raft.stand(*raft.nodes)
    raft.elect("n2")
    raft.settle()
    raft.need(raft.leader == "n2", "n2 lost its office")

    test_snapshots.test_snapshot_brings_members(raft)

    assert "n4" in raft.cluster.inner.alive()


def test_timeouts_that_are_equal_in_one_term_by_chance_break_no_rule(raft: TestRaft, monkeypatch) -> None:
    first_term = raft.term
    measure = test_timers.measure_timeouts

    def measure_with_equal_first_draws(raft: TestRaft, node: str) -> list[float]:
        return [0.65 if raft.term == first_term else timeout_s for timeout_s in measure(raft, node)]

    monkeypatch.setattr(test_timers, "measure_timeouts", measure_with_equal_first_draws)
    test_timers.test_timeouts_are_random(raft)

    assert raft.term > first_term


def test_a_response_to_a_heartbeat_does_not_show_that_a_late_append_arrived(raft: TestRaft, monkeypatch) -> None:
    leader, follower, _ = raft.nodes
    heartbeat = raft.hold(f"{leader}->{follower} MsgHeartbeat", 1)
    raft.wait_held(heartbeat)
    release = raft.release
    monkeypatch.setattr(raft, "release", lambda _append: release(heartbeat))

    with pytest.raises(NotSetUp) as failure:
        test_replication.test_late_append_cuts_nothing(raft)

    raft.need("did not respond to a late append" in str(failure.value), str(failure.value))


@pytest.mark.cluster(judge=False)
def test_a_node_that_dies_at_its_restart_ends_every_wait(raft: TestRaft) -> None:
    follower = raft.nodes[1]
    raft.cluster.kill(follower)
    raft.cluster.start(follower, flags="--heartbeat-interval=100000")
    error = f"{follower} ended with exit code .*heartbeat-interval"

    with pytest.raises(AssertionError, match=error):
        raft.cluster.wait_healthy(_WAIT_S)
    with pytest.raises(RuleBroken, match=error):
        raft.within(lambda: False, _WAIT_S)
