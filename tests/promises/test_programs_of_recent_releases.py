"""Programs written after the manuals of fff93d7 and 68d00a8 give the results that they gave there."""

import json
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.adapters.base import Definite
from raftmon.adapters.etcd.client import hash_kv
from raftmon.driver.cli import main
from raftmon.driver.workloads.base import SOME, WithParameters
from raftmon.setup import install
from raftmon.setup.errors import InputError

PROGRAMS = Path(__file__).with_name("programs")
RELEASED = Path(__file__).with_name("released")
RAFTMON = Path(sys.executable).with_name("raftmon")


@pytest.mark.parametrize("release", ["fff93d7", "68d00a8"])
def test_a_workload_calls_the_constructor_of_its_release(release, capsys):
    runpy.run_path(str(PROGRAMS / release / "with_parameters.py"))
    assert capsys.readouterr().out == "{'keys': 3}\n"


def test_the_bounds_of_a_workloads_parameters_are_checked():
    workload = runpy.run_path(str(PROGRAMS / "fff93d7" / "with_parameters.py"))["Mine"]
    with pytest.raises(InputError, match="keys of the workload mine is 101: give 1 to 100"):
        workload(keys=101)
    with pytest.raises(InputError, match="give 1 or more"):
        WithParameters({"keys": 0}, keys=SOME)


def test_the_installer_takes_a_flag_for_development(tmp_path, monkeypatch):
    monkeypatch.setattr(install, "_stamp", lambda scope: tmp_path / scope.name)
    (tmp_path / "TEST").write_text(install._wanted_hash())
    assert install.is_fresh(dev=False)
    assert not install.is_fresh(dev=True)


def test_a_dry_run_prints_the_outcomes_of_the_manual(capsys):
    runpy.run_path(str(PROGRAMS / "68d00a8" / "dry_run.py"))
    assert capsys.readouterr().out.splitlines() == [
        "0.000ms n1->n2 42 B: delay 5.000 ms (a)",
        "1.000ms n1->n2 MsgApp: drop (b)",
        "1.000ms n2->n1 MsgAppResp: accept",
    ]


@pytest.mark.parametrize(
    ("options", "count"),
    [
        ("--rules drop_k1.py", 32),
        ("--rules echo.py", 1),
        ("--rules append_in_batches.py --rule-option batch=5", 41),
        ("--where key=k1", 85),
    ],
)
def test_rules_and_filters_select_the_same_recorded_messages(options, count, tmp_path, monkeypatch, capsys):
    shutil.unpack_archive(RELEASED / "68d00a8" / "runs.tar.xz", tmp_path)
    monkeypatch.chdir(PROGRAMS / "68d00a8")
    assert main(["messages", "--store", str(tmp_path), "--format", "json", *options.split()]) == 0
    assert len(json.loads(capsys.readouterr().out)) == count


@pytest.mark.servers
@pytest.mark.extended
def test_a_test_that_steers_an_election_passes(old_python, tmp_path):
    shutil.copy(PROGRAMS / "68d00a8" / "steering.py", tmp_path / "test_steering.py")
    assert "1 passed" in old_python("-m", "pytest", cwd=tmp_path)


@pytest.mark.servers
@pytest.mark.extended
def test_a_test_that_changes_a_value_on_purpose_passes(old_python, tmp_path):
    shutil.copy(PROGRAMS / "fff93d7" / "changed_value.py", tmp_path / "test_changed_value.py")
    assert "1 passed" in old_python("-m", "pytest", cwd=tmp_path)


@pytest.mark.sandbox
@pytest.mark.extended
def test_a_system_described_in_toml_is_valid(old_python, tmp_path):
    options = ["--duration", "2", "--rate", "20", "--fault", "none", "--json", "--store", tmp_path]
    output = old_python(RAFTMON, "run", "--system", PROGRAMS / "68d00a8" / "my-raft.toml", *options, cwd=tmp_path)
    assert json.loads(output)["valid"] == "valid"


@pytest.mark.servers
@pytest.mark.extended
def test_a_rule_that_raises_gives_the_corrected_status(tmp_path):
    """The run goes on as on fff93d7, but it is unknown instead of valid (gone.toml)."""
    options = ["--duration", "2", "--rate", "20", "--fault", "none", "--json", "--store", tmp_path]
    command = [RAFTMON, "run", "--rules", PROGRAMS / "fff93d7" / "raises_sometimes.py", *options]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 2, done.stderr
    assert json.loads(done.stdout)["operations"]["write"]["ok"] > 0


@pytest.mark.servers
@pytest.mark.extended
def test_the_hash_of_a_node_is_read_as_in_the_first_releases(cluster):
    target = f"{cluster.inner.topology.host('n1').address}:2379"
    assert hash_kv(target, 0, 5.0)[1] >= 1
    with pytest.raises(Definite):
        hash_kv(target, 10**9, 5.0)
