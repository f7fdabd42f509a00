"""An inner fault does not end an outer one, whichever way each of them was injected."""

import contextlib
import itertools
import signal
import time
from types import SimpleNamespace

import pytest

from raftmon.driver.run.cluster.members import REMOVED
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.run import Run
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.monitor.rules.actions.kinds import Pause
from raftmon.setup.util.waiting import eventually
from tests.driver.run.cluster.simulation import Simulation

STATES = {"pause": "paused", "kill": "dead", "stop": "dead"}
FAULTS = [f"{way} {verb}" for way, verb in itertools.product(("step", "fault", "schedule"), STATES)]


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    """Runs in real time, because the faults of a schedule have threads."""
    clock = SimpleNamespace(elapsed_s=0, monotonic=time.monotonic, sleep=time.sleep)
    with contextlib.closing(Simulation(tmp_path, monkeypatch, clock)) as simulation:
        yield simulation


@pytest.fixture(name="fixture")
def make_cluster(simulation):
    return TestCluster(Run(simulation.start()))


@contextlib.contextmanager
def inject(fixture, fault):
    way, verb = fault.split()
    if way == "schedule":
        with fixture.run.scheduling([PlannedFault(f"{verb}-n3", 0, 600)], hurry=True) as (record,):
            eventually(lambda: record.completed_ns or record.unavailable, "the fault's start")
            yield
    else:
        with getattr(fixture, verb)("n3") if way == "step" else fixture.fault(f"{verb}-n3"):
            yield


def read_state(fixture, node="n3"):
    if node not in fixture.inner.alive():
        return "dead"
    return "paused" if fixture.inner.node_processes[node].is_held else "running"


@pytest.mark.parametrize("inner", FAULTS)
@pytest.mark.parametrize("outer", FAULTS)
def test_a_node_runs_only_after_the_outer_fault(fixture, outer, inner):
    state = STATES[outer.split()[1]]
    if state == "dead" and inner == "fault pause":
        inner = "schedule pause"  # the block would raise, because there is no process
    if state == "paused":
        inner = inner.replace("stop", "kill")  # a paused process would take its whole grace period

    with inject(fixture, outer):
        with inject(fixture, inner):
            pass
        assert read_state(fixture) == state
    assert read_state(fixture) == "running"


@pytest.mark.parametrize("outer", FAULTS)
def test_a_direct_order_ends_all_holds(fixture, outer):
    with inject(fixture, outer):
        (fixture.resume if "pause" in outer else fixture.start)("n3")
        assert read_state(fixture) == "running"
        for inner in ("fault pause", "fault kill"):
            with inject(fixture, inner):
                pass
            assert read_state(fixture) == "running"


@pytest.mark.parametrize("outer", ["step pause", "fault pause", "schedule pause"])
def test_a_scenarios_pause_does_not_end_an_outer_one(fixture, outer):
    with inject(fixture, outer):
        with Stage.paused(SimpleNamespace(cluster=fixture), "n2", "n3"):
            assert read_state(fixture, "n2") == "paused"
        assert [read_state(fixture, node) for node in ("n2", "n3")] == ["running", "paused"]
    assert read_state(fixture) == "running"


def test_a_restart_leaves_no_hold_of_an_earlier_pause(fixture):
    fixture.pause("n3")
    fixture.restart("n3")
    assert read_state(fixture) == "running"
    with fixture.pause("n3"):
        assert read_state(fixture) == "paused"
    assert read_state(fixture) == "running"


def test_a_fault_does_not_end_the_pause_of_a_rule(fixture, simulation):
    simulation.monitor.signals.act(Pause("n3"), "n3", "r1", 0)
    with fixture.fault("pause-n3"):
        pass
    assert read_state(fixture) == "paused"
    fixture.inner.revive()
    assert read_state(fixture) == "running"


def test_all_holds_are_released_at_once(fixture):
    fixture.pause("n1")
    fixture.inner.stop("n2")
    with fixture.fault("kill-n3"):
        fixture.inner.release_holds()
        assert [read_state(fixture, node) for node in fixture.nodes] == ["running"] * 3
    assert fixture.inner.holds.dead == fixture.inner.holds.paused == {}


def test_the_release_passes_over_removed_members_and_nodes_that_are_gone(fixture):
    fixture.kill("n1", "n2", "n3")
    fixture.inner.member_roles["n1"] = REMOVED
    fixture.inner.release_holds(keep_dead=["n2"])
    assert list(fixture.inner.alive()) == ["n3"]


def test_the_release_hides_no_failure_of_a_node(fixture, simulation):
    simulation.crash("n1")
    fixture.kill("n1")
    simulation.processes["n2"].send_signal(signal.SIGSTOP)
    eventually(lambda: fixture.inner.stopped("n2"), "the stop")
    fixture.inner.release_holds()
    assert [read_state(fixture, node) for node in fixture.nodes] == ["dead", "paused", "running"]
