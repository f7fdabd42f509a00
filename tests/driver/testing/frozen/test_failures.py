"""What pytest prints about a frozen test that fails."""

import pytest

from tests.driver.testing.projects import run_project

FAILING_TESTS = """
import pytest

pytestmark = pytest.mark.cluster(frozen=True)

def test_assertion(raft):
    write = raft.propose("n1", "first", 1)
    raft.drop("n1->n3 MsgApp")
    assert write.succeeded() or raft.state("n2").role == "leader"

def test_transcript(raft):
    raft.propose("n1", "second", 1)
    raft.assert_transcript("n1 leads term 1")
"""


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_failure_shows_the_steps_once(tmp_path):
    done = run_project(tmp_path, FAILING_TESTS)
    assert "2 failed" in done.stdout, done.stdout
    assert done.stdout.count("Captured transcript") == 1
    assert "(put first = 1) [dropped]" in done.stdout
    assert "the transcript differs" in done.stdout
    assert "object at 0x" not in done.stdout
