"""The three jobs work on etcd in a copy of raftmon that has no tool, and no code of other systems."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from raftmon.setup.plugins.names import FOLDERS
from raftmon.setup.util.cache import cache_home

pytestmark = pytest.mark.servers

PACKAGE = Path(__file__).parents[3] / "raftmon"
RULE = """
from raftmon.rules import delay

def message(view):
    return delay(20) if view.kind == "MsgApp" else None
"""


@pytest.fixture(scope="module")
def core(tmp_path_factory):
    folder = tmp_path_factory.mktemp("core")
    package = folder / "raftmon"
    shutil.copytree(PACKAGE, package, ignore=shutil.ignore_patterns("__pycache__", "*.so"))
    shutil.rmtree(package / "driver" / "tools")
    for system in set(FOLDERS) - {"etcd"}:
        declaration = package / "adapters" / system / "__init__.py"
        shutil.rmtree(declaration.parent)
        declaration.parent.mkdir()
        declaration.touch()
    return folder


def raftmon(core, *words):
    environment = {**os.environ, "PYTHONPATH": str(core), "RAFTMON_CACHE": str(cache_home())}
    command = [sys.executable, "-m", "raftmon", *words]
    return subprocess.run(command, cwd=core, env=environment, capture_output=True, text=True, timeout=280)


def test_the_copy_has_no_tool(core):
    done = raftmon(core, "search", "--help")
    assert "No module named 'raftmon.driver.tools'" in done.stderr


def test_the_scripts_run(core):
    tests = ("write-and-read", "many-keys", "kill-leader", "isolate-leader")
    done = raftmon(core, "test", "sanity", "multi-client", "restart", "partition", "-k", " or ".join(tests))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "4 passed" in done.stdout


def test_a_rule_acts_and_its_messages_are_listed(core):
    (core / "slow.py").write_text(RULE)
    run = raftmon(core, "run", "--duration", "2", "--fault", "none", "--rules", "slow.py")
    assert run.returncode == 0, run.stdout + run.stderr

    listed = raftmon(core, "messages", "--where", "MsgApp", "--limit", "3")
    assert listed.returncode == 0, listed.stderr
    assert "delay" in listed.stdout
    for command in ("timeline", "explain", "check"):
        done = raftmon(core, command)
        assert done.returncode == 0, done.stdout + done.stderr
