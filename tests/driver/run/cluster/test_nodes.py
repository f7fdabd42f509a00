"""What faults and tests do to the nodes of a running cluster, and what the log says about it."""

import signal
from pathlib import Path

import pytest

from raftmon.driver.run.cluster.restored_keys import clear_workload_keys
from raftmon.driver.storage.recording import Recording
from raftmon.setup.util.waiting import until
from tests.driver.run.cluster.fake_system import SLEEP
from tests.driver.run.cluster.simulation import NODES, list_node_events
from tests.driver.run.cluster.virtual_time import KERNEL_POLL_S


def test_the_node_of_a_failed_host_is_cut_off_until_it_is_started_with_its_data(simulation):
    cluster = simulation.start()
    (cluster.log_folder("n2") / "wal").touch()

    cluster.kill("n2", host=True)
    cluster.kill("n2", host=True)
    assert simulation.processes["n2"].returncode == -signal.SIGKILL
    assert simulation.monitor.lines == {"dead-n2": "n2->n1,n3,n4 or n1,n3,n4->n2 drop"}

    cluster.start("n2")
    assert simulation.list_running() == NODES
    assert simulation.monitor.lines == {}
    assert (cluster.log_folder("n2") / "wal").exists()
    assert list_node_events(cluster) == ["n2 killed", "n2 killed", "n2 started"]


@pytest.mark.parametrize(("host", "monitored"), [(None, True), (False, True), (True, False)])
def test_a_process_can_be_killed_without_cutting_off_its_host(simulation, host, monitored):
    cluster = simulation.start(monitored=monitored)

    cluster.kill("n2", host=host)
    assert cluster.alive() == ["n1", "n3"]
    assert simulation.monitor.lines == {}

    cluster.start("n2")
    assert cluster.alive() == NODES


@pytest.mark.parametrize(("host", "peers"), [(None, "silence"), (False, "resets")])
def test_a_kill_that_does_not_choose_is_that_of_the_run(simulation, host, peers):
    cluster = simulation.start(peers="silence")

    cluster.kill("n2", host=host)
    assert ("dead-n2" in simulation.monitor.lines) == (peers == "silence")
    assert Recording(cluster.folder).log.downtimes[-1].cause.peers == peers


def test_a_node_stands_still_from_the_beginning_of_its_kill(simulation, monkeypatch):
    cluster = simulation.start()
    steps = []
    monkeypatch.setattr(cluster.node_processes["n2"], "freeze", lambda: steps.append("freeze"))
    monkeypatch.setattr(cluster.lives, "kill", steps.append)

    cluster.kill("n2")
    assert steps == ["freeze", "n2"]


def test_only_running_members_count_as_restarted(simulation):
    cluster = simulation.start()

    for node in ("n1", "n2", "n4"):
        cluster.start_fresh(node, [*NODES, "n4"])
    cluster.kill("n1")

    assert cluster.restarted() == {"n2": simulation.time.monotonic_ns()}


def test_a_stop_is_logged_as_a_kill_only_if_the_node_ignores_sigterm(simulation):
    simulation.system.programs["n2"] = ["sh", "-c", "trap '' TERM; echo deaf; exec sleep 600"]
    cluster = simulation.start()
    assert until(cluster.node_processes["n2"].output, 30, KERNEL_POLL_S)

    cluster.stop("n1", grace_s=30)
    cluster.stop("n2", grace_s=0)
    cluster.stop("n2")

    assert list_node_events(cluster) == ["n1 stopped", "n2 killed", "n2 stopped"]
    assert cluster.alive() == ["n3"]


def test_a_paused_node_is_stopped_until_it_is_resumed(simulation):
    cluster = simulation.start()
    cluster.kill("n3")

    cluster.pause("n2")
    assert list(filter(cluster.stopped, NODES)) == ["n2"]

    cluster.resume("n2")
    assert not cluster.stopped("n2")
    assert list_node_events(cluster) == ["n3 killed", "n2 paused", "n2 resumed"]


def test_a_fresh_start_empties_the_data_folder_and_follows_no_link(simulation):
    cluster = simulation.start()
    data = cluster.log_folder("n2")
    (data / "member/wal").mkdir(parents=True)
    (data / "lock").touch()
    (data / "link").symlink_to(cluster.log_folder("n1"))
    (data / "link/kept").touch()
    previous = simulation.processes["n2"]

    cluster.start_fresh("n2", ["n1", "n2"])

    assert previous.returncode == -signal.SIGKILL
    assert list(data.iterdir()) == []
    assert (cluster.log_folder("n1") / "kept").exists()
    assert simulation.environments["n2"]["MEMBERS"] == "n1 n2"
    assert list_node_events(cluster) == ["n2 stopped", "n2 begins on other data", "n2 started"]


def test_a_spare_joins_with_its_own_server_and_flags(simulation):
    cluster = simulation.start(system_options={"server_flags": ["--common"]})

    cluster.start_as("n4", "new", ["--learner"], members=["n1", "n4"])

    expected = {"SERVER": "new", "FLAGS": "--common --learner", "MEMBERS": "n1 n4", "STATE": "existing"}
    assert {name: simulation.environments["n4"][name] for name in expected} == expected
    assert cluster.alive() == [*NODES, "n4"]


def test_an_upgrade_stops_the_node_gracefully_and_keeps_its_flags(simulation):
    cluster = simulation.start()
    cluster.start_as("n2", None, ["--own"])
    previous = simulation.processes["n2"]

    cluster.upgrade("n2", "new")

    assert previous.returncode == -signal.SIGTERM
    assert simulation.environments["n2"]["SERVER"] == "new"
    assert simulation.environments["n2"]["FLAGS"] == "--own"
    assert list_node_events(cluster)[2:] == ["n2 stopped", "n2 started", "n2 upgraded"]


def test_flags_for_one_start_are_gone_at_the_next(simulation):
    cluster = simulation.start()
    cluster.start_as("n2", "new", ["--own"])

    cluster.start_once_with("n2", ["--force"])
    assert simulation.environments["n2"]["FLAGS"] == "--own --force"

    cluster.kill("n2")
    cluster.start("n2")
    assert simulation.environments["n2"]["FLAGS"] == "--own"
    assert simulation.environments["n2"]["SERVER"] == "new"


def test_a_restore_ends_all_nodes_and_starts_the_members_as_another_cluster(simulation):
    simulation.system.support_backups(Path("first.db"))
    cluster = simulation.start()
    cluster.start_fresh("n4", [*NODES, "n4"])
    cluster.kill("n1")
    earlier = len(list_node_events(cluster))

    cluster.restore(Path("second.db"))

    assert cluster.alive() == NODES
    assert {(cluster.log_folder(node) / "origin").read_text() for node in NODES} == {"second.db, generation 2"}
    assert list_node_events(cluster)[earlier:] == [
        *(f"{node} stopped" for node in ("n2", "n3", "n4")),
        *(f"{node} begins on other data" for node in NODES),
        *(f"{node} started" for node in NODES),
    ]


@pytest.mark.parametrize(("leader", "asked"), [("n3", "n3"), (None, "n1")])
def test_the_keys_of_a_workload_are_deleted_once_after_a_restore(simulation, read_notices, leader, asked):
    simulation.system.support_backups(None)
    simulation.system.clear_keys = lambda node, *_: 2 if node.name == asked else 0
    simulation.system.leader = leader
    cluster = simulation.start()
    clear_workload_keys(cluster, "register", {})
    assert read_notices() == []

    cluster.restore(Path("backup.db"))
    clear_workload_keys(cluster, "register", {})
    clear_workload_keys(cluster, "register", {})

    assert read_notices() == ["deleted 2 keys from the copy of the backup, because the workload uses such names"]


def test_the_program_of_a_running_node_is_its_library_and_its_first_words(simulation):
    simulation.system.programs["n1"] = [*SLEEP, "1", "2"]
    cluster = simulation.start()
    cluster.kill("n2")
    until(lambda: "PYTHONPATH" in cluster.program("n1"), 30, KERNEL_POLL_S)  # /proc is empty during the exec

    assert cluster.program("n1") == "PYTHONPATH=library sleep 600 1"
    assert cluster.program("n2") is None


def test_the_program_of_a_java_server_has_its_class_path(simulation):
    simulation.system.programs["n1"] = ["sh", "-c", "sleep 600; :", "-cp", "release-2/libs"]
    cluster = simulation.start()

    until(lambda: "release-2/libs" in cluster.program("n1"), 30, KERNEL_POLL_S)
