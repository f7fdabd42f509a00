"""The watcher tells a node's new process from a helper that the old one has left behind."""

import contextlib
import os
import subprocess
import time

import pytest

from raftmon.monitor.rules.node_signals import start_ticks
from raftmon.testing import eventually
from tests.tools.soak_verdicts import processes


@pytest.fixture
def start(tmp_path):
    """Return a function that starts a process whose standard output is the log of n1."""
    (tmp_path / "nodes" / "n1").mkdir(parents=True)
    with contextlib.ExitStack() as stack, (tmp_path / "nodes" / "n1" / "stdout.log").open("w") as log:

        def start_process():
            process = stack.enter_context(subprocess.Popen(["sleep", "100"], stdout=log))
            stack.callback(process.kill)
            return process

        yield start_process


def test_an_orphan_is_no_restart_of_its_node(start, monkeypatch):
    server, helper = start(), start()
    children = [server.pid]
    monkeypatch.setattr(processes, "_list_children", lambda pid: children if pid == os.getpid() else [])
    next_tick_s = (start_ticks(helper.pid) + 2) / os.sysconf("SC_CLK_TCK")
    eventually(lambda: time.clock_gettime(time.CLOCK_BOOTTIME) > next_tick_s, "a later tick of the clock")
    watcher = processes.ProcessWatcher(os.getpid())
    watcher.look()

    server.kill()
    server.wait()
    children[:] = [helper.pid]
    watcher.look()

    restarted = start()
    children.append(restarted.pid)
    watcher.look()
    assert [stretch.pid for stretch in watcher.stretches] == [server.pid, restarted.pid]
