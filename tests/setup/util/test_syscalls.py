import os
import signal
import subprocess

import pytest

from raftmon.setup.util.syscalls import memfd_create, pidfd_open, pidfd_send_signal


def test_a_file_in_memory_holds_data_and_is_not_inherited():
    with open(memfd_create("test"), "r+b", buffering=0) as file:
        file.write(b"data")
        assert os.pread(file.fileno(), 4, 0) == b"data"
        assert not os.get_inheritable(file.fileno())


def test_a_signal_reaches_a_process_until_it_has_ended():
    with subprocess.Popen(["sleep", "60"]) as process:
        pidfd = pidfd_open(process.pid)
        pidfd_send_signal(pidfd, signal.SIGTERM)
    assert process.returncode == -signal.SIGTERM

    with pytest.raises(ProcessLookupError):
        pidfd_send_signal(pidfd, signal.SIGTERM)
    os.close(pidfd)
