"""The oracle of progress on running clusters: the heal, the three outcomes, and who opts in."""

from __future__ import annotations

import contextlib

import pytest

from raftmon.adapters.raft_traits import with_early_snapshots
from raftmon.driver.storage.recording import Recording
from raftmon.driver.testing.clients import load as load_module
from raftmon.driver.testing.outcomes import BadVerdict, Ending
from raftmon.driver.testing.progress import replication, under_load, watch
from raftmon.driver.testing.progress import watch as watch_module
from raftmon.driver.testing.progress.period import Stall, StallCause
from raftmon.driver.testing.progress.under_load import LoadProgress
from raftmon.driver.testing.scripts.raft.test_awkward_states import BROKEN_SNAPSHOTS
from raftmon.driver.testing.scripts.raft.transfers import allow_snapshot, miss_writes
from raftmon.setup.disks.disk import DiskBehaviour
from raftmon.setup.errors import InputError
from raftmon.setup.util.events import RuleRemoved
from raftmon.setup.util.waiting import eventually
from raftmon.testing import RuleBroken
from raftmon.testing import replication as replicating

pytestmark = pytest.mark.cluster(attempts=3)

STALL = Stall(StallCause.NO_COMMIT, "n1", "stuck", evidence=())


def keep_after_heal(raft, monkeypatch, *allowed):
    """Imitate a faulty server by a gate that the heal does not open. The test then needs ``judge=False``."""
    monkeypatch.setattr(raft, "remove_rules", lambda: raft.only(*allowed))


def test_the_heal_ends_every_fault_but_the_loss_of_the_leader(raft):
    leader, paused, killed = raft.nodes
    term = raft.term
    raft.intercept("MsgVote", "hold optional")
    raft.only()
    raft.cluster.isolate(paused)
    raft.cluster.pause(paused)
    raft.cluster.kill(killed)
    with pytest.raises(InputError, match=r"there is no node 'n9' \(available: n1, n2, n3,"):
        raft.require_progress(gone="n9")

    line = raft.require_progress(gone=[leader])

    assert sorted(raft.nodes) == sorted(raft.cluster.inner.alive()) == sorted([paused, killed])
    assert raft.term > term
    assert line.startswith(f"{raft.leader} leads term {raft.term}, and ")


@pytest.mark.extended
@pytest.mark.cluster(attempts=3, judge=False)
def test_a_follower_that_gets_only_heartbeats_fails_the_heal(raft, monkeypatch):
    leader, follower, third = raft.nodes
    monkeypatch.setattr(replication, "MAX_BEATS", 8)
    keep_after_heal(raft, monkeypatch, replicating(leader, third), raft.heartbeats(leader))

    with pytest.raises(RuleBroken, match=rf"{follower} does not catch up with {leader}(.*\n)+#\d+ {follower}->"):
        raft.require_progress()

    # It is another rule than that of a directed test which has passed.
    with pytest.raises(BadVerdict, match="after the heal at the end of the test") as failure:
        raft.heal_at_end()
    assert failure.value.ending is Ending.FAILED


@pytest.mark.extended
@pytest.mark.cluster(attempts=3, disks=True, configure=with_early_snapshots)
def test_a_slow_snapshot_is_progress(raft, monkeypatch):
    monkeypatch.setattr(replication, "MAX_BEATS", 8)
    follower = raft.nodes[1]
    miss_writes(raft, follower)
    disk = raft.cluster.inner.disk(follower)
    disk.behave(DiskBehaviour(fsync_ms=6000))
    allow_snapshot(raft, follower)
    raft.until(lambda: disk.usage()["delayed"], "a sync of the snapshot")

    assert "have equal logs" in raft.require_progress()


@pytest.mark.extended
@pytest.mark.cluster(attempts=3, judge=False, configure=with_early_snapshots)
@pytest.mark.parametrize("state", [BROKEN_SNAPSHOTS[0], BROKEN_SNAPSHOTS[2]], ids=lambda state: state.name)
def test_a_transfer_that_has_ended_excuses_no_follower(raft, monkeypatch, state):
    leader, follower, third = raft.nodes
    state.reach(raft)
    monkeypatch.setattr(replication, "MAX_BEATS", 8)
    keep_after_heal(raft, monkeypatch, replicating(leader, third), raft.heartbeats(leader))

    with pytest.raises(RuleBroken, match=f"{follower} does not catch up with {leader}"):
        raft.require_progress()


@pytest.mark.extended
@pytest.mark.cluster(attempts=3, judge=False)
def test_silence_is_unknown(raft, monkeypatch):
    monkeypatch.setattr(watch, "start_limit_s", lambda _asked_s: 3.0)
    monkeypatch.setattr(watch, "MAX_ROUNDS", 1)
    keep_after_heal(raft, monkeypatch)

    with pytest.raises(BadVerdict, match=r"none of n\d, n\d became the leader within \d+ s, and no mess") as failure:
        raft.require_progress(gone=[raft.leader])

    assert failure.value.ending is Ending.UNKNOWN


@pytest.mark.filterwarnings("ignore:the fault cut showed no effect")
def test_the_oracle_counts_only_with_an_undisturbed_majority(cluster, monitor):
    progress = LoadProgress(cluster)
    assert progress.watch().period.nodes == {"n1", "n2", "n3"}
    with monitor.rule("n1->n2 delay 1ms optional"):
        assert progress.watch() is None

    cuts = {"cut(links=n1<->n2+n1<->n3)": {"n2", "n3"}, "cut(links=n1<->n2)": None}
    for fault, majority in cuts.items():
        with cluster.fault(fault) as effect:
            assert progress.watch() is None  # the fault is not that of the load
            with progress.during("cut", effect):
                assert (progress.watch() and progress.watch().period.nodes) == majority
    progress.close()


@pytest.mark.cluster(spares=1)
def test_a_rule_that_is_over_and_a_new_voter_end_the_oracles_period(cluster, monitor, monkeypatch):
    monkeypatch.setattr(watch_module, "find_stall", lambda *_: STALL)
    with contextlib.closing(LoadProgress(cluster)) as progress:
        watch = progress.watch()
        eventually(cluster.messages, "a recorded message")
        with pytest.raises(RuleBroken, match="stuck"):
            watch.check()
        with monitor.rule("n1->n2 delay 1ms optional"):
            cluster.client("n1").write("x", 1)
        eventually(lambda: Recording(cluster.inner.folder).log.select(RuleRemoved), "the end of the rule in the log")
        watch.check()

        watch = progress.watch()
        cluster.members.add("n4", start=False)
        watch.check()
        assert progress.watch() is None


@pytest.mark.extended
def test_a_follower_that_gets_no_entries_after_the_load_is_stuck(cluster, monitor, monkeypatch):
    leader, follower = cluster.leader(), cluster.followers()[0]
    monkeypatch.setattr(replication, "MAX_BEATS", 8)
    monkeypatch.setattr(under_load, "is_user_rule", lambda *_: False)  # the rule stands for a faulty leader
    monkeypatch.setattr(under_load, "_STATUS_S", 30.0)  # a follower that gives no status is left to the final check

    with contextlib.closing(LoadProgress(cluster)) as progress:
        with monitor.rule(f"{leader}->{follower} MsgApp drop"):
            cluster.client(leader).write("x", 1)
            with pytest.raises(RuleBroken, match=f"{follower} does not catch up with {leader}"):
                progress.check_ended()

        progress.check_ended()  # it waits until the follower has the entry


@pytest.mark.parametrize("fault", ["kill-leader", "pause-leader", "full-partition"])
def test_a_users_test_under_load_fails_if_the_oracle_finds_a_stall_during_its_fault(
    cluster, clients, monkeypatch, fault
):
    with load_module.under_load(cluster, clients) as load:
        with load.fault(fault):
            load.await_writes()
        with monkeypatch.context() as patch:
            patch.setattr(watch_module, "find_stall", lambda *_: STALL)
            with pytest.raises(RuleBroken, match="stuck"):
                load.check_progress()
