"""Waits until all processes of a cluster have finished their work on a step.

A cluster may be restricted to one CPU. A step wakes one process after another, never two at a time, and waking a
process on another CPU takes several times as long.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Collection

from raftmon.driver.testing.stepping.threads import ProcessThreads
from raftmon.monitor.cpu import pin
from raftmon.setup.process.python_child import wake_in_time


def pin_to_one_cpu(spread: int) -> None:
    """Restrict this process and its future children to one CPU. ``spread`` selects the CPU."""
    processors = sorted(os.sched_getaffinity(0))
    pin(processors[spread % len(processors)])


def give_way() -> None:
    """Let this thread wake up in time without interrupting a running thread.

    Its child processes do not inherit this. Without root it cannot be undone. ``monitor.cpu.batch`` can undo it.
    """
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_BATCH | os.SCHED_RESET_ON_FORK, os.sched_param(0))
    wake_in_time()


_LOOK_S = 0.0002
_NAP_S = 0.00002
_CAREFUL_CHECKS = 5  # calls after another process has used the CPU, in which each thread is checked twice


class QuiescenceWatcher:
    """Watches all threads of some processes. Call ``watch`` again if threads or processes may have been added.

    Usually the state of each thread is read twice. There is a faster way if all share this process's only CPU and never
    wait for a disk (``on_disk``). The states are then read only once, after none has run while this thread slept.
    """

    def __init__(self, *, on_disk: bool = True) -> None:
        self._processes: dict[int, ProcessThreads] = {}
        self._own_schedstat = -1  # a file descriptor, if the fast check is possible
        self._careful_checks_left = 0

        # If all processes share one CPU and never wait for a disk, the scheduler's statistics show when they are idle.
        has_one_cpu = len(os.sched_getaffinity(0)) == 1  # the nodes inherit this
        if has_one_cpu and not on_disk:
            with contextlib.suppress(OSError):  # the kernel may not keep these statistics
                self._own_schedstat = os.open("/proc/thread-self/schedstat", os.O_RDONLY | os.O_CLOEXEC)
                give_way()

    def watch(self, pids: Collection[int] | None = None) -> None:
        """Watch these processes and no others. Without ``pids``, update the threads of the same processes."""
        if pids is not None:
            for gone in self._processes.keys() - set(pids):
                self._processes.pop(gone).close()
            self._processes |= {pid: ProcessThreads(pid) for pid in pids if pid not in self._processes}
        for process in self._processes.values():
            with contextlib.suppress(OSError):
                process.find()

    def reached(self, within_s: float) -> bool:
        """Wait until all threads sleep. Return False if they do not within ``within_s``."""
        deadline = time.monotonic() + within_s
        is_idle = self._all_threads_sleep if self._own_schedstat < 0 else self._no_thread_ran
        while not is_idle():
            if time.monotonic() > deadline:
                return False
        return True

    def _no_thread_ran(self) -> bool:
        """Whether the watched processes are idle, because they used no CPU time while this thread slept.

        All share one CPU, so a thread with work would have run. Interrupts may fill one sleep, so there are two.
        """
        used_ns = self._used_ns()
        waited_ns, turns = self._read_schedstat()
        for _ in range(2):
            time.sleep(_NAP_S)
            waited_before_ns = waited_ns
            turns_before = turns
            waited_ns, turns = self._read_schedstat()
            # Without a new turn, this thread never left the CPU, so no other thread had a chance.
            if turns == turns_before or self._used_ns() != used_ns:
                return False
            # If this thread had to wait for the CPU, a foreign process had it, and may have kept a watched thread from
            # running. The next few calls then also wait longer.
            if waited_ns > waited_before_ns:
                self._careful_checks_left = _CAREFUL_CHECKS

        if self._careful_checks_left:
            self._careful_checks_left -= 1
            return self._all_threads_sleep()
        # This thread displaces a foreign process of low priority without a wait, so only the states give certainty.
        return not self._is_any_thread_working() and self._used_ns() == used_ns

    def _read_schedstat(self) -> tuple[int, int]:
        """Return how long this thread has waited for a CPU (ns), and how often it got one (schedstat)."""
        _, waited_ns, turns = os.pread(self._own_schedstat, 64, 0).split()
        return int(waited_ns), int(turns)

    def _used_ns(self) -> int:
        """Return the CPU time of all processes. A process that has ended counts as zero."""
        used_ns = 0
        for process in self._processes.values():
            with contextlib.suppress(OSError):
                used_ns += process.read_used_ns()
        return used_ns

    def _all_threads_sleep(self) -> bool:
        """Whether every thread sleeps now and a little later, because one may have been about to wake another."""
        for _ in range(2):
            time.sleep(_LOOK_S)
            if self._is_any_thread_working():
                return False
        return True

    def _is_any_thread_working(self) -> bool:
        for pid, process in self._processes.items():
            if process.is_any_working():
                self._processes = {pid: process, **self._processes}  # check this process first next time
                return True
        return False

    def close(self) -> None:
        """Stop watching, and close all files."""
        self.watch(())
        if self._own_schedstat >= 0:
            os.close(self._own_schedstat)
            self._own_schedstat = -1
