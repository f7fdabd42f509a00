"""Waits until a frozen cluster has finished a step, and never ends early, however busy the machine is.

A Go program whose clock stands still wakes many times a second for nothing, so the threads of a large cluster are
rarely all asleep at once. Each process is therefore checked by itself. They give each other work only by packets and
by their disks. If there were none of these while each process was idle once, all are still idle.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable, Collection
from pathlib import Path

from raftmon.driver.testing.stepping.threads import ProcessThreads
from raftmon.setup.errors import InputError
from raftmon.setup.process.freezer.freezer import is_go

_ROUNDS = 2  # a packet is counted just before it wakes its receiver
_PASSES = 4
_MIN_NAP_S = 0.0001
_MAX_NAP_S = 0.002


class IdlenessWatcher:
    """See ``Watcher``. It also watches the other threads of this process, which must be on the router.

    ``list_servers`` returns the processes that use disks, and ``list_unpaused`` is that of ``NodeClocks``. ``traffic``
    stays equal while no packet is sent. Raises InputError if the kernel does not show the system calls of threads.
    """

    def __init__(
        self, list_servers: Callable[[], Collection[int]], list_unpaused: Callable[[], Collection[int]] = tuple
    ) -> None:
        try:
            Path("/proc/thread-self/syscall").read_bytes()
        except OSError as error:
            raise InputError(f"{error.filename} cannot be read: {error.strerror}") from error
        self.traffic = b""
        self._list_servers = list_servers
        self._list_unpaused = list_unpaused
        self._processes: dict[int, _Process] = {}
        self._servers: Collection[int] = ()
        self._devices = os.open("/proc/thread-self/net/dev", os.O_RDONLY | os.O_CLOEXEC)
        self._busy_pid = 0

    def watch(self, pids: Collection[int] | None = None) -> None:
        """Watch these processes, in this order. New threads are always found."""
        if pids is not None:
            known, self._processes = self._processes, {}
            napping = {os.getpid(), *self._list_unpaused()}
            for pid in (os.getpid(), *pids):
                self._processes[pid] = known.pop(pid) if pid in known else _Process(pid)
                self._processes[pid].naps_at_work = pid in napping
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


class _Process(ProcessThreads):
    def __init__(self, pid: int) -> None:
        super().__init__(pid)
        self.naps_at_work = False
        self._idle_at_ns: int | None = None  # its CPU time when it was last idle

    def is_idle(self) -> bool:
        """Whether all threads slept at one moment: each was seen asleep, and none has used the CPU meanwhile."""
        try:
            for _ in range(_PASSES):
                used_ns = self.read_used_ns()
                # Without the CPU, a thread can be woken, but it can neither start another one nor begin a nap.
                has_run = used_ns != self._idle_at_ns
                if has_run or self.is_own:  # the calling thread's time does not count
                    self.find()
                if self.is_any_working() or (has_run and self.naps_at_work and self.is_any_napping()):
                    return False
                if self.read_used_ns() == used_ns:
                    self._idle_at_ns = used_ns
                    return True
        except OSError:  # a thread has just ended, or the whole process
            self.close()
            self._idle_at_ns = None
            return not os.path.exists(f"/proc/{self.pid}")
        return is_go(self.pid)  # if its clock stands just before a timer, it wakes for nothing in every pass
