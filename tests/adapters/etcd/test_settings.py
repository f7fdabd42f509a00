"""Flags and ``ETCD_*`` variables reach the nodes and are recorded, or they are set aside."""

import subprocess
import sys
from dataclasses import replace

import pytest

from raftmon.adapters.base import NodeCommand
from raftmon.adapters.environment import apply_variables
from raftmon.adapters.registry import system
from raftmon.driver.run.config import RunConfig
from raftmon.driver.run.plan import make_plan
from raftmon.driver.run.replay import replayed
from raftmon.driver.storage.run_folder import CONFIG, RunFolder
from raftmon.setup.errors import InputError
from raftmon.setup.topology import Topology
from raftmon.setup.util.secret_variables import reveal_in_argument


def make_command(options, folder):
    topology = Topology.star(3)
    return system("etcd", {**options, "server": sys.executable}).command(topology.nodes[0], topology, folder)


def in_each_form(name, value):
    yield {"server_flags": [f"--{name}={value}"]}
    yield {"server_flags": [f"-{name}", value]}
    yield {"server_flags": f"--{name} {value}"}
    yield {"environment": [f"ETCD_{name.upper().replace('-', '_')}={value}"]}
    yield {"config": [f"--{name}={value}"]}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("data-dir", "/srv/mine"),
        ("wal-dir", "../../mine"),
        ("log-outputs", "stderr,/srv/mine.log"),
        ("listen-metrics-urls", "unix:///srv/mine"),
        ("listen-client-urls", "http://mine:2379"),
        ("name", "mine"),
        ("discovery-password", "mine"),
        ("auth-token", "jwt,priv-key=/srv/mine.key"),
        ("peer-cert-allowed-cn", "mine"),
        ("trusted-ca-file", "/srv/mine.crt"),
    ],
)
def test_what_belongs_to_another_cluster_is_named_and_reaches_neither_node_nor_record(name, value, tmp_path):
    for options in in_each_form(name, value):
        assert make_command(options, tmp_path) == make_command({}, tmp_path)
        said = system("etcd", options).server_settings.describe()
        assert name in said.partition("set aside")[2].lower().replace("_", "-")
        assert "mine" not in said + str(make_plan(RunConfig(options=options)).to_json())


@pytest.mark.parametrize(
    ("name", "options"),
    [
        ("etcd", {"node_flags": ["--data-dir", "/srv/mine"]}),
        ("consul", {"server_flags": ["-data-dir=/srv/mine"]}),
        ("consul", {"server_flags": ["-log-file", "mine"]}),
        ("galera", {"server_flags": ["--datadir=mine"]}),
        ("nats", {"server_flags": ["--log=mine"]}),
        ("nats", {"server_flags": ["-sd", "../mine"]}),
        ("redis", {"server_flags": ['dir "/srv/mine"']}),
        ("galera", {"server_flags": ["--datadir=/srv/mine"]}),
    ],
)
def test_a_folder_outside_the_run_is_refused_where_it_is_not_set_aside(name, options):
    with pytest.raises(InputError, match="outside the run"):
        system(name, options)


@pytest.mark.parametrize(
    ("options", "is_used"),
    [
        ({"server_flags": ["--initial-cluster-token=mine"]}, True),
        ({"server_flags": ["--initial-cluster-token=mine"], "environment": ["ETCD_NAME=a"]}, True),
        ({"server_flags": ["--initial-cluster-token=mine", "--name=a"]}, False),
        ({"environment": ["ETCD_INITIAL_CLUSTER_TOKEN=mine"]}, False),
        ({"config": ["--initial-cluster-token=mine"]}, False),
    ],
)
def test_the_clusters_token_is_used_and_recorded_only_if_it_is_given_on_purpose(options, is_used, tmp_path):
    recorded = make_plan(RunConfig(options=options)).config.options
    for seen in (make_command(options, tmp_path), recorded, make_command(recorded, tmp_path)):
        assert ("=mine" in reveal_in_argument(str(seen))) is is_used


def test_a_file_that_would_replace_all_flags_is_refused():
    with pytest.raises(InputError, match="config=mine"):
        system("etcd", {"server_flags": ["--config-file=mine"]})


@pytest.mark.parametrize(
    ("flags", "tls"),
    [
        (["--peer-auto-tls"], "peers"),
        (["--peer-auto-tls=false"], "off"),
        (["--peer-cert-file=a.crt", "--cert-file=a.crt"], "all"),
        (["--peer-cert-file=a.crt", "--listen-peer-urls=http://db1:2380"], "off"),
        (["--listen-client-urls=https://db1:2379,http://127.0.0.1:2379"], "clients"),
    ],
)
def test_tls_is_on_where_the_settings_have_it_unless_the_option_decides(flags, tls):
    assert system("etcd", {"server_flags": flags}).server_settings.tls == tls
    assert system("etcd", {"server_flags": flags, "tls": "off"}).server_settings.tls == "off"


@pytest.mark.parametrize(
    ("flags", "tls"),
    [
        (["--peer-auto-tls=false"], "off"),
        (["--tls-min-version=TLS1.3"], "peers"),
        (["--listen-metrics-urls=https://127.0.0.1:2381", f"--cert-file={__file__}"], None),
        (["--listen-client-urls=http://0.0.0.0:2379", "--log-outputs=stderr,stdout"], None),
        (["--host-whitelist=10.77.1.2"], None),
        (["--peer-cert-allowed-cn=n1", "--client-cert-allowed-hostname=c1", f"--client-crl-file={__file__}"], "all"),
        ([f"--auth-token=jwt,priv-key={__file__}"], None),
    ],
)
def test_a_flag_with_an_effect_reaches_the_node(flags, tls, tmp_path):
    assert set(flags) <= set(make_command({"server_flags": flags, "tls": tls}, tmp_path / "n1").argv)


@pytest.mark.parametrize(
    "options", [{"config": ["--host-whitelist=db1"]}, {"server_flags": ["--name=db1", "--host-whitelist=db1"]}]
)
def test_a_restriction_of_another_cluster_is_set_aside(options, tmp_path):
    assert make_command(options, tmp_path) == make_command({}, tmp_path)


@pytest.mark.parametrize(
    ("options", "flag"),
    [
        ({"server_flags": ["--log-outputs=stderr,mine"]}, "--log-outputs=stderr,"),
        ({"environment": ["ETCD_LOG_OUTPUTS=mine"]}, "--log-outputs="),
        ({"node_flags": ["--data-dir", "./mine"]}, "--data-dir="),
        ({"node_flags": ["--wal-dir=mine"]}, "--wal-dir="),
    ],
)
def test_a_relative_path_lies_in_the_nodes_folder(options, flag, tmp_path):
    assert f"{flag}{tmp_path}/mine" in make_command(options, tmp_path).argv


def test_each_source_of_a_timeout_replaces_the_one_before(tmp_path):
    sources = {
        "config": ["--election-timeout=2000"],
        "environment": ["ETCD_ELECTION_TIMEOUT=3000"],
        "election_ms": 4000,
        "server_flags": ["--election-timeout", "5000"],
        "node_flags": ["--election-timeout=6000"],
    }
    options = {}
    for seconds, (name, value) in enumerate(sources.items(), 2):
        options[name] = value
        command = make_command(options, tmp_path)
        assert [flag for flag in command.argv if "election" in flag] == [f"--election-timeout={seconds}000"]
        assert not command.env
        assert system("etcd", options).raft_traits.election_timeout_s[0] == seconds


def test_the_option_sets_only_variables_of_etcd():
    with pytest.raises(InputError, match="ETCD_NAME=VALUE"):
        system("etcd", {"environment": ["GOGC=1"]})


@pytest.mark.parametrize("recorded", [{}, {"ETCD_MAX_TXN_OPS": "7"}])
def test_a_replay_has_the_recorded_variables_and_no_others(recorded, monkeypatch, tmp_path):
    folder = RunFolder(tmp_path)
    with monkeypatch.context() as first_shell:
        for name, value in {**recorded, "ETCD_ROOT_PASSWORD": "hidden"}.items():
            first_shell.setenv(name, value)
        folder.save(CONFIG, make_plan(RunConfig()).to_json())
    assert "hidden" not in (tmp_path / CONFIG).read_text()

    monkeypatch.setenv("ETCD_MAX_WALS", "9")
    command = make_command(replayed(folder, trusted=False).adapter_options(), tmp_path)
    assert command.env == recorded
    assert "-uETCD_MAX_WALS" in command.argv


def test_a_withheld_variable_does_not_reach_the_process(monkeypatch, tmp_path):
    monkeypatch.setenv("ETCD_MAX_WALS", "9")
    plain = NodeCommand(("printenv", "ETCD_MAX_WALS"), tmp_path)
    assert subprocess.run(plain.argv, capture_output=True).stdout == b"9\n"
    assert subprocess.run(apply_variables(plain, "ETCD_", []).argv, capture_output=True).stdout == b""


@pytest.mark.parametrize(
    "wish",
    [
        {"rules": ("MsgApp drop",)},
        {"rules": ("leader->* drop",)},
        {"rules": ("when term > 3: n1->n2 drop",)},
        {"faults": "lose-messages(MsgApp)"},
        {"faults": "kill-one@when(term > 3)..1s"},
    ],
)
def test_what_needs_messages_is_refused_only_with_tls(wish):
    config = RunConfig(**wish)
    make_plan(config)
    with pytest.raises(InputError, match="use TLS"):
        make_plan(replace(config, options={"tls": "peers"}))


@pytest.mark.parametrize("election_ms", [999, 50_001])
def test_timers_that_etcd_would_refuse_are_bad_input(election_ms, tmp_path):
    options = {"config": [f"--election-timeout={election_ms}"], "heartbeat_ms": 200}
    with pytest.raises(InputError, match=f"200 ms and its election timeout {election_ms} ms"):
        make_command(options, tmp_path)
    assert "--election-timeout=1000" in make_command({"heartbeat_ms": 200}, tmp_path).argv


@pytest.mark.parametrize("options", [{}, {"log_level": "error"}, *in_each_form("log-level", "error")])
@pytest.mark.parametrize("is_run", [True, False])
def test_a_run_logs_elections_unless_the_user_has_chosen_a_level(options, is_run, tmp_path):
    topology = Topology.star(3)
    adapter = system("etcd", {**options, "server": sys.executable})
    if is_run:
        adapter.log_elections()
    command = adapter.command(topology.nodes[0], topology, tmp_path)

    default = "info" if is_run else "warn"
    assert [word for word in command.argv if "log-level" in word] == [f"--log-level={'error' if options else default}"]
    assert "ETCD_LOG_LEVEL" not in command.env
