"""Measures how much of a period a busy machine has taken from a cluster."""

from __future__ import annotations

import contextlib
import re
import time
from pathlib import Path

import psutil

from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.monitor.control.client import read_counters
from raftmon.monitor.fidelity import describe_starvation

_IO_PRESSURE = Path("/proc/pressure/io")
_THREADS_OF_TASK = 2
"""A task may move between threads, as in Go. The sum of all threads would count the same moment many times."""


class Waits:
    """The waits of a cluster's processes for a CPU or a disk, from now on."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._began_ns = time.monotonic_ns()
        self._pids = {pid for node in cluster.alive() for pid in cluster.processes(node)}
        self._pids.update(child.pid for child in psutil.Process().children())  # the monitor and the disks
        self._cpu_waits_s = self._read_cpu_waits_s()
        self._disk_wait_s = _read_disk_wait_s()

    def read_s(self) -> float:
        """Return an estimate of the time that they have cost, from the longest wait of a thread, and the disks'.

        The whole period counts if the monitor was starved, or has dropped packets.
        """
        now_ns = time.monotonic_ns()
        monitor = self._cluster.monitor
        if monitor is not None and describe_starvation(read_counters(monitor), self._began_ns, now_ns):
            return (now_ns - self._began_ns) / 1e9
        waits_s = [wait_s - self._cpu_waits_s.get(thread, 0) for thread, wait_s in self._read_cpu_waits_s().items()]
        return _THREADS_OF_TASK * max(waits_s, default=0) + _read_disk_wait_s() - self._disk_wait_s

    def _read_cpu_waits_s(self) -> dict[Path, float]:
        waits_s = {}
        for pid in self._pids:
            with contextlib.suppress(OSError, IndexError):  # it has ended
                for thread in Path(f"/proc/{pid}/task").iterdir():
                    waits_s[thread] = int((thread / "schedstat").read_bytes().split()[1]) / 1e9
        return waits_s


def _read_disk_wait_s() -> float:
    """Return for how long all work has waited for a disk. 0 if the kernel does not tell."""
    with contextlib.suppress(OSError):
        if microseconds := re.search(r"full .*total=(\d+)", _IO_PRESSURE.read_text()):
            return int(microseconds[1]) / 1e6
    return 0.0
