"""Only frozen tests load the frozen mode."""

import pytest

from tests.driver.testing.projects import run_project

ORDINARY_TEST = """
import sys

def test_ordinary(raft):
    assert not [name for name in sys.modules if name.startswith("raftmon.driver.testing.frozen")]
"""


@pytest.mark.servers
@pytest.mark.sandbox
def test_an_ordinary_test_does_not_load_it(tmp_path):
    done = run_project(tmp_path, ORDINARY_TEST)
    assert "1 passed" in done.stdout, done.stdout
