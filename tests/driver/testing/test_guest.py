"""The plugin leaves a project's own options, fixtures and markers alone."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.driver.testing.options import expand_short_names

pytestmark = pytest.mark.slow

OWN_SEED = """
def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=7)
"""
PRINT_OPTIONS = """
def test_options(pytestconfig):
    names = ("--seed", "--raftmon-seed", "--raftmon-nodes", "--nodes", "system")
    print([pytestconfig.getoption(name) for name in names])
"""
OWN_NAMES = """
import os
import pytest

COLLECTED_IN = os.getpid(), os.readlink("/proc/self/ns/net")

@pytest.fixture(autouse=True)
def same_process_and_network():
    assert (os.getpid(), os.readlink("/proc/self/ns/net")) == COLLECTED_IN

@pytest.fixture
def history():
    return []

@pytest.fixture
def cluster():
    return "ours"

def test_fixture(history):
    assert history == []

@pytest.mark.parametrize("clients", [2])
def test_parameter(clients):
    assert clients == 2

@pytest.mark.net
def test_marker():
    pass

def test_failure(cluster):
    assert cluster == "theirs"
"""
PRINT_SANDBOX = """
import pytest
from raftmon.setup.process import sandbox

@pytest.mark.net
def test_marker():
    print("inside:", sandbox.inside())
"""


def run_project(folder: Path, files: dict[str, str], *options: str) -> str:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "-qs", "-p", "no:cacheprovider", *options]
    process = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=240, check=False)
    return process.stdout + process.stderr


def test_a_projects_option_keeps_its_name_and_the_other_short_names_work(tmp_path: Path):
    files = {"conftest.py": OWN_SEED, "test_theirs.py": PRINT_OPTIONS}
    # pytest takes the server for a path to tests at first, and then overlooks the conftest.py.
    options = ("--seed", "3", "--raftmon-seed=4", "--nodes=5", "--server", "/bin/true", "--rootdir=.")
    assert "[3, '4', 5, 5, 'etcd']" in run_project(tmp_path, files, *options)


def test_an_option_of_a_deeper_conftest_keeps_its_default(tmp_path: Path):
    files = {"src/deep/conftest.py": OWN_SEED, "src/deep/test_theirs.py": PRINT_OPTIONS}
    assert "[7, '0', 3, 3, 'etcd']" in run_project(tmp_path, files)


def test_short_names_reach_the_workers_of_xdist(tmp_path: Path):
    test = "def test_nodes(pytestconfig):\n    assert pytestconfig.getoption('raftmon_nodes') == 5\n"
    assert "1 passed" in run_project(tmp_path, {"test_theirs.py": test}, "-n1", "--nodes", "5")


def test_a_projects_fixtures_and_marker_run_outside_the_sandbox(tmp_path: Path):
    output = run_project(tmp_path, {"test_theirs.py": OWN_NAMES})
    assert "1 failed, 3 passed" in output, output
    assert "assert 'ours' == 'theirs'" in output


@pytest.mark.sandbox
@pytest.mark.parametrize(("markers", "inside"), [("", True), ("net: needs the internet", False)])
def test_net_is_raftmons_marker_in_a_module_that_imports_it_unless_declared(tmp_path: Path, markers: str, inside: bool):
    files = {"pytest.ini": f"[pytest]\nmarkers = {markers}\n", "test_theirs.py": PRINT_SANDBOX}
    assert f"inside: {inside}" in run_project(tmp_path, files)


@pytest.mark.parametrize("name", ["_pytest.junitxml.xml_key", "_pytest.warnings.catch_warnings_for_item"])
def test_the_plugin_loads_with_a_pytest_that_lacks_a_private_name(tmp_path: Path, name: str):
    module, _, attribute = name.rpartition(".")
    program = f"import pytest, {module}; del {name}; import raftmon.driver.testing.plugin; print('{attribute}')"
    process = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert process.stdout == f"{attribute}\n", process.stderr


def test_a_parser_without_its_private_names_gets_no_short_names():
    assert expand_short_names(["--seed", "1"], object()) == ["--seed", "1"]


PRINT_LOADERS = """
from raftmon.driver.run import spec
from raftmon.driver.testing import scripts

def test_loaders():
    print(*(type(module.__loader__).__name__ for module in (spec, scripts)))
"""


def test_pytest_rewrites_the_assertions_of_the_shipped_tests_only(tmp_path: Path):
    assert "SourceFileLoader AssertionRewritingHook" in run_project(tmp_path, {"test_theirs.py": PRINT_LOADERS})
