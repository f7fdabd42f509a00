"""Programs, tests and command lines that were written after the manual of e1b7e21 have the effect that they had."""

import errno
import json
import runpy
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.driver.checkers.base import Valid
from raftmon.driver.cli import main
from tests.monitor.raft.codecs import test_grpc_calls
from tests.monitor.raft.codecs.talks import decoded
from tests.monitor.raft.test_group_finder import Group, Network
from tests.mutants.variants import FORWARDS_ERRORS, build_variant

PROGRAMS = Path(__file__).with_name("programs") / "e1b7e21"
EXAMPLE_SYSTEMS = Path(__file__).parents[2] / "examples" / "systems"
RAFTMON = Path(sys.executable).with_name("raftmon")


def measure_incidents(old_python, run: str, folder: Path) -> list[dict]:
    """Return what the program prints for a run of e1b7e21. It lacks its stored incidents, so they are found again."""
    shutil.unpack_archive(PROGRAMS / f"{run}.tar.xz", folder)
    return list(map(json.loads, old_python(PROGRAMS / "measure_incidents.py", folder).splitlines()))


@pytest.mark.slow
def test_a_failover_is_one_phase(old_python, tmp_path):
    assert measure_incidents(old_python, "zookeeper-kill", tmp_path) == [
        {"causes": ["kill-leader"], "failovers": [5435.0]}
    ]
    assert "until the followers noticed" in old_python(RAFTMON, "explain", tmp_path)


@pytest.mark.slow
def test_a_cause_has_the_name_of_the_topologys_rule(old_python, tmp_path):
    assert measure_incidents(old_python, "lossy-links", tmp_path)[0]["causes"] == ["rule loss-1"]
    summary = old_python(RAFTMON, "explain", tmp_path)
    assert "due to --link-loss" in summary
    assert "loss-1" not in summary


def test_a_codec_unpacks_a_flow_and_has_the_members_of_grpc_calls():
    codec = runpy.run_path(str(PROGRAMS / "grpc_codec.py"))
    codec["MyCalls"].descriptor = test_grpc_calls.DESCRIPTOR
    _, messages = decoded(codec["CODEC"], test_grpc_calls.talk())
    link = "10.77.2.2 to 10.77.1.2"
    assert [message.extra for message in messages[:2]] == [{"link": link, "encoding": how} for how in (None, "gzip")]


@pytest.mark.parametrize(
    ("route", "settings"),
    [
        pytest.param(lambda node: {"fields": {"cluster_member": node}}, {}, id="field"),
        pytest.param(lambda node: {"header": f"\r\nX-Cluster-Node: {node}"}, {}, id="header"),
        pytest.param(lambda node: {"fields": {"region": node}}, {"fields": {"region": "ignore"}}, id="ignored field"),
    ],
)
def test_one_group_whose_requests_name_their_receiver_is_valid(tmp_path, route, settings):
    network = Network(tmp_path, lambda _sender, receiver, _group, _call: route(f"n{receiver}"), **settings)
    group = Group(network, 0)
    group.elect(1)
    group.append("a write")
    result, _ = network.judge()
    assert result.valid is Valid.YES, result.sentence


def test_the_doctor_only_warns_of_a_folder_that_need_not_be_the_store(monkeypatch, capsys, tmp_path):
    """As in ``raftmon doctor && raftmon run --store ~/store``, in a folder that Windows shares with Linux."""

    def refuse(_listener, _path):
        raise OSError(errno.EOPNOTSUPP, "Operation not supported")

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket.socket, "bind", refuse)
    monkeypatch.setattr("raftmon.driver.cli.doctor.examine", list)
    assert main(["doctor"]) == 0
    assert "give --store a folder on a Linux file system" in capsys.readouterr().out


@pytest.mark.servers
@pytest.mark.extended
def test_the_run_of_a_program_has_the_workload_that_was_given(old_python, tmp_path):
    options = ["--workload", "uniform", "--fault", "none", "--json", "--store", tmp_path]
    results = json.loads(old_python(RAFTMON, "run", "--client", f"{sys.executable} {PROGRAMS / 'writer.py'}", *options))
    assert results["config"]["workload"] == "uniform"
    assert (tmp_path / "etcd-uniform").is_dir()


@pytest.mark.sandbox
@pytest.mark.extended
def test_an_adapter_has_an_attribute_with_the_name_of_a_later_hook(old_python, tmp_path):
    options = ["--fault", "none", "--duration", "1", "--rate", "20", "--json", "--store", tmp_path]
    output = old_python(RAFTMON, "run", "--system", PROGRAMS / "chatty_system.py", *options, cwd=EXAMPLE_SYSTEMS)
    assert json.loads(output)["valid"] == "valid"


@pytest.mark.servers
@pytest.mark.extended
def test_a_shared_cluster_keeps_its_data_after_a_test_that_left_a_rule(tmp_path):
    shutil.copy(PROGRAMS / "shared_data.py", tmp_path / "test_shared.py")
    command = [sys.executable, "-m", "pytest", "-q", "--tb=line"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
    assert "1 failed, 3 passed, 1 xfailed" in done.stdout, done.stdout


@pytest.mark.servers
@pytest.mark.extended
def test_the_stores_are_compared_without_an_added_member_that_is_dead(old_python, tmp_path):
    shutil.copy(PROGRAMS / "added_member.py", tmp_path / "test_member.py")
    assert "1 passed" in old_python("-m", "pytest", cwd=tmp_path)


@pytest.mark.sandbox
@pytest.mark.extended
def test_a_doubted_response_fails_no_test(old_python, tmp_path):
    shutil.copy(PROGRAMS / "strict_failover.py", tmp_path / "test_failover.py")
    system = build_variant(FORWARDS_ERRORS, tmp_path / "server")
    output = old_python("-m", "pytest", f"--system={system}", "-Werror::raftmon.testing.RaftmonWarning", cwd=tmp_path)
    assert "not taken as answers" in output


@pytest.mark.servers
@pytest.mark.extended
def test_a_run_whose_fault_found_no_leader_gives_the_corrected_status(tmp_path):
    """The run goes on as on e1b7e21, but it is unknown instead of valid (gone.toml)."""
    options = ["--rule", "drop @0.5s..", "--duration", "5", "--rate", "20", "--json", "--store", tmp_path]
    command = [RAFTMON, "run", "--fault", "kill-leader@4.5s..5s", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 2, done.stderr
    assert json.loads(done.stdout)["faults"][0]["lacked_leader"]
