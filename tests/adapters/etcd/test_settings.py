"""Flags and ``ETCD_*`` variables reach the nodes and are recorded, or they are refused."""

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


def make_command(options, folder):
    topology = Topology.star(3)
    return system("etcd", {**options, "server": sys.executable}).command(topology.nodes[0], topology, folder)


@pytest.mark.parametrize(
    ("flag", "tls", "advice"),
    [
        ("--peer-auto-tls", "off", "tls=peers"),
        ("--peer-auto-tls", "peers", "leave it out"),
        ("--peer-cert-file=peer.crt", "off", "tls=peers"),
        ("-cert-file=server.crt", "peers", "tls=all"),
        ("--client-cert-auth=true", "peers", "tls=all"),
        ("--tls-min-version=TLS1.3", "off", "tls=peers"),
        ("--listen-client-urls=https://127.0.0.1:2379", "off", "tls=all"),
        ("--config-file=etcd.yml", "off", "ignore all flags"),
    ],
)
def test_a_flag_without_its_effect_is_refused(flag, tls, advice):
    with pytest.raises(InputError, match=advice):
        system("etcd", {"server_flags": [flag], "tls": tls})


@pytest.mark.parametrize(
    ("flags", "tls"),
    [
        (["--peer-auto-tls=false"], "off"),
        (["--tls-min-version=TLS1.3"], "peers"),
        (["--listen-metrics-urls=https://127.0.0.1:2381", "--cert-file=metrics.crt"], "off"),
    ],
)
def test_a_flag_with_an_effect_reaches_the_node(flags, tls, tmp_path):
    assert make_command({"server_flags": flags, "tls": tls}, tmp_path / "n1").argv[-1] == flags[-1]


@pytest.mark.parametrize(("name", "advice"), [("ETCD_PEER_AUTO_TLS", "tls=peers"), ("ETCD_NAME", "unset it")])
def test_a_variable_without_its_effect_is_refused(name, advice, monkeypatch, tmp_path):
    monkeypatch.setenv(name, "true")
    with pytest.raises(InputError, match=f"{name} .*{advice}"):
        make_command({}, tmp_path)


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
