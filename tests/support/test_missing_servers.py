"""Tests of a server that the setup could not fetch are skipped, except in CI. Other failures stay failures."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup.errors import RaftmonError
from tests.tools import fetch_servers

TESTS = """
import subprocess, sys
import pytest
from raftmon.setup.binaries.servers import resolve

pytestmark = pytest.mark.servers

@pytest.fixture(scope="module")
def redis():
    return resolve("redis")

def test_first(redis): ...

def test_second(redis): ...

def test_child():
    subprocess.run([sys.executable, "-m", "raftmon", "servers", "install", "redis"], capture_output=True, check=True)

def test_unrelated():
    assert False
"""


@pytest.mark.slow
@pytest.mark.parametrize(("ci", "summary"), [("", "1 failed, 3 skipped"), ("true", "2 failed, 2 errors")])
def test_only_the_tests_of_the_missing_server_are_skipped(tmp_path, ci, summary):
    (tmp_path / "test_redis.py").write_text(TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = servers\n")
    (tmp_path / "unavailable.json").write_text(json.dumps({"redis@7.0.15": "the mirror is down"}))
    (tmp_path / "servers").touch()  # nothing can be installed

    output = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.support.missing_servers", tmp_path],
        cwd=Path(__file__).parents[2],
        env=os.environ | {"CI": ci, "RAFTMON_CACHE": str(tmp_path), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    ).stdout
    assert summary in output
    assert ("redis@7.0.15, 3 skipped: the mirror is down" in output) == (not ci)


@pytest.mark.parametrize(("ci", "status"), [("", 0), ("true", 1)])
def test_the_setup_records_a_missing_server_and_fails_only_in_ci(tmp_path, monkeypatch, ci, status):
    def resolve(spec):
        if spec.startswith("redis"):
            raise RaftmonError("the mirror is down")

    monkeypatch.setenv("CI", ci)
    monkeypatch.setenv("RAFTMON_CACHE", str(tmp_path))
    monkeypatch.setattr(fetch_servers.servers, "resolve", resolve)
    assert fetch_servers.main() == status
    assert json.loads(fetch_servers.get_record_path().read_text()) == {"redis@7.0.15": "the mirror is down"}
