"""Signals to a live run of etcd, as a user sends them."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from tests.support.retries import attempts

pytestmark = pytest.mark.servers


@pytest.fixture
def working(tmp_path: Path):
    with start_run(tmp_path) as process:
        yield process


@contextlib.contextmanager
def start_run(tmp_path: Path):
    """A run in whose middle a node stands still, with time-outs and keys that would take an hour; its store."""
    words = ["--duration", "600", "--op-timeout", "1h", "--keys", "100000", "--fault", "pause-leader@1s..500s"]
    command = [sys.executable, "-u", "-m", "raftmon.driver.cli", "run", *words, "--store", str(tmp_path / "store")]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        wait_for(process, "paused n")
        yield process
    finally:
        process.kill()
        process.communicate()


def wait_for(process: subprocess.Popen[str], words: str) -> None:
    seen = []
    for line in process.stdout:
        seen.append(line)
        if words in line:
            return
    raise AssertionError("".join(seen))


def results(tmp_path: Path) -> dict:
    (path,) = (tmp_path / "store").glob("etcd-register/*/results.json")
    return json.loads(path.read_text())


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGHUP])  # SIGTERM: below, and in test_live.py
def test_a_signal_ends_a_run_with_a_verdict_on_what_there_is(tmp_path, number):
    # A run that a busy machine keeps from ending in time rightly gives up. One that waits for a node always does.
    for attempt in attempts(5, "the run did not end in time"):
        folder = tmp_path / str(attempt)
        with start_run(folder) as process:
            process.send_signal(number)
            out, _ = process.communicate(timeout=60)
        if "it did not end within" not in out:
            break

    assert process.returncode == 2, out
    found = results(folder)
    assert (found["valid"], found["interrupted"]) == ("unknown", True)
    assert found["operations"]
    assert "and aborted" not in out


def test_a_second_signal_ends_it_at_once_with_a_line(working, tmp_path):
    working.send_signal(signal.SIGTERM)
    wait_for(working, "interrupted: the run ends within 10 s")
    working.send_signal(signal.SIGINT)
    out, _ = working.communicate(timeout=60)
    assert working.returncode == 130, out
    assert "raftmon: interrupted, and aborted (a second SIGINT); what was recorded is in" in out
    found = results(tmp_path)
    assert (found["valid"], found["interrupted"]) == ("unknown", True)
    assert sum(path.stat().st_blocks * 512 for path in tmp_path.rglob("wal/*")) < 30e6  # each node reserves 128 MB


def test_a_run_whose_monitor_is_killed_frees_what_its_nodes_reserved(working, tmp_path):
    descendants = psutil.Process(working.pid).children(recursive=True)
    next(process for process in descendants if "raftmon.monitor" in process.cmdline()).kill()
    out, _ = working.communicate(timeout=120)
    assert working.returncode == 70, out
    logs = [path.stat() for path in tmp_path.rglob("wal/*")]
    assert sum(log.st_blocks * 512 for log in logs) < sum(log.st_size for log in logs) / 10
