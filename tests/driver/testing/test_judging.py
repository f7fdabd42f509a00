"""A user's test is judged as a run is, except for what the test did on purpose."""

from __future__ import annotations

from xml.etree import ElementTree

import pytest

from tests.driver.testing.test_plugin import run_pytest

pytestmark = [pytest.mark.servers, pytest.mark.sandbox]

PROJECT = """
import os
import signal
from pathlib import Path

import psutil
import pytest

from raftmon.driver.testing.command.preloading import preload_programs
from raftmon.testing import NotSetUp, eventually, under_load

preload_programs()
one_node = pytest.mark.cluster(nodes=1)
local_reads = pytest.mark.cluster(serializable=True)

def read_stale(cluster):
    follower = cluster.followers()[0]
    cluster.isolate(follower)
    eventually(lambda: cluster.recorded(cluster.leader()).write("x", 1) or True, "a write")
    eventually(lambda: [cluster.recorded(follower).read("x")], "a read")

def crash(cluster):
    os.kill(cluster.inner.processes("n1")[0], signal.SIGABRT)
    eventually(lambda: not cluster.inner.alive(), "the end of n1")

@local_reads
def test_stale_read(cluster):
    read_stale(cluster)

@local_reads
def test_fetched_stale_read(cluster, history):
    read_stale(cluster)
    assert history.check()

@local_reads
def test_stale_read_after_a_plain_write(cluster):
    cluster.client("leader").write("x", 0)
    eventually(lambda: all(cluster.client(node).read("x") == 0 for node in cluster.nodes), "the value everywhere")
    read_stale(cluster)

def put_by_tool(cluster, key):
    tool = cluster.spawn("c1", ["etcdctl", "--endpoints", cluster.endpoints[0], "put", key, "7"])
    eventually(lambda: not tool.alive, "the end of etcdctl")

@pytest.mark.filterwarnings("error::raftmon.testing.RaftmonWarning")
def test_write_of_a_tool(cluster, history):
    cluster.recorded("n1").write("y", 1)
    put_by_tool(cluster, "y")
    assert cluster.recorded("n1").read("y") == 7
    assert "invalid" not in [result.valid for result in history.check()]

@local_reads
def test_stale_read_beside_a_tool(cluster):
    put_by_tool(cluster, "y")
    cluster.recorded("n1").read("y")
    read_stale(cluster)

@one_node
def test_write_of_a_tool_without_messages(cluster):
    put_by_tool(cluster, "y")
    cluster.recorded("n1").read("y")

@pytest.mark.cluster(serializable=True, judge=False)
def test_expected_stale_read(cluster, history):
    read_stale(cluster)
    assert "invalid" in [result.valid for result in history.check()]

@one_node
def test_crash(cluster):
    crash(cluster)
    cluster.restart("n1")

@pytest.mark.cluster(nodes=1, attempts=2)
def test_crash_in_the_first_attempt(cluster):
    if not Path("crashed").exists():
        Path("crashed").touch()
        crash(cluster)
        raise NotSetUp("the node is gone")

@pytest.mark.cluster(nodes=1, attempts=2)
def test_second_attempt(cluster):
    if not Path("attempted").exists():
        Path("attempted").touch()
        raise NotSetUp("bad luck")

@pytest.mark.cluster(nodes=1, judge=False)
def test_unjudged_crash(cluster):
    crash(cluster)

@one_node
@pytest.mark.xfail(strict=True, reason="a known crash")
def test_known_crash(cluster):
    crash(cluster)

@one_node
def test_damaged_files(cluster):
    cluster.kill("n1")
    for log in Path(cluster.folder).glob("nodes/n1/**/*.wal"):
        log.write_bytes(b"damage" * 100)
    cluster.start("n1")
    eventually(lambda: not cluster.inner.alive(), "the end of n1")

@one_node
def test_unrecorded_write_and_dead_node(cluster):
    cluster.recorded("n1").write("x", 1)
    cluster.client("n1").write("x", 2)
    assert cluster.recorded("n1").read("x") == 2
    cluster.kill("n1")

def test_different_stores(cluster):
    # Each node reports a hash of its own, as if it had applied other entries.
    cluster.inner.adapter.hash_at = lambda node, revision, timeout_s: (node.index, 1)

def test_dead_recorder(cluster):
    for recorder in psutil.Process(cluster.inner.monitor_pid).children():
        recorder.kill()

@one_node
def test_fault_without_effect(cluster, clients):
    with under_load(cluster, clients) as load, load.fault("pause-all"):
        cluster.resume("n1")
        load.await_writes()
"""


@pytest.fixture(scope="module")
def cases(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Return the result of each test of the project in its JUnit file. It is empty if the test passed."""
    folder = tmp_path_factory.mktemp("project")
    run_pytest(folder, PROJECT, "--junit-xml=results.xml")
    return {
        case.attrib["name"].removeprefix("test_"): "".join(
            f"{child.tag}: {child.text}" for child in case if child.tag != "properties"
        )
        for case in ElementTree.parse(folder / "results.xml").iter("testcase")
    }


@pytest.mark.parametrize(
    ("name", "beginning", "detail"),
    [
        ("stale_read", "failure: invalid", "cause: "),
        ("fetched_stale_read", "failure: invalid", "cause: "),
        ("stale_read_after_a_plain_write", "failure: invalid", "'x'"),
        ("stale_read_beside_a_tool", "failure: invalid", "'x'"),
        ("write_of_a_tool_without_messages", "failure: unknown", "no recorded client wrote a value that was read"),
        ("crash", "failure: invalid: n1 ended by itself", "exit code"),
        ("crash_in_the_first_attempt", "failure: invalid: n1 ended by itself", "the node is gone"),
        ("different_stores", "failure: invalid", "hash-differs"),
        ("dead_recorder", "failure: unknown", "recorder"),
        ("fault_without_effect", "failure: not set up", "pause-all had no effect"),
        ("known_crash", "skipped", ""),
    ],
)
def test_a_test_without_an_assertion_gets_the_verdict_on_its_run(cases, name: str, beginning: str, detail: str):
    assert cases[name].startswith(beginning), cases[name]
    assert detail in cases[name]
    assert ".py" not in cases[name], "a verdict has no traceback"


def test_the_write_of_a_tool_leaves_out_its_key_with_a_warning(cases):
    assert cases["write_of_a_tool"].startswith("failure: not set up: test_theirs.py")  # it makes warnings errors
    assert "RaftmonWarning: the history of 'y' was not checked" in cases["write_of_a_tool"]


@pytest.mark.parametrize(
    "name",
    ["expected_stale_read", "unjudged_crash", "damaged_files", "unrecorded_write_and_dead_node", "second_attempt"],
)
def test_what_a_test_does_on_purpose_does_not_fail_it(cases, name: str):
    assert cases[name] == ""
