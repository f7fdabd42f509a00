"""The targets of make divide all tests between them, and say what did not go as planned."""

import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.support.selection import LONG, ON_ETCD, REPEATED, SAMPLES, WITHOUT_SERVERS, choose_target

ROOT = Path(__file__).parents[2]

SAMPLE = """
import threading
import pytest
from tests.support.retries import attempts

def test_passes_at_the_third_attempt():
    assert any(attempt == 2 for attempt in attempts(5, "the race was lost"))

def test_passes_at_once():
    assert any(attempt == 0 for attempt in attempts(5, "this is never said"))

@pytest.mark.parametrize("number", [1, 2])
def test_lacks_a_tool(number):
    pytest.skip("no abacus here")

@pytest.mark.sandbox
def test_cluster():
    pytest.skip("no such kernel")

def wait_for_ever():
    threading.Event().wait()

@pytest.mark.timeout(0.5)
def test_hangs():
    wait_for_ever()
"""

TAKES_THE_ALARM = """
import signal
import time
import pytest
from raftmon.driver.run.interruption import Interruption

@pytest.mark.timeout(0.5)
def test_hangs():
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with Interruption(print, end_s=600) as interruption:
        interruption.defer()
        signal.raise_signal(signal.SIGTERM)
        with interruption.reserving(1):
            time.sleep(20)

@pytest.mark.timeout(0.5)
def test_ends_in_time():
    pass

def test_outlasts_the_deadline_of_another_test():
    time.sleep(1)
"""

SECOND_ATTEMPT = """
import pathlib
import pytest
from raftmon.testing import NotSetUp

@pytest.mark.cluster(nodes=1, attempts=3)
def test_second_attempt(cluster):
    tried = pathlib.Path(__file__).with_name("tried")
    if not tried.exists():
        tried.touch()
        raise NotSetUp("the moment was missed")
"""


def run_pytest(*words, **variables):
    variables = {name: value for name, value in os.environ.items() if "XDIST" not in name} | variables
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *words]
    return subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)


def collect(*words, **variables):
    """Return the selected tests, and the number of all tests."""
    done = run_pytest("--collect-only", "-q", *words, **variables)
    assert done.returncode == 0, done.stdout + done.stderr
    selected = [line for line in done.stdout.splitlines() if line.startswith("tests/") and "::" in line]
    return selected, int(re.search(r"(\d+) tests collected", done.stdout)[1])


def read_selection(target):
    """Return the expression of markers with which a target of the Makefile first calls pytest, on all tests."""
    recipe = subprocess.check_output(["make", "-n", target, "ARGS="], cwd=ROOT, text=True)
    return re.search(r'-m pytest [^|]*-m "([^"]+)" +\|\|', recipe)[1]


@pytest.mark.extended
@pytest.mark.slow
def test_the_selections_are_the_whole_collection():
    basic, _ = collect("-m", read_selection("test"))
    rest, total = collect("-m", read_selection("test-rest"))
    files = {prefix.partition("::")[0] for prefix in (*LONG, *SAMPLES)}
    long, _ = collect("-m", read_selection("test-long"), *files)

    repeated = set(basic) & set(rest)
    assert len(basic) + len(rest) + len(long) - len(repeated) == len({*basic, *rest, *long}) == total
    assert {next(filter(test.startswith, REPEATED), test) for test in repeated} == set(REPEATED)
    assert [prefix for prefix in (*LONG, *SAMPLES) if not any(test.startswith(prefix) for test in long)] == []
    sampled = [f"{function}[{case}" for function, cases in SAMPLES.items() for case in cases]
    assert [prefix for prefix in sampled if not any(test.startswith(prefix) for test in rest)] == []
    listed = [*WITHOUT_SERVERS, *(prefix for prefixes in ON_ETCD.values() for prefix in prefixes)]
    assert [prefix for prefix in listed if not any(test.startswith(prefix) for test in basic)] == []


@pytest.mark.extended
@pytest.mark.slow
def test_each_collection_has_the_same_tests_in_the_same_order():
    """pytest-xdist needs that. Its workers start together, so they seldom show an id that depends on the clock."""
    first, _ = collect(PYTHONHASHSEED="1")
    time.sleep(1)  # as in a gzip header, a time may count whole seconds
    second, _ = collect(PYTHONHASHSEED="2")

    assert first == second


@pytest.mark.parametrize(
    ("test_id", "markers", "belongs"),
    [
        ("tests/driver/tools/search/test_x.py::test", set(), True),
        ("tests/driver/tools/search/test_x.py::test", {"slow"}, False),
        ("tests/driver/tools/search/test_x.py::test", {"extended"}, False),
        ("tests/driver/analysis/report/test_timeline.py::test", {"slow"}, True),
        ("tests/monitor/test_x.py::test", {"net"}, True),
        ("tests/monitor/test_x.py::test", {"net", "servers"}, False),
        ("tests/monitor/test_x.py::test", {"compiled"}, False),
        ("tests/monitor/test_x.py::test", {"programs"}, False),
        ("tests/driver/testing/test_shipped_scripts.py::test", {"servers"}, True),
    ],
)
def test_make_test_has_the_fast_and_the_listed_tests(test_id, markers, belongs):
    assert (choose_target(test_id, markers).name != "test-rest") == belongs


@pytest.mark.slow
def test_which_names_the_target_of_a_test_and_the_reason():
    test = "tests/support/test_selection.py::test_the_selections_are_the_whole_collection"
    output = run_pytest("-q", "--which", test)
    assert "tests/support/test_selection.py\n     1  make test-rest  marked extended\n" in output.stdout


def test_every_collected_test_has_a_deadline(request):
    assert [item.nodeid for item in request.session.items if item.get_closest_marker("timeout") is None] == []


@pytest.mark.slow
def test_a_test_meets_its_deadline_although_raftmon_takes_the_alarm(tmp_path):
    (tmp_path / "test_sample.py").write_text(TAKES_THE_ALARM)
    plugins = ["-p", "pytest_timeout", "-p", "tests.support.deadlines"]

    output = run_pytest(*plugins, tmp_path, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").stdout

    assert re.search(r"time.sleep\(20\)\nE +Failed: Timeout", output), output
    assert "1 failed, 2 passed" in output


@pytest.mark.servers
def test_the_repeated_attempt_of_a_cluster_test_is_listed(tmp_path):
    (tmp_path / "test_sample.py").write_text(SECOND_ATTEMPT)

    output = run_pytest(
        "-p", "tests.support.retries", "--raftmon-store", tmp_path / "store", tmp_path / "test_sample.py"
    ).stdout

    assert re.search(r"retries: 1 =+\n\S*test_second_attempt: the moment was missed", output), output
    assert "1 passed" in output


@pytest.mark.slow
@pytest.mark.parametrize("ci", ["", "true"])
def test_the_last_lines_name_retries_skips_and_hangs(tmp_path, ci):
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers = sandbox\n")
    plugins = [
        "-p",
        "pytest_timeout",
        "-p",
        "tests.support.deadlines",
        "-p",
        "tests.support.retries",
        "-p",
        "tests.support.skips",
    ]

    output = run_pytest(*plugins, tmp_path, CI=ci, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1").stdout

    assert "retries: 2" in output
    assert "test_passes_at_the_third_attempt: attempt 3 of 5: the race was lost" in output
    assert "this is never said" not in output
    assert re.search(r"in wait_for_ever\n.*Timeout", output, re.DOTALL)
    assert re.search(r"2  no abacus here\n +\S*test_sample.py \(2\)", output)
    if ci:
        assert "CI=true allows no skipped cluster test: no such kernel" in output
        assert "2 failed, 2 passed, 2 skipped" in output
    else:
        assert "could not run here: 3" in output
        assert "1 failed, 2 passed, 3 skipped" in output
