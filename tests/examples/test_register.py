"""The test of docs/first-test.md passes on etcd, and finds the bug that the page shows in an old nats-server."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.retries import attempts

EXAMPLE = Path(__file__).parents[2] / "examples" / "tests" / "test_register.py"


@pytest.mark.servers
@pytest.mark.parametrize(("server", "failed"), [("etcd@3.4.23", 0), ("nats@2.9.10", 1)])
def test_the_tutorial(tmp_path, server, failed):
    options = ["--system", server.partition("@")[0], "--server", server, "--store", tmp_path / "store"]
    which = ["-k", "one_register"] if failed else []
    words = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", EXAMPLE, *options, *which]
    for _ in attempts(4, "the server's race between two compare-and-sets did not show"):
        done = subprocess.run([*map(str, words)], capture_output=True, text=True, cwd=tmp_path, check=False)
        if not failed or "both replaced" in done.stdout:
            break
    assert done.returncode == failed, done.stdout
    if failed:
        assert "both replaced" in done.stdout
