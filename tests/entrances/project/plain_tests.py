"""Tests as users write them: without ``thorough``, and with no assertion that knows the bug."""

import contextlib
import time

import pytest

from raftmon.testing import Definite, Indefinite, eventually, under_load


def test_load(clients, history):
    clients.work(3, rate=30)
    history.assert_valid()


def test_load_among_harmless_lines(cluster, clients, history):
    cluster.client("n1").read("unrelated")
    clients.work(3, rate=30)
    assert history.check()


def test_stop(cluster):
    cluster.restart("n1", graceful=True)
    cluster.wait_healthy()


def test_kill(cluster):
    """That of the README."""
    cluster.client("leader").write("x", 1)
    with cluster.kill("leader"):
        assert eventually(lambda: cluster.client("leader").read("x"), "a read") == 1


def test_leader_stays_dead(cluster, clients):
    with clients.working(rate=30, at_least=10):
        cluster.kill("leader")


def test_new_member(cluster, clients):
    with clients.working(rate=30), cluster.fault("member-replace"):
        time.sleep(4)


def test_failover(cluster, clients):
    with under_load(cluster, clients) as load:
        load.outlast("kill-leader")


def test_long_kill(cluster, clients):
    with clients.working(rate=30) as work, cluster.kill("follower"):
        before = work.so_far().ok
        eventually(lambda: work.so_far().ok > before + 40, "operations without the follower", 20)


def test_restart_of_all(cluster, clients):
    with under_load(cluster, clients):
        cluster.restart("all")


@pytest.mark.cluster(disks=True)
def test_power_cut(cluster, clients):
    with under_load(cluster, clients) as load:
        load.outlast("power-cut(node=all)")


@pytest.mark.cluster(disks=True)
def test_slow_disk(cluster, clients):
    with under_load(cluster, clients) as load, cluster.fault("slow-disk(delay=300ms)"):
        load.await_writes()


def test_cut(cluster, history):
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.client(leader).write("x", 1)
    eventually(lambda: cluster.recorded(follower).read("x") == 1, "the first value")
    with cluster.isolate(follower):
        cluster.recorded(leader).write("x", 2)
        with contextlib.suppress(Definite, Indefinite):
            cluster.recorded(follower, 1.0).read("x")
    assert history.check()
