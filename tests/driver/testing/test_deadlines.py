"""A sandboxed test that hangs ends with its stacks and without its processes, and the next test runs."""

from __future__ import annotations

import fcntl
from xml.etree import ElementTree

import pytest

from raftmon.driver.storage.run_folder import list_runs
from raftmon.driver.testing.deadlines import script_timeout_s
from tests.driver.testing.projects import run_project
from tests.support.command_line import raftmon
from tests.support.results import read_results

HANGS = """
import ctypes, fcntl, os, signal, subprocess, threading

def wait_in_a_thread():
    threading.Event().wait()

@pytest.mark.net
{marker}
def test_hangs():
    held = open("held", "w")
    fcntl.flock(held, fcntl.LOCK_EX)
    subprocess.Popen(["sleep", "1000"], pass_fds=[held.fileno()], start_new_session=True)
    threading.Thread(target=wait_in_a_thread).start()
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM, signal.SIGINT, signal.SIGALRM])
    while True:
        ctypes.PyDLL(None).pause()  # with the interpreter's lock held

@pytest.mark.net
@pytest.mark.timeout(200)
def test_next():
    pass
"""


@pytest.mark.sandbox
@pytest.mark.parametrize(
    ("marker", "options"),
    [
        ("@pytest.mark.cluster(test_timeout='3s')", ["-p", "no:timeout", "--raftmon-test-timeout=200"]),
        ("", ["--raftmon-test-timeout=3"]),
        ("", ["-o", "timeout=3", "-o", "timeout_method=thread", "-n", "1"]),
        ("@pytest.mark.timeout(3, func_only=True)", []),
    ],
    ids=["marker", "option", "pytest-timeout under xdist", "pytest-timeout of the body"],
)
def test_a_hang_ends_with_its_stacks_and_the_next_test_runs(tmp_path, marker, options):
    ended = run_project(tmp_path, HANGS.format(marker=marker), "--junit-xml=results.xml", *options)

    assert ended.returncode == 1, ended.stdout + ended.stderr
    assert "1 failed, 1 passed" in ended.stdout
    (failure,) = ElementTree.parse(tmp_path / "results.xml").iter("failure")
    assert "did not end within 3 s" in failure.text
    assert failure.text.index("in test_hangs") < failure.text.index("in wait_in_a_thread")
    assert "pluggy" not in failure.text
    with (tmp_path / "held").open() as held:
        fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)  # raises if a process of the test is left


PHASES = """
import os, signal, time

pytestmark = [pytest.mark.net, pytest.mark.cluster(test_timeout=3)]

@pytest.fixture
def never_ends():
    yield
    time.sleep(1000)

def test_fails_first(never_ends):
    assert "what it found" == ""

def test_dies():
    os.kill(os.getpid(), signal.SIGKILL)

@pytest.mark.cluster(test_timeout="soon")
def test_with_a_wrong_limit():
    pass
"""


@pytest.mark.sandbox
def test_a_failure_before_a_hang_is_reported_and_so_are_a_death_and_a_wrong_limit(tmp_path):
    output = run_project(tmp_path, PHASES).stdout

    assert "2 failed, 2 errors" in output, output
    assert "what it found" in output
    assert "in never_ends" in output
    assert "the sandbox of this test was killed by SIGKILL" in output
    assert "gRPC" not in output
    assert "test_timeout of the marker cluster: 'soon' is not a duration" in output


def test_the_limit_of_the_scripts_grows_with_the_start_timeout_and_the_election_timeout():
    assert script_timeout_s(5, 0.3) == 600
    assert script_timeout_s(600, 2) == 3300
    assert script_timeout_s(5, 20) == 3300


HANGING_ADAPTER = """
import time
from raftmon.adapters.etcd.adapter import EtcdAdapter

class Hanging(EtcdAdapter):
    name = "hanging"

    def command(self, *arguments):
        time.sleep(1000)
"""


@pytest.mark.servers
@pytest.mark.extended
def test_raftmon_test_ends_a_hanging_test_as_an_error_and_keeps_its_run(tmp_path):
    (tmp_path / "hanging.py").write_text(HANGING_ADAPTER)
    options = ("--system", "./hanging.py", "--test-timeout", "8s", "--jobs", "2")
    ended = raftmon("test", "all", "-k", "cas-of or rolling-restart", *options, cwd=tmp_path)

    assert ended.returncode == 70, ended.stdout + ended.stderr
    assert "2 error" in ended.stdout
    assert ended.stdout.count("in command") == 2
    runs = list(list_runs(tmp_path / "store"))
    assert len(runs) == 2
    for run in runs:
        assert "did not end within 8 s" in read_results(run)["error"]
        assert "in command" in "".join(read_results(run)["test"]["evidence"])
        assert not (run.path / ".until-next-test").exists()


@pytest.mark.sandbox
def test_an_abort_beside_grpc_names_its_usual_cause(tmp_path):
    source = "import os, grpc, pytest\n@pytest.mark.net\ndef test_aborts():\n    os.abort()\n"

    assert "has left a channel or a server open" in run_project(tmp_path, source).stdout
