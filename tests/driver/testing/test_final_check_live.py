"""Tests of a real etcd that leave their cluster in disorder. Each passes only if its final check does."""

import time

import pytest

from raftmon.driver.storage.final_check import Evidence
from raftmon.driver.testing.judging import settle_test
from raftmon.driver.testing.scripts.raft.members import add_spare
from raftmon.testing import Definite, Indefinite, eventually, under_load


def settle(cluster):
    """Do now what the end of the test does again, and return the record of the final check."""
    cluster.run.settle()
    return cluster.run.facts.final_check


def list_evidence(check):
    return [voter.evidence for voter in check.voters.values()]


def test_the_end_undoes_kills_pauses_cuts_and_rules(cluster, monitor):
    cluster.kill("n1")
    cluster.pause("n2")
    cluster.isolate("n3")
    monitor.add("all drop optional")

    assert list_evidence(settle(cluster)) == [Evidence.LOCAL_READ] * 3


def test_final_reads_that_a_lost_quorum_prevented_are_repeated(cluster, clients, monkeypatch):
    read_back = cluster.run.read_back
    monkeypatch.setattr(cluster.run, "read_back", lambda load: read_back(load, most_s=3.0))
    with clients.working(rate=30, at_least=10, op_timeout_s=0.5):
        cluster.kill("majority")
    assert cluster.run.facts.final_reads.unread

    monkeypatch.undo()
    assert settle(cluster).has_passed
    assert not cluster.run.facts.final_reads.unread


def test_the_data_is_read_again_after_a_later_restart(cluster, clients, history):
    clients.work(0.5, rate=30)
    count = len(history.operations())
    cluster.kill("all")

    settle_test(cluster)

    assert len(history.operations()) == count + 3 * cluster.run.facts.final_reads.wanted


def test_a_load_that_ends_in_a_partition_is_healed(cluster, clients):
    with under_load(cluster, clients) as load:
        cluster.isolate("follower")
        load.await_writes()

    assert cluster.fault_count == 0


@pytest.mark.cluster(spares=1)
def test_progress_is_required_of_an_added_voter_that_was_killed(raft):
    spare = add_spare(raft)
    raft.settle()
    raft.cluster.kill(spare)
    key = raft.write(raft.leader)

    assert spare in raft.require_progress()
    assert raft.has_applied(spare, key)


def test_a_steered_pause_does_not_end_an_outer_one(raft):
    follower = raft.nodes[-1]
    with raft.cluster.fault(f"pause-{follower}"):
        with raft.paused(follower):
            pass
        assert follower in raft.cluster.inner.holds.paused
        eventually(lambda: raft.cluster.inner.stopped(follower), "the pause")


def test_a_steered_pause_ends_that_of_a_rule(raft):
    follower = raft.nodes[-1]
    raft.intercept(f"source {follower} MsgHeartbeatResp", f"pause {follower}")
    eventually(lambda: raft.cluster.inner.lives.is_paused_by_rule(follower), "the rule's pause")

    with raft.paused(follower):
        pass

    assert not raft.cluster.inner.lives.is_paused_by_rule(follower)


def test_a_server_that_asks_for_credentials_shows_its_commit_index(cluster):
    for words in ("user add root:pw", "user grant-role root root", "auth enable"):
        assert cluster.spawn("c1", f"etcdctl --endpoints {cluster.endpoints[0]} {words}").wait() == 0

    check = settle(cluster)

    assert check.waiver == "the server asks for credentials"
    assert list_evidence(check) == [Evidence.COMMIT_INDEX] * 3


@pytest.mark.cluster(server_flags="--quota-backend-bytes=200000")
def test_a_quota_that_the_test_has_set_and_filled_waives_the_write(cluster):
    def fill():
        for number in range(500):
            cluster.client("leader").write(f"k{number}", "x" * 20_000)
            time.sleep(0.02)  # etcd measures its file after each batch

    with pytest.raises((Definite, Indefinite), match="space exceeded"):
        fill()

    assert settle(cluster).waiver == "the quota that was set is full"
