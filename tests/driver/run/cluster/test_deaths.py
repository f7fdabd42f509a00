"""Which ends of a node's programs count as deaths, and how they are logged."""

import signal
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftmon.driver.run.cluster import lifecycle
from raftmon.driver.run.cluster.lives import NodeLives
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.monitor.control.client import MonitorGone
from raftmon.monitor.rules.actions.kinds import Pause
from raftmon.setup.process.limits import STOP_GRACE_S
from raftmon.setup.process.node import NodeProcess
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.fake_system import SLEEP
from tests.driver.run.cluster.leaks import LeakWatch
from tests.driver.run.cluster.simulation import CRASH, read_events
from tests.driver.run.cluster.virtual_time import KERNEL_POLL_S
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
    assert len(cluster.list_exits()) == 1
    assert [event["exit_code"] for event in read_events(cluster.folder, "node died")] == [exit_code]


@pytest.mark.parametrize("then", ["kill", "start"])
@pytest.mark.parametrize("exit_code", [0, 1])
def test_an_exit_is_not_forgotten_if_the_driver_acts_on_the_node(simulation, then, exit_code):
    cluster = restart_and_exit(simulation, exit_code)
    cluster.node_processes["n2"].replace(SLEEP, {})

    getattr(cluster, then)("n2")

    assert len(read_events(cluster.folder, "node died")) == 1
    assert [row.stayed_down for row in cluster.list_exits()] == [then == "kill"]


@pytest.mark.parametrize(
    ("ending", "members", "is_death"),
    [
        ("exit 0", ["n1", "n3"], False),
        ("exit 1", ["n1", "n3"], False),
        ("echo 'panic: no such member'; exit 2", ["n1", "n3"], True),
        ("exit 0", ["n1", "n2", "n3"], True),
    ],
)
def test_a_removed_member_may_exit_but_not_crash(simulation, monkeypatch, ending, members, is_death):
    cluster = simulation.start()
    monkeypatch.setattr(lifecycle, "capability", lambda *_: SimpleNamespace(members=lambda *_: members))
    simulation.system.programs["n2"] = ["sh", "-c", ending]

    cluster.start_as("n2", None, [])
    simulation.await_end("n2")

    assert bool(cluster.list_exits()) == bool(list_crashes(Recording(cluster.folder))) == is_death


START_SCRIPTS = {
    "none": 'exec "$@"',
    "dies first": '"$@"; echo never',
    "two deep": 'sh -c \'"$@"; echo never\' inner "$@"; echo never',
    "exits at once": 'trap "exit 0" TERM; "$@" & wait',
    "waits": 'trap : TERM; "$@"',
    "new session": 'setsid "$@"; echo never',
}


@pytest.mark.parametrize("script", START_SCRIPTS)
@pytest.mark.parametrize(
    ("handler", "how"),
    [
        ("exit 0", None),
        ("echo SIGTERM received; exit 7", None),
        ("exit 1", "undeclared code in a stop"),
        ("echo 'panic: close of closed channel'; exit 2", "crash in a stop"),
        ("echo 'panic: close of closed channel'; exit 7", "crash in a stop"),
        ("ulimit -c 0; kill -SEGV $$", "crash in a stop"),
        ("sleep 600", "hang in a stop"),
    ],
)
def test_a_stop_is_judged_alike_behind_any_start_script(simulation, script, handler, how):
    # The server prints only when its child runs, which must get the signal too.
    output = "sh -c 'echo Traceback \\(most recent call last\\):; exec sleep 600'"
    server = ["sh", "-c", f'trap "sleep 0.02; {handler}" TERM; {output} & wait']
    simulation.system.programs["n2"] = ["sh", "-c", START_SCRIPTS[script], "script", *server]
    simulation.system.clean_exit_codes = [7]
    cluster = simulation.start()
    assert until(cluster.node_processes["n2"].output, 30, KERNEL_POLL_S)

    for node in ("n1", "n2", "n2"):
        cluster.stop(node, grace_s=0.1 if node == "n2" and how == "hang in a stop" else 30)

    assert [(row.node, row.how) for row in cluster.list_exits()] == ([("n2", how)] if how else [])
    assert len(list_crashes(Recording(cluster.folder))) == (how == "crash in a stop")
    assert cluster.deaths() == []


@pytest.mark.parametrize("is_monitor_gone", [False, True])
def test_a_kill_from_outside_is_a_death_even_after_a_pause_by_a_rule(simulation, is_monitor_gone):
    cluster = simulation.start()
    simulation.monitor.signals.act(Pause("n2"), "n2", "r1", 0)
    if is_monitor_gone:
        simulation.monitor.take_acts = Mock(side_effect=MonitorGone())

    simulation.processes["n2"].kill()
    simulation.await_end("n2")

    assert [(row.node, row.exit_code) for row in cluster.list_exits()] == [("n2", -signal.SIGKILL)]
    assert not cluster.lives.is_paused_by_rule("n2")


def test_a_restart_with_other_flags_has_the_grace_period_of_a_stop(simulation, monkeypatch):
    cluster = simulation.start()
    stop = Mock(wraps=cluster.node_processes["n2"].stop)
    monkeypatch.setattr(cluster.node_processes["n2"], "stop", stop)

    cluster.start_as("n2", None, [])

    (grace_s,) = stop.call_args.args
    assert grace_s > STOP_GRACE_S


def stop_server(simulation, command):
    """Stop n2, which runs this command, as soon as it has printed something. Return how the stop has failed."""
    simulation.system.programs["n2"] = command
    cluster = simulation.start()
    assert until(cluster.node_processes["n2"].output, 30, KERNEL_POLL_S)
    cluster.stop("n2", grace_s=30)
    return [row.how for row in cluster.list_exits()]


def make_server(handler):
    """Return the command of a server without children. It runs Python statements at SIGTERM."""
    source = f"import os, signal, sys, time, traceback\ndef end(*_): {handler}\nsignal.signal(15, end)\n"
    return [sys.executable, "-uSc", source + "print('ready'); time.sleep(600)"]


@pytest.mark.parametrize("outer", ["none", "dies first"])
@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("handler", "failures"), [("sys.exit()", []), ("1 / 0", ["crash in a stop"]), ("os.abort()", ["crash in a stop"])]
)
def test_a_script_that_drops_the_exit_code_hides_no_crash(simulation, outer, shell, handler, failures):
    inner = [shell, "-c", 'ulimit -c 0; trap : TERM; "$@"; exit 0', "inner", *make_server(handler)]
    assert stop_server(simulation, ["sh", "-c", START_SCRIPTS[outer], "outer", *inner]) == failures


@pytest.mark.parametrize(("exit_code", "failures"), [(7, []), (1, ["crash in a stop"])])
def test_a_logged_exception_may_precede_a_declared_code_unless_a_crash_has_that_too(simulation, exit_code, failures):
    simulation.system.clean_exit_codes = [exit_code]
    handler = f"print('Traceback (most recent call last):', 'BrokenPipeError', sep=chr(10)); sys.exit({exit_code})"
    assert stop_server(simulation, make_server(handler)) == failures


@pytest.mark.parametrize(
    ("handler", "failures"),
    [("exit 0", []), ("exit 1", ["undeclared code in a stop"]), ("ulimit -c 0; kill -SEGV $$", ["crash in a stop"])],
)
def test_a_stop_also_judges_a_program_beside_the_server(simulation, handler, failures):
    script = f"trap '{handler}' TERM; sh -c 'echo ready; exec sleep 600' & wait"
    simulation.system.beside = {"sentinel": ["sh", "-c", script]}
    cluster = simulation.start()
    assert until(lambda: cluster.node_processes["n2"].tail("sentinel").endswith("\nready"), 30, KERNEL_POLL_S)
    cluster.stop("n2", grace_s=30)
    assert [row.how for row in cluster.list_exits()] == failures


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
