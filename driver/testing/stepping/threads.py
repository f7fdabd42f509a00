"""Reads from the kernel whether the threads of a process work. Both ways to find the end of a step use it."""

from __future__ import annotations

import contextlib
import os
import threading
import time

_WORKING = b"RD"  # runs or wants to, or waits for a disk
# gRPC naps for some milliseconds while it sets a channel up, and so does a Go program between a panic and its exit.
# These are the relative clock_nanosleep and the nanosleep of x86-64. Python's ``time.sleep`` has an absolute time.
_NAPS = (b"230 0x0 0x0 ", b"35 ", b"running")
_PROCESS_CLOCK = 2  # the kernel's encoding, as in clock_getcpuclockid(3)
_THREAD_CLOCK = 6
_ENDED = (FileNotFoundError, ProcessLookupError)


class ProcessThreads:
    """The threads that a process had at the last ``find``, except the calling one."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.is_own = pid == os.getpid()
        self._stat_files: dict[str, int] = {}  # by thread
        self._by_age: list[str] = []

    def find(self) -> None:
        """Find the threads again. A process that has ended has none."""
        self._by_age = []
        with contextlib.suppress(*_ENDED):
            self._by_age = os.listdir(f"/proc/{self.pid}/task")
        threads = set(self._by_age) - {str(threading.get_native_id())}

        for gone in self._stat_files.keys() - threads:
            os.close(self._stat_files.pop(gone))
        for thread in threads - self._stat_files.keys():
            with contextlib.suppress(*_ENDED):
                self._stat_files[thread] = os.open(f"/proc/{self.pid}/task/{thread}/stat", os.O_RDONLY | os.O_CLOEXEC)

    def is_any_working(self) -> bool:
        """Whether a thread runs, waits for a CPU or a disk, or has ended since the last call."""
        for thread, file in self._stat_files.items():
            try:
                text = os.pread(file, 48, 0)
            except OSError:
                os.close(self._stat_files.pop(thread))
                return True

            state = text[text.rindex(b")") + 2]  # the file begins with "PID (NAME) STATE"
            if state in _WORKING:
                self._stat_files = {thread: file, **self._stat_files}  # check this thread first next time
                return True
        return False

    def is_any_napping(self) -> bool:
        """Whether a thread of this process or of a Go program is in a short sleep. Raises OSError if one ends."""
        go_monitor = () if self.is_own else self._by_age[1:2]  # the runtime's sysmon naps without any work
        for thread in self._stat_files.keys() - go_monitor:
            with open(f"/proc/{self.pid}/task/{thread}/syscall", "rb", buffering=0) as call:
                if call.read(32).startswith(_NAPS):
                    return True
        return False

    def read_used_ns(self) -> int:
        """Return the CPU time of the threads. Raises OSError if the process has ended, or a thread of this one."""
        if not self.is_own:
            return time.clock_gettime_ns(~self.pid << 3 | _PROCESS_CLOCK)
        return sum(time.clock_gettime_ns(~int(thread) << 3 | _THREAD_CLOCK) for thread in self._stat_files)

    def close(self) -> None:
        """Close all files, and forget the threads."""
        while self._stat_files:
            os.close(self._stat_files.popitem()[1])
