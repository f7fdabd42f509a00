from __future__ import annotations

import sys

import pytest

from raftmon.adapters.zookeeper.adapter import ZooKeeperAdapter
from raftmon.driver.cli import run_options
from raftmon.driver.cli.ignored_options import warn_of_ignored
from raftmon.driver.run.runner import make_plan
from raftmon.driver.run.topologies.registry import place
from raftmon.driver.tools.compare.commands.reckon import FAILURES, _find_inapplicable, config_of, parser
from raftmon.driver.tools.compare.reckon import list_compared_options
from raftmon.driver.workloads.registry import parameters_of
from raftmon.setup.errors import InputError


@pytest.fixture(autouse=True)
def no_server_is_looked_for(monkeypatch: pytest.MonkeyPatch):
    for module in ("tools.compare.commands.reckon", "cli.run_options"):
        monkeypatch.setattr(f"raftmon.driver.{module}.with_server", lambda *_: {"server": sys.executable})


def config(*words: str):
    return config_of(parser().parse_intermixed_args(list(words)))


def plan(*words: str):
    from raftmon.adapters.registry import system

    made = config(*words)
    return make_plan(made, system(made.system, made.adapter_options()))


def test_the_defaults_are_reckons():
    found = config("etcd", "simple", "uniform", "none")
    assert (found.nodes, found.client_hosts, found.rate, found.duration_s) == (3, 1, 100, 60)
    assert (found.link_latency_ms, found.link_jitter_ms, found.link_loss_percent) == (20, 0, 0)
    assert found.options == {"election_ms": 1000, "heartbeat_ms": 100}
    parameters = parameters_of(found.workload, found.workload_options)
    assert parameters == {"max_key": 1, "payload_size": 10, "write_ratio": 1.0}


@pytest.mark.parametrize(
    ("failure", "faults"),
    [
        ("none", []),
        ("leader", [("leader", 30, 60)]),
        ("leader-recovery", [("leader-recovery", 20, 40)]),
        ("partial-partition", [("partial-partition", 20, 40)]),
        ("intermittent-full", [("intermittent-full", 20, 40)]),
        ("kill-n", [("kill-n", 30, 60)]),
        ("stat", []),
    ],
)
def test_failures_come_at_reckons_times(failure: str, faults):
    found = plan("etcd", "simple", "uniform", failure, "--kill-n", "1")
    assert [(fault.name, round(fault.start_s, 3), round(fault.stop_s, 3)) for fault in found.faults] == faults


def test_an_intermittent_failure_has_reckons_mtbf():
    assert plan("etcd", "simple", "uniform", "intermittent-partial").faults[0].options["mtbf"] == "1s"
    found = plan("etcd", "simple", "uniform", "intermittent-partial", "--mtbf", "0.5")
    assert found.faults[0].options == {"mtbf": "0.5s", "how": "drop-at-sender"}


def test_kill_n_kills_as_many_as_it_is_told():
    assert plan("etcd", "simple", "uniform", "kill-n", "--kill-n", "2").faults[0].options == {"n": "2"}
    assert plan("etcd", "simple", "uniform", "kill-n").faults == ()


def test_latency_is_that_of_one_way_between_hosts_and_jitter_a_share_of_it():
    found = plan("etcd", "simple", "uniform", "none", "--link-latency", "50", "--link-jitter", "0.1")
    assert all(rule.endswith("delay 50ms ±5ms") for rule in found.placement.rules)


def test_a_wan_has_a_client_a_node():
    found = plan("etcd", "wan", "uniform", "none", "--number-nodes", "5", "--number-clients", "1")
    assert len(found.topology.clients) == 5


def test_the_election_timeout_is_the_failure_timeout():
    found = config("etcd-pre-vote", "simple", "uniform", "none", "--failure_timeout", "0.5")
    assert found.options == {"election_ms": 500, "heartbeat_ms": 50}


@pytest.mark.parametrize("name", ["zookeeper", "zookeeper-fle"])
def test_zookeeper_has_reckons_timers(name, tmp_path):
    found = plan(name, "simple", "none")

    ZooKeeperAdapter(found.config.adapter_options()).command(found.topology.nodes[0], found.topology, tmp_path)

    assert found.config.system == "zookeeper"
    assert (tmp_path / "zoo.cfg").read_text().split()[:3] == ["tickTime=100", "initLimit=10", "syncLimit=10"]


@pytest.mark.parametrize(("loss", "actions"), [("0", set()), ("1", {"loss"})])
def test_a_wan_with_a_latency_of_zero_has_no_delay(loss, actions):
    found = plan("etcd", "wan", "none", "--link-latency", "0", "--link-loss", loss)
    assert {rule.partition("-")[0] for rule in found.placement.rules} == actions


@pytest.mark.parametrize(
    ("options", "has_delays"), [("", True), ("--link-latency 0", False), ("--link-latency=0ms", False)]
)
@pytest.mark.parametrize("topology", ["wan", "wan:tokyo,oregon,seoul"])
def test_a_run_on_a_wan_has_the_latencies_of_regions_unless_one_is_given(topology, options, has_delays):
    found = run_options.config_of(run_options.make_run_parser().parse_args(["--topology", topology, *options.split()]))
    assert bool(place(found.topology, 3, 3, transparent=False).rules) == has_delays


def test_every_failure_of_reckon_is_known():
    for failure in FAILURES:
        plan("etcd", "simple", "uniform", failure)


def test_a_system_that_only_reckon_has_is_refused_in_words():
    with pytest.raises(InputError, match="reckon's own build"):
        config("etcd+sbn", "simple", "uniform", "none")


OF_TESTER = (
    "etcd-pre-vote wan leader --number-nodes 5 --number-clients 1 --client go --link-latency 50 --link-loss 0 "
    "--link-jitter 0.1 --new_client_per_request False --mtbf 1 --kill-n 0 --write-ratio 1 --rate 1000 --duration 60 "
    "--arrival-process poisson --system_logs /results/logs --result-location /results/res.json --data-dir=/data "
    "--failure_timeout 0.5 --delay_interval 0.1"
)
OF_LOSSY_ETCD = (
    "etcd simple --number-nodes 7 --number-clients 1 --arrival-process=poisson --write-ratio 1 kill-n "
    "--client go-tracer --system_logs /results/logs --rate 10 --duration 60 --result-location /results/res.res "
    "--kill-n 3 --link-loss 0.1"
)
"""Command lines with the arguments and the order of reckon's scripts/tester.py and scripts/lossy_etcd.py (df17d81)."""


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (OF_TESTER, ("etcd-pre-vote", "wan", 5, "poisson", "leader", 500)),
        (OF_LOSSY_ETCD, ("etcd-no-pre-vote", "simple", 7, "poisson", "kill-n(n=3)@50%..", 1000)),
        (
            "etcd simple none --key-distribution uniform --arrival poisson",
            ("etcd-no-pre-vote", "simple", 3, "poisson", "none", 1000),
        ),
    ],
)
def test_the_command_lines_of_reckons_scripts_are_understood(line, expected):
    found = config(*line.split())
    assert (
        found.system,
        found.topology,
        found.nodes,
        found.arrival,
        found.faults,
        found.options["election_ms"],
    ) == expected
    assert found.workload == "uniform"


def test_the_rate_decides_the_number_of_clients_unless_it_is_given():
    assert config("etcd", "simple", "none", "--rate=1000").clients >= 1000 * 6 * 0.02
    assert config("etcd", "simple", "none", "--rate=1000", "--link-latency=50").clients >= 1000 * 6 * 0.05
    assert config("etcd", "simple", "none", "--rate=1000", "--threads=7", "--number-clients=2").clients == 14

    with_fault = config("etcd", "simple", "partial-partition")
    assert with_fault.clients > with_fault.rate * with_fault.op_timeout_s
    assert f"--clients {with_fault.clients} " in " ".join(list_compared_options())


def test_options_without_an_effect_get_a_warning(capsys):
    arguments = parser().parse_intermixed_args(["zookeeper", "simple", "--failure_timeout=2", "kill-n", "--kill-n=1"])
    warn_of_ignored("reckon", arguments, _find_inapplicable(arguments))
    assert capsys.readouterr().err == "raftmon reckon: warning: --failure-timeout has no effect on zookeeper\n"
