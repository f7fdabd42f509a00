"""A run whose monitor stood still, hung or died is never called valid, and says what happened."""

import json
import time
from pathlib import Path

import psutil
import pytest

from tests.support.open_ended_runs import OpenEndedRun, run_operations

pytestmark = pytest.mark.servers


OPTIONS = ("--rate", 200, "--json")


def _find_process(run, module):
    """Return the process of a module inside the run's sandbox."""
    below = psutil.Process(run.process.pid).children(recursive=True)
    return [one for one in below if _is(one, module) and one.ppid() != run.process.pid][-1]


def _is(process, module):
    try:
        words = process.cmdline()
    except psutil.Error:
        return False
    return module in words


def test_a_standstill_of_each_process_is_measured_from_outside_and_the_monitors_makes_the_run_unknown(tmp_path):
    started_ns = time.monotonic_ns()
    standstills_s = {"raftmon.monitor": 2, "raftmon.monitor.recorder": 2, "raftmon.driver.cli": 2}
    with OpenEndedRun(tmp_path, *OPTIONS) as run:
        run.await_successes(1)
        for module, still_s in standstills_s.items():
            process = _find_process(run, module)
            process.suspend()
            time.sleep(still_s)
            process.resume()
        done = run.finish()

    assert done.returncode == 2, done.stderr
    results = json.loads(done.stdout)
    assert "the monitor stood still for" in json.dumps(results["sentences"])
    stalls, began_ns = results["monitor"]["stalls_ms"], results["monitor"]["stalls_began_ns"]
    assert all(1000 < stalls[name] < 60_000 for name in ("monitor", "recorder", "driver")), stalls
    assert all(started_ns < began_ns[name] < time.monotonic_ns() - stalls[name] * 1e6 for name in stalls), began_ns


def test_a_rule_that_never_returns_is_named_in_the_verdict(tmp_path):
    rules = tmp_path / "endless.py"
    rules.write_text("def packet(view):\n    while view.payload_size > 100:\n        pass\n")
    done = run_operations(20, *OPTIONS, "--rules", rules, cwd=tmp_path)
    assert done.returncode == 2, done.stderr
    assert "rule endless did not return and was removed" in done.stdout


def test_a_rule_that_ends_the_monitor_ends_the_run_and_is_named(tmp_path):
    rules = tmp_path / "deadly.py"
    rules.write_text("def packet(view):\n    if view.payload_size > 100:\n        __import__('ctypes').string_at(0)\n")
    with OpenEndedRun(tmp_path / "store", *OPTIONS, "--rules", rules) as run:
        done = run.wait()
    assert done.returncode == 70
    assert "the monitor was killed by SIGSEGV" in done.stderr
    assert "deadly.py" in done.stderr
    (folder,) = (path for path in (tmp_path / "store").glob("etcd-register/*") if Path(path).is_dir())
    assert (folder / "results.json").exists()
