"""Decides whether the machine has kept a test's cluster from running in time."""

from __future__ import annotations

import contextlib
import os
import re
import time
from pathlib import Path

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.monitor.rules.node_signals import start_ticks
from raftmon.setup.process.node import of_threads

_LONGEST_STALL_TIMEOUTS = 0.5
_LARGEST_WAITING_SHARE = 0.25
_IO_PRESSURE = Path("/proc/pressure/io")


def was_starved(cluster: Cluster) -> bool:
    """Whether raftmon's own processes stood still, or the nodes spent much of their time waiting for CPU or disk."""
    if cluster.monitor is not None:
        stalls_ms = cluster.monitor.stats()["stalls_ms"]
        election_ms = 1000 * traits_of(cluster.adapter).election_timeout_s[0]
        if max(stalls_ms["monitor"], stalls_ms["driver"]) > _LONGEST_STALL_TIMEOUTS * election_ms:
            return True

    shares = [_read_cpu_wait_share(pid) for node in cluster.alive() for pid in cluster.processes(node)]
    return max([*shares, _read_disk_wait_share()]) > _LARGEST_WAITING_SHARE


def _read_cpu_wait_share(pid: int) -> float:
    """Return the largest share of a process's age for which one of its threads has waited for a CPU (schedstat)."""
    try:
        age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - start_ticks(pid) / os.sysconf("SC_CLK_TCK")
    except OSError:  # it has just ended
        return 0.0
    waited_ns = max((int(line.split()[1]) for line in of_threads(pid, "schedstat")), default=0)
    return waited_ns / 1e9 / age_s


def _read_disk_wait_share() -> float:
    """Return the share of the last ten seconds in which all work waited for a disk. 0 if the kernel does not tell."""
    with contextlib.suppress(OSError):
        if percent := re.search(r"full avg10=([\d.]+)", _IO_PRESSURE.read_text()):
            return float(percent[1]) / 100
    return 0.0
