"""What the environment gives a command: standard streams, limits, signals. Explains the failures that it causes."""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import signal
import sys
import threading
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, TextIO

from raftmon.driver.cli.output import go_on_unread
from raftmon.driver.run.interruption import Interruption, end_as_by_ctrl_c, tell
from raftmon.setup.errors import is_full
from raftmon.setup.util.temporary_folder import remove_own

if TYPE_CHECKING:
    import psutil
from raftmon.setup.process.user_threads import abandon_threads_at_exit

_GRACE_S = 5.0  # between SIGTERM and SIGKILL
_POLL_S = 0.2
_ENDING_WITH_READER = ("messages", "top", "monitor")
"""The commands whose output may have no end. All others go on to their result if a pipe is closed."""
_RUNNING_RULES = ("messages", "monitor")
"""The commands in whose own process a user's rules run."""


@contextlib.contextmanager
def ending_in_time(command: str) -> Iterator[None]:
    """Let SIGINT, SIGTERM and SIGHUP raise KeyboardInterrupt in the block, and end this process within ten seconds.

    Threads that still wait for processes after the block would delay the end, so these processes are ended too. A
    closed pipe ends only few commands. Use it only in a process that does nothing except this command.
    """
    end_as_by_ctrl_c()
    if command not in _ENDING_WITH_READER:
        go_on_unread(sys.stdout)
    if command in _RUNNING_RULES:
        abandon_threads_at_exit()

    def give_up(why: str) -> None:
        tell(f"raftmon {command}: ended at once ({why})")

    # It is never left: the process may not end by itself.
    interruption = Interruption(give_up, leave=_leave).__enter__()
    try:
        yield
    finally:
        if interruption.came:
            threading.Thread(target=_end_children, daemon=True).start()


def _leave(status: int) -> None:
    """End this process and its descendants at once."""
    try:
        _kill_all()
        remove_own()
    finally:
        os._exit(status)


def _end_children() -> None:
    """Send SIGTERM to each child, and SIGKILL after a grace period in which runs make their verdict. Never returns."""
    import psutil  # not for every command that ends by itself

    deadline_s = time.monotonic() + _GRACE_S
    signalled: set[int] = set()
    while time.monotonic() < deadline_s:
        for child in psutil.Process().children():
            if child.pid not in signalled:  # a second signal would end a run without a verdict
                signalled.add(child.pid)
                _send(child, signal.SIGTERM)
        time.sleep(_POLL_S)

    while True:
        _kill_all()
        time.sleep(_POLL_S)


def _kill_all() -> None:
    """Kill all descendants, and free the space that the nodes of this command's runs have preallocated."""
    import psutil

    descendants = psutil.Process().children(recursive=True)
    for process in descendants:
        _send(process, signal.SIGSTOP)  # they must not write meanwhile, and a run would log their end as a crash
    try:
        from raftmon.driver.storage.node_data import tidy
        from raftmon.driver.storage.run_folder import list_held_runs

        for process in (psutil.Process(), *descendants):
            for folder in list_held_runs(process.pid):
                tidy(folder, valid=False, keep=True, hurry=True)
    finally:
        for process in descendants:
            _send(process, signal.SIGKILL)


def _send(process: psutil.Process, number: signal.Signals) -> None:
    with contextlib.suppress(Exception):  # it has ended
        process.send_signal(number)


def ready_streams() -> None:
    """Open the standard streams that the caller closed (``>&-``) on /dev/null: no file may get their numbers."""
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # the lowest number that is free

    # Python has set the streams that were closed at its start to None.
    for descriptor, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(descriptor, "w" if descriptor else "r", closefd=False))


def discard_streams(*streams: TextIO) -> None:
    """Redirect streams to /dev/null, so that Python does not exit with status 1 because it cannot flush them."""
    nowhere = os.open(os.devnull, os.O_WRONLY)
    for stream in streams:
        with contextlib.suppress(OSError, ValueError):
            os.dup2(nowhere, stream.fileno())
    os.close(nowhere)


def why_failed(error: BaseException) -> str | None:
    """Return which limit or permission made a command fail, and what to do. None if it is an error in raftmon."""
    error_code = error.errno if isinstance(error, OSError) else None
    # With RLIMIT_NPROC met, fork gives EAGAIN, and threads a text (setrlimit(2)). With RLIMIT_AS met, a library may
    # raise SystemError.
    if error_code == errno.EAGAIN or (isinstance(error, RuntimeError) and "can't start new thread" in str(error)):
        return "this user may start no more processes or threads: raise `ulimit -u`, or end some"

    memory_is_limited = resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY
    if isinstance(error, MemoryError) or (isinstance(error, SystemError) and memory_is_limited):
        return (
            "it needs more memory than it may have: raise `ulimit -v`, or give it less to read (--memory says how much)"
        )
    if is_full(error):
        what = getattr(error, "filename", None) or "the output"
        return f"cannot write {what}: {getattr(error, 'strerror', error)}; make room and try again"

    if not isinstance(error, OSError):
        return None
    if error_code in (errno.EACCES, errno.EPERM, errno.EROFS):
        return f"{error.filename or 'a file'}: {error.strerror}; it is another user's, or its disk cannot be written"
    if error_code in (errno.EMFILE, errno.ENFILE):
        return f"{error.strerror}: this process may open no more files; raise `ulimit -n` (64 is enough for most runs)"
    if isinstance(error, FileNotFoundError):
        try:
            os.getcwd()
        except OSError:
            return "the current folder has been removed: cd to another folder"
    return None
