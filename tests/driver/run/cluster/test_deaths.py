"""Which ends of a node's programs count as deaths, and how they are logged."""

import signal
import subprocess
from unittest.mock import Mock

import pytest

from raftmon.driver.run.cluster.lives import NodeLives
from raftmon.monitor.control.client import MonitorGone
from raftmon.monitor.rules.actions.kinds import Pause
from raftmon.setup.process.node import NodeProcess
from tests.driver.run.cluster.fake_system import SLEEP
from tests.driver.run.cluster.leaks import LeakWatch
from tests.driver.run.cluster.simulation import CRASH, read_events
from tests.support.run_logs import MemoryLog


def restart_and_exit(simulation, exit_code):
    """Return a cluster whose node n2 has exited."""
    cluster = simulation.start()
    simulation.system.programs["n2"] = ["sh", "-c", f"echo goodbye; exit {exit_code}"]
    cluster.start_as("n2", None, [])
    simulation.await_end("n2")
    return cluster


@pytest.mark.parametrize("exit_code", [0, 1])
def test_an_exit_is_reported_and_logged_once(simulation, exit_code):
    cluster = restart_and_exit(simulation, exit_code)

    assert cluster.deaths() == [f"n2 ended by itself, with exit code {exit_code}; its last log line: goodbye"]

    cluster.kill("n2")
    assert cluster.deaths() == []
    assert len(cluster.stayed_down()) == 1
    assert [event["exit_code"] for event in read_events(cluster.folder, "node died")] == [exit_code]


@pytest.mark.parametrize("then", ["kill", "start"])
@pytest.mark.parametrize(("exit_code", "deaths"), [(0, 0), (1, 1)])
def test_only_an_orderly_exit_is_forgotten_if_the_driver_acts_on_the_node(simulation, then, exit_code, deaths):
    cluster = restart_and_exit(simulation, exit_code)
    cluster.node_processes["n2"].replace(SLEEP, {})

    getattr(cluster, then)("n2")

    assert len(read_events(cluster.folder, "node died")) == deaths
    assert len(cluster.deaths()) == deaths


@pytest.mark.parametrize("is_monitor_gone", [False, True])
def test_a_kill_from_outside_is_a_death_even_after_a_pause_by_a_rule(simulation, is_monitor_gone):
    cluster = simulation.start()
    simulation.monitor.signals.act(Pause("n2"), "n2", "r1", 0)
    if is_monitor_gone:
        simulation.monitor.take_acts = Mock(side_effect=MonitorGone())

    simulation.processes["n2"].kill()
    simulation.await_end("n2")

    assert [(row["node"], row["exit_code"]) for row in cluster.stayed_down()] == [("n2", -signal.SIGKILL)]
    assert not cluster.lives.is_paused_by_rule("n2")


def test_the_crash_of_a_program_beside_the_server_is_logged(simulation):
    simulation.system.beside = {"sentinel": SLEEP}
    cluster = simulation.start()

    simulation.crash("n2")  # its latest program

    assert len(cluster.deaths()) == 1
    (event,) = read_events(cluster.folder, "program died")
    assert (event["node"], event["program"], event["exit_code"]) == ("n2", "sentinel", -CRASH)


def test_a_node_that_was_never_started_is_not_held_by_a_rule(tmp_path):
    lives = NodeLives({"n1": NodeProcess("n1", SLEEP, {}, tmp_path)}, dict, MemoryLog())

    assert not lives.is_killed_by_rule("n1")
    assert not lives.is_paused_by_rule("n1")
    assert lives.list_deaths() == []


def test_a_process_that_ends_before_it_is_seen_has_died(tmp_path):
    def start_and_wait(argv, **options):
        process = subprocess.Popen(argv, **options)
        process.wait()
        return process

    node = NodeProcess("n1", ["sh", "-c", "kill -9 $$"], {}, tmp_path, start_and_wait)
    log = MemoryLog()

    NodeLives({"n1": node}, dict, log).start("n1")

    assert [(name, fields["exit_code"]) for name, fields in log.events] == [("node died", -signal.SIGKILL)]


def test_a_process_leaves_no_descriptor_and_no_thread(tmp_path):
    leaks = LeakWatch()
    lives = NodeLives({"n1": NodeProcess("n1", SLEEP, {}, tmp_path)}, dict, MemoryLog())

    lives.start("n1")
    would_block_exit = leaks.would_block_exit()
    lives.kill("n1")

    assert not would_block_exit
    assert leaks.list_leaks() == []


def test_a_node_that_is_still_dying_of_a_rule_is_replaced_when_it_is_revived(simulation):
    cluster = simulation.start()
    dying = simulation.processes["n2"]
    kill = {"node": "n2", "what": "killed", "rule": "r1", "packet_ns": 1, "done_ns": 2}
    simulation.monitor.take_acts = lambda: {"acts": [], "has_more": False, "standing": [(dying.pid, kill)]}

    cluster.revive()

    assert dying.returncode == -signal.SIGKILL
    assert "n2" in cluster.alive()
