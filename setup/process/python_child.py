"""Starts child processes that run a module of raftmon and end with their parent."""

from __future__ import annotations

import ctypes
import os
import select
import signal
import subprocess
import sys
import warnings
from typing import Any

from raftmon.setup.util import syscalls

_PR_SET_PDEATHSIG = 1
_PR_SET_TIMERSLACK = 29
_LIBC = ctypes.CDLL(None, use_errno=True)


def module_command(module: str, *arguments: str) -> list[str]:
    """Return the command line that runs ``module`` (dotted, with ``raftmon``) with this interpreter.

    ``-P`` excludes the current folder from the module path: a user's ``setup.py`` or ``types.py`` is not imported.
    """
    return [sys.executable, "-P", "-m", module, *arguments]


def fork() -> int:
    """Call ``os.fork`` for a child that uses nothing of this process's other threads, such as those of gRPC.

    Python 3.12 and newer warn of such threads, which would fail a user's ``pytest -W error``.
    """
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)
        return os.fork()


def end_with_parent(by: int = signal.SIGTERM) -> None:
    """Have the kernel send signal ``by`` to this process when its parent ends. Use it as ``preexec_fn``.

    PR_SET_PDEATHSIG of prctl(2) outlasts exec, so it also applies to a child that creates a sandbox for itself.
    """
    _LIBC.prctl(_PR_SET_PDEATHSIG, by)


def wake_in_time(late_s: float = 0.0) -> None:
    """Make sleeps of this thread up to ``late_s`` too long, instead of 50 µs (PR_SET_TIMERSLACK of prctl(2)).

    Threads and processes that it starts later inherit this.
    """
    _LIBC.prctl(_PR_SET_TIMERSLACK, max(1, round(late_s * 1e9)))


def how_it_ended(status: int) -> str:
    """Return "was killed by SIGSEGV" or "ended with status 1". A sandbox reports a signal as 128 plus its number."""
    names = {one.value: one.name for one in signal.Signals}
    name = names.get(-status if status < 0 else status - 128)
    return f"was killed by {name}" if name else f"ended with status {status}"


def wait_until_ended(process: subprocess.Popen[Any], timeout_s: float) -> int:
    """``process.wait(timeout_s)``, without its delay of up to 50 ms. Raises subprocess.TimeoutExpired."""
    if process.poll() is None:
        try:
            descriptor = syscalls.pidfd_open(process.pid)
        except OSError:  # a kernel before 5.3, or no descriptor left
            return process.wait(timeout_s)
        try:
            # A pidfd becomes readable as soon as its process ends.
            poll = select.poll()
            poll.register(descriptor, select.POLLIN)
            poll.poll(max(0.0, timeout_s) * 1000)
        finally:
            os.close(descriptor)
    return process.wait(0)
