"""The benchmark attributes CPU time to the process that used it."""

import sys

import pytest

from tests.bench.scripts_cpu import SERVERS, classify, format_measurement, measure

WORK = "import time\nwhile time.process_time() < 0.2: pass"


def test_processes_are_classified_by_program_and_module():
    assert classify(["/usr/bin/etcd", "--name=n1"]) == SERVERS
    assert classify(["python", "-m", "raftmon.monitor.recorder", "etcd/config.json"]) == "recorders"
    assert classify(["python", "-m", "raftmon", "test", "--system", "etcd"]) == "pytest and tests"


def test_unsampled_time_counts_as_raftmons():
    text = format_measurement({SERVERS: 2.0, "monitors": 3.0, "between samples": 1.0})
    assert text == "raftmon 4.0 CPU s, servers 2.0, ratio 2.0\n  monitors 3.0, between samples 1.0"


@pytest.mark.slow
def test_the_total_includes_descendants():
    seconds = measure(["sh", "-c", '"$0" -c "$1"; true', sys.executable, WORK])
    assert sum(seconds.values()) >= 0.2


def test_failed_tests_give_no_figure():
    with pytest.raises(SystemExit, match="1 failed"):
        measure(["sh", "-c", "echo 1 failed; false"])
