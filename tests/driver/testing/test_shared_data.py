"""What a failed test leaves to the next one on a shared cluster."""

import subprocess
import sys

import pytest

TESTS = """
import pytest

pytestmark = pytest.mark.cluster(shared=True)


def test_write(cluster):
    cluster.client("n1").write("a", 1)


@pytest.mark.xfail(strict=True, raises=AssertionError)
def test_a_bug_that_is_known(cluster, monitor):
    monitor.add("slow: n1->n2 delay 1ms optional")
    assert cluster.client("n1").read("a") == 2


def test_under_the_same_rule(cluster, monitor):
    assert cluster.client("n1").read("a") == 1
    monitor.remove("slow")


def test_that_fails(cluster, monitor):
    monitor.add("n1->n3 delay 1ms optional")
    assert cluster.client("n1").read("a") == 2


def test_read(cluster):
    assert cluster.client("n1").read("a") == 1
"""


@pytest.mark.servers
def test_a_shared_cluster_keeps_its_data_after_a_test_that_left_a_rule(tmp_path):
    (tmp_path / "test_shared.py").write_text(TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "--tb=line"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
    assert "1 failed, 3 passed, 1 xfailed" in done.stdout, done.stdout
