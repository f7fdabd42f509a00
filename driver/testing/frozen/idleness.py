"""Waits until a frozen cluster has finished a step, and never ends early, however busy the machine is.

A Go program whose clock stands still wakes many times a second for nothing, so the threads of a large cluster are
rarely all asleep at once. Each process is therefore checked by itself. They give each other work only by packets and
by their disks. If there were none of these while each process was idle once, all are still idle.
"""

from __future__ import annotations

import contextlib
import os
import threading
import time
from collections.abc import Callable, Collection
from pathlib import Path

from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import is_go

_WORKING = b"RD"  # runs or wants to, or waits for a disk
# gRPC naps for some milliseconds while it sets a channel up, and then sends the request. These are the relative
# clock_nanosleep and the nanosleep of x86-64. Python's ``time.sleep`` has an absolute time, and does not match.
_WORKING_CALLS = (b"230 0x0 0x0 ", b"35 ", b"running")
_ROUNDS = 2  # a packet is counted just before it wakes its receiver
_PASSES = 4
_MIN_NAP_S = 0.0001
_MAX_NAP_S = 0.002
_PROCESS_CLOCK = 2  # the kernel's encoding, as in clock_getcpuclockid(3)
_THREAD_CLOCK = 6


class IdlenessWatcher:
    """See ``Watcher``. It also watches the other threads of this process, which must be on the router.

    ``list_servers`` returns the processes that use disks. ``traffic`` stays equal while no packet is sent.
    Raises InputError if the kernel does not show the system calls of threads.
    """

    def __init__(self, list_servers: Callable[[], Collection[int]]) -> None:
        try:
            Path("/proc/thread-self/syscall").read_bytes()
        except OSError as error:
            raise InputError(f"{error.filename} cannot be read: {error.strerror}") from error
        self.traffic = b""
        self._list_servers = list_servers
        self._processes: dict[int, _Process] = {}
        self._servers: Collection[int] = ()
        self._devices = os.open("/proc/thread-self/net/dev", os.O_RDONLY | os.O_CLOEXEC)
        self._busy_pid = 0

    def watch(self, pids: Collection[int] | None = None) -> None:
        """Watch these processes, in this order. New threads are always found."""
        if pids is not None:
            known, self._processes = self._processes, {}
            for pid in (os.getpid(), *pids):
                self._processes[pid] = known.pop(pid) if pid in known else _Process(pid)
            for process in known.values():
                process.close()
            self._servers = self._list_servers()

    def reached(self, within_s: float) -> bool:
        """Wait until all processes are idle. Return False if they are not within ``within_s``."""
        deadline = time.monotonic() + within_s
        counters = self._read_counters()
        quiet_rounds = 0
        while quiet_rounds < _ROUNDS:
            if not all(self._await_idle(process, deadline) for process in self._processes.values()):
                return False
            before, counters = counters, self._read_counters()
            quiet_rounds = quiet_rounds + 1 if counters == before else 0
            if not quiet_rounds and time.monotonic() > deadline:
                return False
        return True

    def _await_idle(self, process: _Process, deadline: float) -> bool:
        nap_s = _MIN_NAP_S
        while not process.is_idle():
            self._busy_pid = process.pid
            if time.monotonic() > deadline:
                return False
            time.sleep(nap_s)
            nap_s = min(_MAX_NAP_S, 1.5 * nap_s)
        return True

    def _read_counters(self) -> list[bytes]:
        os.lseek(self._devices, 0, os.SEEK_SET)
        self.traffic = b"".join(iter(lambda: os.read(self._devices, 1 << 16), b""))
        counters = [self.traffic]
        for pid in self._servers:
            with contextlib.suppress(OSError), open(f"/proc/{pid}/io", "rb", buffering=0) as calls:
                counters.append(calls.read(512))
        return counters

    def name_busy(self) -> str:
        """Name the process that was last seen working."""
        with contextlib.suppress(OSError):
            return f"{Path(f'/proc/{self._busy_pid}/comm').read_text().strip()} (process {self._busy_pid})"
        return "a process"

    def close(self) -> None:
        """Close all files."""
        for process in self._processes.values():
            process.close()
        os.close(self._devices)


class _Process:
    """The threads of a process, except the calling one."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._stat_files: dict[str, int] = {}

    def is_idle(self) -> bool:
        """Whether all threads slept at one moment: each was seen asleep, and none has used the CPU meanwhile."""
        try:
            for _ in range(_PASSES):
                used_ns = self._read_used_ns()
                self._find_threads()
                if any(map(_is_working, self._stat_files.values())):
                    return False
                if self.pid == os.getpid() and any(map(_is_napping, self._stat_files)):
                    return False
                if self._read_used_ns() == used_ns:
                    return True
        except OSError:  # a thread has just ended, or the whole process
            self.close()
            return not os.path.exists(f"/proc/{self.pid}")
        return is_go(self.pid)  # if its clock stands just before a timer, it wakes for nothing in every pass

    def _find_threads(self) -> None:
        threads = set(os.listdir(f"/proc/{self.pid}/task")) - {str(threading.get_native_id())}
        for gone in self._stat_files.keys() - threads:
            os.close(self._stat_files.pop(gone))
        for thread in threads - self._stat_files.keys():
            self._stat_files[thread] = os.open(f"/proc/{self.pid}/task/{thread}/stat", os.O_RDONLY | os.O_CLOEXEC)

    def _read_used_ns(self) -> int:
        if self.pid != os.getpid():
            return time.clock_gettime_ns(~self.pid << 3 | _PROCESS_CLOCK)
        return sum(time.clock_gettime_ns(~int(thread) << 3 | _THREAD_CLOCK) for thread in self._stat_files)

    def close(self) -> None:
        while self._stat_files:
            os.close(self._stat_files.popitem()[1])


def _is_working(stat_file: int) -> bool:
    text = os.pread(stat_file, 48, 0)
    return text[text.rindex(b")") + 2] in _WORKING  # the file begins with "PID (NAME) STATE"


def _is_napping(own_thread: str) -> bool:
    with open(f"/proc/self/task/{own_thread}/syscall", "rb", buffering=0) as call:
        return call.read(32).startswith(_WORKING_CALLS)
