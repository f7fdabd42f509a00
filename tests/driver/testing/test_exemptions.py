"""An excuse covers only itself: a known bug its own symptom, and a disturbance a failure that is chance."""

from __future__ import annotations

import subprocess
from types import SimpleNamespace
from unittest.mock import Mock
from xml.etree import ElementTree

import pytest

from raftmon.adapters.base import Definite, NoConnection
from raftmon.adapters.registry import system
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.reporting import starvation
from raftmon.driver.testing.scripts.test_sanity import expect_refusal
from tests.driver.testing.test_plugin import run_pytest

HEADER = """
import os
import signal
from pathlib import Path

import pytest

from raftmon.adapters.base import Indefinite
from raftmon.driver.testing.fixtures import first_try
from raftmon.driver.testing.fixtures.anomalies import AnomalyJudge
from raftmon.testing import Anomaly, KnownBug, eventually

pytestmark = pytest.mark.cluster(nodes=1)

def show_bug(cluster, **fields):
    bug = KnownBug("https://example.org/1", ["gap"], fixed_in=["2.0"], **fields)
    with AnomalyJudge(cluster, "", [bug], lambda: ["1.0"]).judging():
        raise Anomaly("gap", "n1 has a gap")

def crash(cluster):
    os.kill(cluster.inner.processes("n1")[0], signal.SIGABRT)
    eventually(lambda: not cluster.inner.alive(), "the end of n1")

def fail_request(cluster, name, first_error, second_error, is_starved=False):
    first_try.was_starved = lambda _cluster: is_starved
    first_try.find_disturbance = lambda *_: "there was an election"
    error = second_error if Path(name).exists() else first_error
    Path(name).touch()
    with first_try.first_try(cluster, "a transfer failed"):
        raise Indefinite(error)
"""
KNOWN_BUGS = """
def test_own_crash(cluster):
    crash(cluster)
    show_bug(cluster, crash="SIGABRT")

def test_other_crash(cluster):
    crash(cluster)
    show_bug(cluster, crash="out of range")

@pytest.mark.cluster(judge=False)
def test_crash_in_an_unjudged_run(cluster):
    crash(cluster)
    show_bug(cluster)
"""
STALLS = """
import contextlib

from raftmon.driver.testing.outcomes import Stuck
from raftmon.driver.testing.progress import replication

@pytest.fixture(autouse=True)
def impatient_oracle(monkeypatch):
    monkeypatch.setattr(replication, "MAX_BEATS", 8)
    monkeypatch.setattr(replication, "_LARGE_APPEND_BYTES", 10**9)

@pytest.mark.cluster(nodes=3, attempts=6)
def test_refusals(raft):
    leader, follower, _ = raft.nodes
    cluster = raft.cluster
    cluster.isolate(leader)
    for number in range(3):
        with contextlib.suppress(Indefinite):
            cluster.recorded(leader, 0.2).write("lost", number)
    cluster.kill(leader)
    for number in range(8):
        eventually(lambda: cluster.client(follower).write(f"k{number}", "v" * 20_000) is None, "a write")
    raft.require_progress()
    # The stall needs a conflict in the old leader's log, and the loss of its successor's first append. Both are races.
    raft.need(False, "the old leader's log was repaired")

@pytest.mark.cluster(nodes=3, attempts=3)
def test_another_stall(raft):
    raise Stuck("n2 does not catch up", "no catch-up")
"""
REQUESTS = """
def test_alike(cluster):
    fail_request(cluster, "alike", "n1 timed out after 7.1 s", "n2 timed out after 7.0 s")

def test_different(cluster):
    fail_request(cluster, "different", "timed out", "proposal dropped")

def test_starved(cluster):
    fail_request(cluster, "starved", "timed out", "timed out", is_starved=True)
"""


def run_cases(folder, tests, *options):
    """Return pytest's exit status, and the result of each test in the JUnit file."""
    done = run_pytest(folder, HEADER + tests, "--junit-xml=results.xml", *options)
    results = {}
    for case in ElementTree.parse(folder / "results.xml").iter("testcase"):
        outcomes = [f"{child.tag}: {child.text}" for child in case if child.tag != "properties"]
        results[case.attrib["name"].removeprefix("test_")] = "\n".join(outcomes) or "passed"
    return done.returncode, results


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_known_bug_excuses_only_its_own_crash(tmp_path):
    status, results = run_cases(tmp_path, KNOWN_BUGS)
    assert status == 1
    assert results["own_crash"].startswith("skipped")
    assert results["other_crash"].startswith("failure: invalid: n1 ended by itself")
    assert results["crash_in_an_unjudged_run"].startswith("failure: invalid: n1 ended by itself")


@pytest.mark.extended
@pytest.mark.servers
@pytest.mark.sandbox
def test_a_known_bug_excuses_only_its_own_stall(tmp_path):
    _, results = run_cases(tmp_path, STALLS, "--system", "pysyncobj", "--server", "pysyncobj@0.3.17")
    assert results["refusals"].startswith("skipped")
    assert "pysyncobj-repair (version 0.3.17)" in (tmp_path / "results.xml").read_text()
    assert results["another_stall"].startswith("failure: n2 does not catch up")


@pytest.mark.servers
@pytest.mark.sandbox
def test_an_option_makes_known_bugs_fail(tmp_path):
    status, results = run_cases(tmp_path, KNOWN_BUGS, "-k", "own_crash", "--raftmon-fail-known-bugs")
    assert status == 1
    assert results["own_crash"].startswith("failure: known bug https://example.org/1")


@pytest.mark.servers
@pytest.mark.sandbox
def test_a_request_that_always_fails_alike_fails_its_test(tmp_path):
    _, results = run_cases(tmp_path, REQUESTS, "--raftmon-attempts=2")
    assert len(results) == 3
    assert [name for name, result in results.items() if "in the same way in all 2 attempts" in result] == ["alike"]


@pytest.mark.parametrize(
    ("stall_ms", "waited_s", "disk_percent", "is_starved"),
    [(100, 0, 5, False), (600, 0, 5, True), (100, 3600, 5, True), (100, 0, 60, True)],
)
def test_what_counts_as_a_starved_machine(tmp_path, monkeypatch, stall_ms, waited_s, disk_percent, is_starved):
    (tmp_path / "io").write_text(f"some avg10=90.00\nfull avg10={disk_percent}.00\n")
    monkeypatch.setattr(starvation, "_IO_PRESSURE", tmp_path / "io")
    monkeypatch.setattr(starvation, "of_threads", lambda *_: [b"5 0 1", b"5 %d 1" % (waited_s * 10**9)])
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as node:
        cluster = SimpleNamespace(
            adapter=system("etcd"),
            monitor=SimpleNamespace(stats=lambda: {"stalls_ms": {"monitor": 0, "driver": stall_ms}}),
            alive=lambda: ["n1"],
            processes=lambda _node: [node.pid],
        )
        assert starvation.was_starved(cluster) is is_starved


def test_a_missing_connection_is_no_refusal_of_a_cas():
    expect_refusal(Mock(cas=Mock(side_effect=Definite("another value"))), "key", 1, 2)
    with pytest.raises(NotSetUp, match="did not reach its node"):
        expect_refusal(Mock(cas=Mock(side_effect=NoConnection("refused"))), "key", 1, 2)
