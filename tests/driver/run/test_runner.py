"""The phases of a run: their order, what the user reads meanwhile, and the facts that reach the verdict."""

import math
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftmon.adapters.hooks import SURVIVES
from raftmon.driver.run import runner
from raftmon.driver.run.progress import STOPPING, STOPPING_AND_DECODING
from raftmon.driver.run.run import Run
from raftmon.driver.storage.results import NO_FINAL_READS
from raftmon.driver.storage.run_folder import CONFIG, STORES, json_lines
from raftmon.monitor.rules.actions.kinds import Kill
from tests.driver.run.cluster.simulation import CRASH, NODES, read_events

RULES = ("mine: n1->n2 drop",)
DECLARATIONS = {"peers_talk": False, "promises": {"set": "weak"}, "survives": ["crash"], "needs_majority": False}
DEFAULTS = {"peers_talk": True, "promises": {}, "survives": list(SURVIVES), "needs_majority": None}


def test_a_run_goes_through_its_phases_in_order(simulation, simulated_run):
    simulated_run.execute()

    assert simulated_run.steps == [
        "starting the cluster",
        "start clients",
        "connecting clients",
        "connect clients",
        "working",
        "first progress",
        "stopping clients",
        "heal faults within 60 s",
        "join clients",
        "close clients",
        "final reads",
        STOPPING,
        "judging",
        "writing the report",
    ]
    events = [event["event"] for event in json_lines(simulated_run.folder.events) if event["event"] != "status"]
    assert events == ["run started", "workload began", "workload ended", "cluster down"]
    assert simulated_run.read_final_results()["valid"] == "valid"
    assert simulation.list_running() == []


def test_clients_faults_and_screen_share_second_zero(simulation, simulated_run):
    zero_ns = simulation.time.monotonic_ns() + 100_000_000

    facts = simulated_run.execute(duration_s=1.5)

    assert facts.began_ns == simulated_run.began_ns == simulation.monitor.began_ns == zero_ns
    assert simulated_run.fleet.began == (zero_ns, 1.5)
    assert simulated_run.progress == [(done_s, 1.5, 5) for done_s in (-0.1, 0.4, 0.9, 1.4)]
    assert facts.ended_ns == zero_ns + 1_500_000_000


def test_the_verdict_gets_the_final_state_of_clients_and_nodes(simulation, simulated_run):
    simulation.system.hash_at = lambda *_: (77, 4)

    facts = simulated_run.execute()

    assert (facts.health_before, facts.health_after, facts.interrupted) == (True, True, False)
    assert facts.clients.ok == 9
    assert facts.running == NODES
    assert facts.final_reads != NO_FINAL_READS
    assert {event["node"] for event in json_lines(simulated_run.folder.history) if "node" in event} == set(NODES)
    assert (simulated_run.folder.path / STORES).exists()


@pytest.mark.parametrize("declared", [{}, DECLARATIONS])
def test_the_plan_and_what_the_adapter_declares_are_saved_before_the_start(simulation, simulated_run, declared):
    def check_folder():
        folder = simulated_run.folder
        saved = folder.read(CONFIG)
        assert {name: saved[name] for name in DECLARATIONS} == DEFAULTS | declared
        assert saved["format"] == 4
        assert folder.read("plan.json")["config"]["seed"] == "7"
        assert folder.is_live
        assert (folder.path / ".reserve").exists()

    vars(simulation.system).update(declared)
    simulated_run.at["start clients"] = check = Mock(side_effect=check_folder)

    simulated_run.execute(seed="7")

    check.assert_called_once()


def test_a_fault_that_outlasts_the_work_is_announced_healed_and_recorded(simulated_run):
    facts = simulated_run.execute(faults="kill-leader@0.5s..9s")

    assert simulated_run.messages[0].startswith("kill-leader will be cut short")
    assert "healing" in simulated_run.steps
    assert [fault.name for fault in facts.faults] == ["kill-leader"]


@pytest.mark.parametrize(
    ("faults", "waits"),
    [("member-remove@0.2s..0.4s", True), ("member-remove@0.6s..0.8s", False), ("kill-n1@0s..", False)],
)
def test_the_work_begins_so_late_that_a_new_cluster_accepts_a_change_of_members(
    simulated_run, simulation, faults, waits
):
    simulation.system.members_fixed_s = 0.5
    simulation.system.members = simulation.system.add_member = simulation.system.remove_member = lambda *_: {}
    simulated_run.execute(faults=faults)

    assert ("waiting until the members can be changed" in simulated_run.steps) == waits


def test_the_end_mentions_decoding_if_messages_are_recorded(simulated_run):
    simulated_run.at["final reads"] = lambda: (simulated_run.folder.path / "messages.sqlite").touch()

    simulated_run.execute()

    assert STOPPING_AND_DECODING in simulated_run.steps


def test_each_trouble_of_the_clients_is_shown_and_logged_once(simulated_run):
    fleet = simulated_run.fleet
    fleet.refusals = lambda: {"n2": "it is a witness"}
    fleet.left_out = lambda: ["there is no cas"]
    fleet.raised = "write: KeyError"

    simulated_run.execute()

    assert simulated_run.messages == [
        "n2 refuses clients while others serve them: it is a witness",
        "there is no cas",
        "a client raised an exception that is neither Definite nor Indefinite, in write: KeyError",
    ]
    for name in ("node refuses clients", "workload leaves out", "client raised"):
        assert len(read_events(simulated_run.folder, name)) == 1


@pytest.mark.parametrize(("step", "is_shown_at_work"), [("first progress", True), ("final reads", False)])
def test_a_crash_is_shown_at_once_and_reaches_the_verdict(simulation, simulated_run, step, is_shown_at_work):
    shown_at_work = []
    simulated_run.at[step] = lambda: simulation.crash("n3")
    simulated_run.at["stopping clients"] = lambda: shown_at_work.extend(simulated_run.messages)

    facts = simulated_run.execute()

    (death,) = facts.deaths
    assert death.startswith(f"n3 ended by itself, with exit code {-CRASH}")
    assert simulated_run.messages == [death]
    assert (death in shown_at_work) == is_shown_at_work
    assert [row.node for row in facts.exits] == ["n3"]
    assert facts.running == ["n1", "n2"]


def test_a_node_that_a_rule_killed_is_restarted_and_awaited(simulation, simulated_run):
    def kill_by_rule():
        simulation.monitor.signals.act(Kill("n3"), "n3", "mine", 0)
        simulation.system.ready_at_s["n3"] = 15

    simulated_run.at["first progress"] = kill_by_rule

    facts = simulated_run.execute(duration_s=5)

    assert simulated_run.messages[0].startswith("n3 killed by rule mine")
    assert simulated_run.messages[1:] == ["waiting for n3 to serve, for at most 20 s"]
    assert (facts.deaths, facts.running) == ([], NODES)


def test_the_rules_are_lifted_for_the_final_reads_and_the_nodes_get_time_to_reconnect(simulation, simulated_run):
    simulated_run.at["working"] = lambda: simulation.system.ready_at_s.update(n2=10)

    facts = simulated_run.execute(rules=RULES)

    assert facts.lifted_rules == ["mine"]
    assert simulated_run.messages == [
        "lifted rule mine (n1->n2 drop) for the recovery and the final reads",
        "waiting for n2 to serve, for at most 20 s",
    ]
    assert simulation.time.elapsed_s >= 10


def test_a_rule_that_blocked_the_start_is_restored_once_the_clients_are_connected(simulation, simulated_run):
    monitor = simulation.monitor
    monitor.held_messages.append({"rule": "mine"})
    simulation.system.ready = lambda *_: monitor.was_lifted.wait(30)
    in_force = []
    simulated_run.at = dict.fromkeys(("connect clients", "working"), lambda: in_force.append(list(monitor.lines)))

    simulated_run.execute(rules=RULES, start_timeout_s=0.003)

    assert in_force == [[], ["mine"]]


@pytest.mark.parametrize(("recovers_at_s", "is_healthy"), [(15, True), (math.inf, False)])
def test_the_cluster_has_the_start_timeout_to_recover(simulation, simulated_run, recovers_at_s, is_healthy):
    simulated_run.at["working"] = lambda: simulation.system.ready_at_s.update(n1=recovers_at_s, n2=recovers_at_s)

    facts = simulated_run.execute()

    assert (facts.health_before, facts.health_after) == (True, is_healthy)
    assert simulated_run.messages == ["waiting for n1, n2 to serve, for at most 20 s"]


@pytest.mark.parametrize(("last_leader", "logged"), [("n1", ["n1"]), ("n2", ["n1", "n2"])])
def test_a_late_leader_is_awaited_and_logged_if_it_is_new(simulation, simulated_run, last_leader, logged):
    def elect_late(node, _timeout_s):
        return node.name == last_leader and simulation.time.elapsed_s > 2.5, 1

    simulated_run.at["final reads"] = lambda: setattr(simulation.system, "leadership", elect_late)

    facts = simulated_run.execute()

    assert (facts.leader_before.leader, facts.leader_after.leader) == ("n1", last_leader)
    statuses = read_events(simulated_run.folder, "status")
    assert [event["node"] for event in statuses if event["role"] == "leader"] == logged


def test_no_leader_is_awaited_if_the_system_cannot_report_one(simulation):
    cluster = simulation.start()
    cluster.adapter = object()

    run = Run(cluster)
    run.note_last_leader(1)

    assert run.facts.leader_after is None
    assert simulation.time.elapsed_s == 0


def test_the_keys_of_a_backup_are_deleted_for_the_workload(simulation, simulated_run, read_notices):
    simulation.system.support_backups(Path("backup.db"))

    simulated_run.execute()

    assert read_notices() == ["deleted 2 keys from the copy of the backup, because the workload uses such names"]


@pytest.mark.parametrize("in_memory", [False, True])
def test_the_nodes_folders_are_kept_wherever_they_were(simulated_run, tmp_path, monkeypatch, in_memory):
    monkeypatch.setattr("raftmon.driver.run.cluster.tmpfs._MEMORY", tmp_path)
    were_linked = []
    simulated_run.at["working"] = lambda: were_linked.append((simulated_run.folder.path / "nodes").is_symlink())

    simulated_run.execute(in_memory=in_memory)

    assert were_linked == [in_memory]
    assert (simulated_run.folder.path / "nodes/n1/stdout.log").exists()


def test_an_interactive_run_has_no_clients_and_records_what_the_user_did(simulation, simulated_run):
    def interact(run, _plan):
        with runner.prompting(run):
            run.cluster.kill("n2")
            run.progress.phase("connecting clients")
        run.facts.running = simulation.list_running()

    facts = simulated_run.execute(interact)

    assert simulated_run.steps == [
        "starting the cluster",
        "the cluster is ready",
        "judging",
        "writing the report",
    ]
    assert [fault.name for fault in facts.faults] == ["kill-n2"]
    assert facts.running == []
    assert not facts.interrupted
    assert len(read_events(simulated_run.folder, "cluster down")) == 1
