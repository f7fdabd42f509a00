"""Faults that overlap on a node do not end each other."""

from random import Random

import pytest

from raftmon.driver.run.cluster.holds import Holder
from raftmon.driver.run.faults.holding_target import HoldingTarget
from raftmon.driver.run.faults.nodes import KillFault, PauseFault
from tests.driver.run.faults.fake_target import FakeTarget


@pytest.fixture
def views():
    cluster = FakeTarget()
    return cluster, HoldingTarget(cluster, Holder("f1")), HoldingTarget(cluster, Holder("f2"))


@pytest.mark.parametrize(("begin", "end"), [("pause", "resume"), ("kill", "start")])
def test_only_the_last_fault_lets_a_node_run(views, begin, end):
    cluster, first, second = views
    getattr(first, begin)("n1")
    getattr(second, begin)("n1")
    getattr(first, end)("n1")
    assert cluster.dead | cluster.still == {"n1"}
    getattr(second, end)("n1")
    assert cluster.dead | cluster.still == set()


def test_a_node_that_restarts_during_a_pause_is_paused_again(views):
    cluster, pause, restart = views
    pause.pause("n1")
    restart.kill("n1")
    restart.start("n1")
    assert cluster.log == ["pause n1", "kill n1", "start n1", "pause n1"]


@pytest.mark.parametrize("dead", ["n2", "n3"])
def test_a_fault_on_a_follower_passes_over_a_dead_node(dead):
    for seed in range(10):
        cluster = FakeTarget()
        cluster.leads = "n1"
        cluster.kill(dead)
        PauseFault("pause-follower", "follower").start(cluster, Random(seed))
        assert cluster.still == {"n2", "n3"} - {dead}


def test_a_kill_names_only_the_nodes_that_it_killed():
    cluster = FakeTarget()
    cluster.kill("n1")
    assert KillFault("kill-all", "all").start(cluster, Random(0)).sentence == "killed n2, n3 (all)"
    assert KillFault("kill-n1", "n1").start(cluster, Random(0)).sentence == "killed no node, because n1 had no process"


def test_an_upgrade_waits_for_the_fault_that_keeps_its_node_dead(views):
    cluster, kill, upgrade = views
    kill.kill("n1")
    upgrade.upgrade("n1", "new")
    assert cluster.log == ["kill n1"]
    kill.start("n1")
    assert cluster.log == ["kill n1", "upgrade n1 new"]


@pytest.mark.parametrize(("method", "argument"), [("upgrade", "new"), ("start_fresh", ["n1"])])
def test_a_node_that_a_step_has_killed_can_be_replaced(views, method, argument):
    cluster, fault, _ = views
    HoldingTarget(cluster, Holder("f3", is_step=True)).kill("n1")
    getattr(fault, method)("n1", argument)
    assert len(cluster.log) == 2
