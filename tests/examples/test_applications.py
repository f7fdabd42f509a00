"""The examples of applications pass, and a bad application fails its test."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.tools import postgresql

EXAMPLES = Path(__file__).parents[2] / "examples" / "applications"
FAILING = """

def test_without_an_assertion(cluster):
    cluster.spawn("c1", "echo raftmon: holder x token=2").wait()
    cluster.spawn("c2", "sh -c 'echo raftmon: holder x token=1; exit 3'").wait()
"""


@pytest.mark.servers
def test_the_example_and_a_failing_application(tmp_path):
    shutil.copy(EXAMPLES / "lock_worker.py", tmp_path)
    tests = (EXAMPLES / "test_lock_worker.py").read_text()
    (tmp_path / "test_worker.py").write_text(tests + FAILING)

    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False)

    assert "1 failed, 2 passed" in done.stdout, done.stdout + done.stderr
    assert "the application failed: c2 exited with status 3" in done.stdout
    assert "two holders at once: c2 (token 1)" in done.stdout


@pytest.mark.servers
@pytest.mark.extended
def test_patroni_fails_over(tmp_path):
    variables = postgresql.find_environment()
    if variables is None:
        pytest.skip("needs PostgreSQL")
    env = {**os.environ, **variables, "PATH": f"{Path(sys.executable).parent}:{variables['PATH']}"}
    for name in ("patroni.sh", "test_patroni.py"):
        shutil.copy(EXAMPLES / name, tmp_path)

    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=600, check=False)

    assert done.returncode == 0, done.stdout + done.stderr
    assert "1 passed" in done.stdout
