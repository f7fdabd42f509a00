"""A run whose monitor stood still, hung or died is never called valid, and says what happened."""

import json
import os
import signal
import subprocess
import time
from pathlib import Path

import psutil
import pytest

from tests.command_line import command_line

pytestmark = pytest.mark.servers


def _start(store, *words):
    command = command_line("run", "--fault", "none", "--rate", 200, "--store", store, "--json", *words)
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def _working(process):
    """The processes of a run by their module, once its clients work."""
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline and process.poll() is None:
        below = psutil.Process(process.pid).children(recursive=True)
        modules = ("raftmon.monitor", "raftmon.monitor.recorder", "raftmon.driver.cli", "raftmon.driver.run.clients")
        found = {module: one for one in below for module in modules if _is(one, module) and one.ppid() != process.pid}
        if len(found) == len(modules):
            return found
        time.sleep(0.05)
    raise AssertionError(process.communicate()[1])


def _is(process, module):
    try:
        words = process.cmdline()
    except psutil.Error:
        return False
    return module in words


def test_a_standstill_of_each_process_is_measured_from_outside_and_the_monitors_makes_the_run_unknown(tmp_path):
    started_ns = time.monotonic_ns()
    process = _start(tmp_path, "--duration", "6")
    working = _working(process)
    for module, still_s in (("raftmon.monitor", 2), ("raftmon.monitor.recorder", 1.3), ("raftmon.driver.cli", 1.3)):
        os.kill(working[module].pid, signal.SIGSTOP)
        time.sleep(still_s)
        os.kill(working[module].pid, signal.SIGCONT)
    out, _ = process.communicate(timeout=90)
    assert process.returncode == 2
    results = json.loads(out)
    assert "the monitor stood still for" in json.dumps(results["sentences"])
    stalls, began_ns = results["monitor"]["stalls_ms"], results["monitor"]["stalls_began_ns"]
    assert all(1000 < stalls[name] < 60_000 for name in ("monitor", "recorder", "driver")), stalls
    assert all(started_ns < began_ns[name] < time.monotonic_ns() - stalls[name] * 1e6 for name in stalls), began_ns


def test_a_rule_that_never_returns_is_named_in_the_verdict(tmp_path):
    rules = tmp_path / "endless.py"
    rules.write_text("def packet(view):\n    while view.payload_size > 100:\n        pass\n")
    process = _start(tmp_path / "store", "--duration", "4", "--rules", str(rules))
    out, error = process.communicate(timeout=90)
    assert process.returncode == 2, error
    assert "rule endless did not return and was removed" in out


def test_a_rule_that_ends_the_monitor_is_said_so_within_seconds(tmp_path):
    rules = tmp_path / "deadly.py"
    rules.write_text("def packet(view):\n    if view.payload_size > 100:\n        __import__('ctypes').string_at(0)\n")
    began = time.monotonic()
    process = _start(tmp_path / "store", "--duration", "60", "--rules", str(rules))
    _, error = process.communicate(timeout=90)
    assert process.returncode == 70
    assert "the monitor was killed by SIGSEGV" in error
    assert "deadly.py" in error
    assert time.monotonic() - began < 50  # not after the workload's 60 s
    (folder,) = (path for path in (tmp_path / "store").glob("etcd-register/*") if Path(path).is_dir())
    assert (folder / "results.json").exists()
