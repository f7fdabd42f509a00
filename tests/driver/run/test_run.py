"""The steps of a ``Run``, as tests, scenarios and trials take them. test_runner.py has those of ``raftmon run``."""

import signal
from dataclasses import replace

import pytest

from raftmon.driver.run import final_reads
from raftmon.driver.run.faults.schedule import PlannedFault
from raftmon.driver.run.interruption import OutOfTime
from raftmon.driver.run.run import Run
from raftmon.driver.run.spec import ClusterSpec, LoadSpec
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder, json_lines
from raftmon.setup.errors import RaftmonError
from raftmon.setup.topology import Topology
from raftmon.setup.util.waiting import eventually
from tests.driver.run.cluster.simulation import NODES, START_TIMEOUT_S
from tests.driver.run.cluster.virtual_time import KERNEL_POLL_S

SPEC = ClusterSpec(Topology.star(3), system="fake", start_timeout_s=START_TIMEOUT_S)


@pytest.fixture
def create(simulation, simulated_run):
    """Return a function that creates a run with fake clients and faults."""

    def create(spec=SPEC, **arguments):
        return Run.create(spec, RunFolder.create(simulated_run.store, "run"), adapter=simulation.system, **arguments)

    return create


def test_every_run_stores_its_spec_its_declarations_and_the_clocks(simulation, create):
    simulation.system.promises = {"set": "weak"}
    options = {"server": "/bin/fake", "server_flags": ["--fast"], "tick_ms": 5}
    spec = replace(SPEC, system_options=options, rules=("drop 1%",), peers="silence").with_setup_rules(
        ["far: delay 5ms"]
    )

    config = Recording(create(spec).folder).config

    settings = config.settings
    assert (settings.server, settings.server_flags, settings.options) == ("/bin/fake", ("--fast",), {"tick_ms": 5})
    assert (settings.system, settings.nodes, settings.rules, settings.peers) == ("fake", 3, ("drop 1%",), "silence")
    assert (list(config.nodes), config.promises) == (NODES, {"set": "weak"})
    assert None not in (config.survives, config.monotonic_ns, config.wall_ns, config.utc_offset_s)


def test_what_the_caller_adds_takes_precedence(simulation, create):
    simulation.system.promises = {"set": "weak"}

    config = Recording(create(settings={"workload": "set"}, about={"scenario": "mine", "promises": {}}).folder).config

    assert (config.settings.workload, config.scenario, config.promises) == ("set", "mine", {})


def test_a_secret_among_the_options_is_not_stored(create):
    run = create(replace(SPEC, system_options={"password": "hush-hush-hush"}))

    assert "password" in Recording(run.folder).settings.options
    assert "hush" not in (run.folder.path / "config.json").read_text()


def test_a_load_without_a_duration_is_stopped_and_leaves_second_zero_alone(simulated_run, create):
    with create() as run, run.working(LoadSpec()):
        assert "stop clients" not in simulated_run.steps

    assert simulated_run.steps == ["start clients", "connect clients", "stop clients", "join clients", "close clients"]
    assert (run.facts.began_ns, run.facts.ended_ns) == (None, None)


@pytest.mark.parametrize(
    ("error", "completes_history"), [(AssertionError, True), (KeyboardInterrupt, False), (OutOfTime, False)]
)
def test_clients_complete_the_history_unless_the_process_must_end(simulated_run, create, error, completes_history):
    with create() as run, pytest.raises(error), run.working(LoadSpec()):
        raise error

    assert ("join clients" in simulated_run.steps) == completes_history
    assert simulated_run.steps[-1] == "close clients"


def test_the_final_reads_of_any_run_allow_for_the_latency_of_its_links(create, monkeypatch):
    limits_s = []
    monkeypatch.setattr(final_reads, "read_back", lambda *given, most_s, **_: limits_s.extend([given[2], most_s]))
    run = create(replace(SPEC, topology=replace(SPEC.topology, round_trip_s=1.0)))

    run.read_back(LoadSpec(op_timeout_s=0.5), most_s=3.0)

    assert limits_s == [6.5, 33.0]


def test_a_wait_ends_as_soon_as_the_monitor_dies(simulation, create):
    with pytest.raises(RaftmonError, match="the monitor has died"), create() as run:  # noqa: PT012
        simulation.monitor_process.die()
        run.wait(100)

    assert simulation.time.elapsed_s < 100


def test_a_death_is_noted_once_and_stays_available_to_the_caller(simulation, create):
    with create() as run:
        simulation.crash("n3")
        run.note_processes()
        run.note_processes()

        assert run.facts.deaths == run.cluster.deaths() != []


def test_settling_heals_what_was_left_in_force_and_checks_the_voters(simulation, create):
    healed = []
    with create() as run:
        run.healers.append(lambda: healed.append("a cut"))
        run.cluster.kill("n1")
        run.cluster.pause("n2")
        run.settle()

        assert (healed, run.cluster.stopped("n2"), run.facts.running) == (["a cut"], False, NODES)
        assert run.facts.final_check.has_passed
        assert run.facts.health_after


@pytest.mark.parametrize(
    ("killed", "why", "running"),
    [
        (["n3"], lambda cluster: cluster.gone.add("n3"), ["n1", "n2"]),
        (["n3"], lambda cluster: cluster.member_roles.update(n3="removed"), ["n1", "n2"]),
        (["n3"], lambda cluster: setattr(cluster, "list_reported_roles", lambda _node: ["removed"]), ["n1", "n2"]),
        (["n3"], lambda cluster: setattr(cluster.adapter, "survives", []), ["n1", "n2"]),
        (["n3"], lambda cluster: setattr(cluster.adapter, "survives", ["crash"]), NODES),
        (["n2", "n3"], lambda cluster: setattr(cluster.adapter, "survives", ["crash"]), ["n1"]),
    ],
)
def test_a_killed_node_comes_back_only_as_a_member_that_promises_to(create, killed, why, running):
    with create() as run:
        for node in killed:
            run.cluster.kill(node)
        why(run.cluster)
        run.settle()

        assert run.facts.running == running


@pytest.mark.parametrize(
    ("refusals", "pin", "restarts", "is_known"),
    [
        ({"n2": "no"}, None, False, True),
        ({"n2": "no"}, None, True, None),
        ({}, None, True, False),
        ({}, "n1", False, None),
    ],
)
def test_the_first_clients_show_whether_all_nodes_are_meant_to_serve(
    simulated_run, create, refusals, pin, restarts, is_known
):
    simulated_run.fleet.refusals = lambda: refusals
    with create() as run:
        if restarts:
            run.cluster.kill("n2")
            run.cluster.start("n2")
        run.connect(LoadSpec(pin=pin))

        assert run.cluster.has_refusing_nodes is is_known


def test_settling_revives_no_node_that_has_failed_by_itself(simulation, create):
    with create() as run:
        simulation.crash("n3")
        simulation.processes["n2"].send_signal(signal.SIGSTOP)
        eventually(lambda: run.cluster.stopped("n2"), "the stop", poll_s=KERNEL_POLL_S)
        run.settle()

        assert (run.facts.running, run.cluster.stopped("n2")) == (["n1", "n2"], True)


def test_a_trial_has_its_own_history_and_facts_on_the_running_cluster(simulation, simulated_run, create):
    load = LoadSpec(duration_s=2.0)
    with create() as run:
        trial = run.create_trial(RunFolder.create(simulated_run.store, "trial"), {"seed": "7"})
        with trial.working(load), trial.scheduling([PlannedFault("halves", 0.0, 1.0)]):
            trial.wait(2.0)
        trial.settle()
        assert simulation.list_running() == NODES
        run.cluster.kill("n3")
        recording = trial.open_recording()

    assert [halt.node for halt in recording.log.halts] == ["n3"]

    assert trial.facts.ended_ns - trial.facts.began_ns == 2_000_000_000
    assert (trial.facts.health_after, len(trial.facts.faults)) == (True, 1)
    assert {event["node"] for event in json_lines(trial.folder.history) if "node" in event} == set(NODES)
    assert Recording(trial.folder).settings.seed == "7"
    assert (run.facts.began_ns, run.facts.faults, run.folder.history.exists()) == (None, [], False)
