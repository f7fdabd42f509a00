"""Child processes of our own: how their end is awaited."""

import subprocess
import sys

import pytest

from raftmon.setup.process.python_child import wait_until_ended


def test_the_status_of_a_process_that_ends_while_it_is_awaited_and_afterwards():
    with subprocess.Popen([sys.executable, "-c", "input(); raise SystemExit(7)"], stdin=subprocess.PIPE) as process:
        with pytest.raises(subprocess.TimeoutExpired):
            wait_until_ended(process, 0.01)
        process.stdin.write(b"\n")
        process.stdin.flush()
        assert wait_until_ended(process, 30) == 7
        assert wait_until_ended(process, 0) == 7


def test_where_the_kernel_has_no_descriptors_of_processes_the_end_is_awaited_all_the_same(monkeypatch):
    def refuse(_pid):
        raise OSError("not here")

    monkeypatch.setattr("raftmon.setup.util.syscalls.pidfd_open", refuse)
    with subprocess.Popen([sys.executable, "-c", ""]) as process:
        assert wait_until_ended(process, 30) == 0


def test_a_child_may_wake_up_as_late_as_its_parent() -> None:
    code = "from raftmon.setup.process.python_child import *; wake_in_time(1e-3); "
    code += "subprocess.run(['cat', '/proc/self/timerslack_ns'])"
    assert subprocess.run([sys.executable, "-P", "-c", code], capture_output=True, check=True).stdout == b"1000000\n"
