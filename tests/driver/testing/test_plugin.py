"""The plugin in somebody else's project: a folder with a test in it, and pytest."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from markupsafe import escape

from raftmon.adapters.registry import with_server
from raftmon.testing import eventually
from tests.tools.leftovers import added, take

pytestmark = pytest.mark.servers

GOOD = """
from raftmon.testing import eventually

def test_a_write_survives_the_leader(cluster):
    cluster.client("n1").write("x", 1)
    old = cluster.leader()
    cluster.kill(old)
    rest = cluster.others(old)
    assert cluster.leader() in rest
    eventually(lambda: cluster.answering() == rest, "both other nodes serving requests")
    assert cluster.client(rest[0]).read("x") == 1

def test_clients_and_a_rule(cluster, monitor, clients, history):
    with monitor.rule("n1<->* delay 5ms"), clients.working(at_least=20) as work:
        pass
    assert work.stats.ok >= 20
    history.assert_valid()
"""
BAD = """
def test_that_fails(cluster):
    assert cluster.client("n1").read("x") == "what was never written"
"""
ANOMALY = """
def test_that_finds_an_anomaly(cluster):
    client = cluster.recorded("n1")
    client.write("x", 1)
    cluster.client("n1").write("x", 2)  # the history lacks this one
    assert client.read("x") == 1
"""
SHARED = """
import pytest

pytestmark = pytest.mark.cluster(shared=True)

def test_that_writes(cluster):
    cluster.client("n1").write("x", 1)

def test_that_finds_it(cluster):
    assert cluster.client("n2").read("x") == 1

@pytest.mark.cluster(nodes=1)
def test_with_a_cluster_of_its_own(cluster):
    assert cluster.client("n1").read("x") is None

def test_that_fails(cluster):
    assert cluster.client("n1").read("x") == "what was never written"

def test_that_is_not_reached(cluster):
    pass
"""
LEFT_BEHIND = """
import pytest
from raftmon.testing import eventually

pytestmark = pytest.mark.cluster(shared=True)
folders = []

def test_that_passes_and_leaves_a_rule(cluster, monitor):
    monitor.add("kept: n1->n2 delay 1ms optional")
    folders.append(cluster.folder)

def test_that_fails_without_a_fault(cluster, monitor):
    with cluster.pause("follower"), monitor.rule("n1->n3 delay 1ms"):
        monitor.heal()
        monitor.add("kept: n1->n2 delay 1ms optional")
        raise KeyError("planted")

def test_that_fails_with_a_dead_node(cluster, monitor):
    cluster.kill("n1")
    cluster.isolate("n3")
    cluster.pause("n2")
    monitor.add("n2<->n3 drop")
    monitor.when("term > 1000")
    monitor.pause()
    raise KeyError("planted")

def test_that_is_innocent(cluster, monitor):
    assert folders == [cluster.folder]
    assert [rule["name"] for rule in monitor.rules()] == ["kept"]
    assert not monitor.stats()["paused"]
    eventually(lambda: len(cluster.answering()) == 3, "all nodes", 60)

def test_that_fails_with_what_cannot_be_undone(cluster, monitor):
    monitor.heal()
    raise KeyError("planted")

def test_that_is_innocent_too(cluster):
    assert folders != [cluster.folder]
"""


def run_pytest(folder: Path, text: str, *options: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_theirs.py").write_text(text)
    server = with_server("etcd", None, {})["server"]
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-pno:hypothesispytest"]
    command += ["--server", server, *options]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=900, check=False)


def test_a_failed_test_leaves_no_fault_on_a_shared_cluster(tmp_path: Path):
    output = run_pytest(tmp_path, LEFT_BEHIND, "--tb=line").stdout
    assert "3 failed, 3 passed" in output, output
    assert "unknown rule" not in output
    assert "FAILED test_theirs.py::test_that_is_innocent" not in output


def test_a_project_of_its_own_uses_the_fixtures_and_nothing_is_left(tmp_path: Path):
    before = take("nothing")
    ended = run_pytest(tmp_path, GOOD)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "2 passed" in ended.stdout
    assert not list((tmp_path / "store").iterdir()), "the runs of tests that passed are not kept"
    assert not added(before, take("nothing"))


def test_the_traceback_of_a_failed_operation_ends_at_the_users_call(tmp_path: Path):
    text = "def test_dead(cluster):\n    cluster.kill('n1')\n    cluster.client('n1').read('x')\n"
    output = run_pytest(tmp_path, text).stdout
    assert "test_theirs.py:3: NoConnection" in output
    assert "_channel.py" not in output


def test_a_test_that_fails_keeps_its_run_and_says_where(tmp_path: Path):
    ended = run_pytest(tmp_path, BAD)
    assert ended.returncode == 1
    (kept,) = (tmp_path / "store").glob("test-test_that_fails/*")
    assert f"the run is kept in {Path('store') / kept.relative_to(tmp_path / 'store')}" in ended.stdout
    assert (kept / "packets.pcapng").stat().st_size > 0
    assert (kept / "nodes" / "n1" / "stdout.log").exists()
    logs = [file.stat() for file in kept.glob("nodes/**/*.wal")]
    assert logs
    assert sum(512 * log.st_blocks for log in logs) < sum(log.st_size for log in logs) / 10, "zeros take no room"


def test_sigterm_to_pytest_frees_what_the_nodes_reserved(tmp_path: Path):
    text = "import signal\ndef test_waits(cluster):\n    open('started', 'w').close()\n    signal.pause()\n"
    (tmp_path / "test_theirs.py").write_text(text)
    command = [sys.executable, "-m", "pytest", "-q", "--server", with_server("etcd", None, {})["server"]]
    with subprocess.Popen(command, cwd=tmp_path) as process:
        try:
            eventually((tmp_path / "started").exists, "the test's start", 120)
        finally:
            process.terminate()
    assert process.returncode == -signal.SIGTERM
    logs = [file.stat() for file in tmp_path.glob("store/**/*.wal")]
    assert sum(512 * log.st_blocks for log in logs) < sum(log.st_size for log in logs) / 10


def test_the_report_of_a_test_that_fails_shows_the_anomaly(tmp_path: Path):
    assert run_pytest(tmp_path, ANOMALY).returncode == 1
    (kept,) = (tmp_path / "store").glob("test-*/*")
    results = json.loads((kept / "results.json").read_text())
    assert results["valid"] == "invalid"
    assert results["test"]["name"] == "test_that_finds_an_anomaly"
    assert results["test"]["outcome"] == "failed"
    assert "availability" not in results["checkers"]
    assert results["explanations"]
    page = (kept / "report.html").read_text()
    assert "INVALID" in page
    assert all(escape(one["blame"]) in page for one in results["explanations"])


def test_a_module_can_share_a_cluster_which_ends_with_the_last_test_that_runs(tmp_path: Path):
    before = take("nothing")
    ended = run_pytest(tmp_path, SHARED, "-x")
    assert "1 failed, 3 passed" in ended.stdout, ended.stdout + ended.stderr
    (kept,) = (tmp_path / "store").glob("*/*/report.html")
    assert kept.parents[1].name == "test-test_theirs.py"
    assert not added(before, take("nothing"))


def test_wrong_options_are_an_error_in_words(tmp_path: Path):
    ended = run_pytest(tmp_path, BAD, "--nodes", "0")
    assert ended.returncode == 1
    assert "nodes is 0: a run needs at least 1 and takes at most 64" in ended.stdout


def test_a_server_that_there_is_not_is_one_sentence(tmp_path: Path):
    ended = run_pytest(tmp_path, BAD, "--server", "./no-such-server")
    assert ended.returncode == 1
    assert "no-such-server" in ended.stdout
    assert "raise " not in ended.stdout, ended.stdout
