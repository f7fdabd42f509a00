"""The examples of 0340026 and fff93d7, and a scenario that the search of 0340026 wrote, run unchanged."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup.binaries.servers import resolve
from tests.support.retries import attempts

PROGRAMS = Path(__file__).with_name("programs")
RAFTMON = Path(sys.executable).with_name("raftmon")

pytestmark = pytest.mark.servers


def reproduce(name, store):
    """Return the result of one attempt at a scenario of 0340026."""
    command = [RAFTMON, "reproduce", PROGRAMS / "0340026" / name, "--repeat", "1", "--json", "--store", store]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)["affected"]


def test_the_finding_of_a_search_shows_its_bug(tmp_path):
    assert any(reproduce("found.py", tmp_path)["shown"] for _ in attempts(3, "the server's timing hid the bug"))


def test_the_example_scenario_runs_to_its_end(tmp_path):
    results = (reproduce("my_scenario.py", tmp_path) for _ in attempts(3, "the scenario could not be set up"))
    completed = next(result for result in results if not result["could_not_be_set_up"])
    assert (completed["shown"], completed["of"]) == (0, 1)


def test_the_tutorial_passes(old_python, tmp_path):
    shutil.copy(PROGRAMS / "fff93d7" / "tutorial.py", tmp_path / "test_register.py")
    assert "2 passed" in old_python("-m", "pytest", "-k", "write", "--server", "etcd@3.5.30", cwd=tmp_path)


def test_an_adapter_with_a_codec_for_its_entries_is_valid(old_python, tmp_path):
    system = ["--system", "speaks_raft.py", "--codec", "speaks_raft.py", "--server", resolve("hashicorp-raft").path]
    load = ["--duration", "3", "--rate", "40", "--fault", "none"]
    output = old_python(RAFTMON, "run", *system, *load, "--json", "--store", tmp_path, cwd=PROGRAMS / "fff93d7")
    assert json.loads(output)["valid"] == "valid"
    assert "write" in old_python(RAFTMON, "messages", "--store", tmp_path, "--where", "key ~ k")
