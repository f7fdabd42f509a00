"""Decides whether the machine has kept a test's cluster from running in time."""

from __future__ import annotations

import contextlib
import os
import re
import time
from pathlib import Path

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.cluster import Cluster
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.outcomes import BadVerdict, NotSetUp
from raftmon.monitor.control.client import MonitorClient, read_counters
from raftmon.monitor.fidelity import describe_starvation
from raftmon.monitor.rules.node_signals import start_ticks
from raftmon.monitor.stored_counters import Counters
from raftmon.setup.errors import NotFormed, RaftmonError
from raftmon.setup.process.node import NodeStartError, of_threads
from raftmon.setup.util.waiting import TIMEOUT_MARK, find_mark

_LONGEST_STALL_TIMEOUTS = 0.5
_LARGEST_WAITING_SHARE = 0.25
_IO_PRESSURE = Path("/proc/pressure/io")


def was_starved(cluster: Cluster) -> bool:
    """Whether raftmon's own processes stood still, or the nodes spent much of their time waiting for CPU or disk."""
    if cluster.monitor is not None:
        stalls_ms = read_counters(cluster.monitor).stalls_ms
        election_ms = 1000 * traits_of(cluster.adapter).election_timeout_s[0]
        if max(stalls_ms["monitor"], stalls_ms["driver"]) > _LONGEST_STALL_TIMEOUTS * election_ms:
            return True

    shares = [_read_cpu_wait_share(pid) for node in cluster.alive() for pid in cluster.processes(node)]
    return max([*shares, _read_disk_wait_share()]) > _LARGEST_WAITING_SHARE


def exempt_timeout(error: BaseException, run: Path) -> BaseException:
    """Return NotSetUp if ``error`` ended a wait during which the run's monitor was starved, and else ``error``."""
    wait_ns = None if isinstance(error, BadVerdict) else find_mark(error, TIMEOUT_MARK)
    if wait_ns is None or not (starvation := describe_starvation(_read_counters(RunFolder(run)), *wait_ns)):
        return error
    if isinstance(error, NodeStartError | NotFormed):  # the message of a start has the reason
        return NotSetUp(str(error))
    first_line, *evidence = str(error).split("\n")
    return NotSetUp("\n".join([f"{first_line}; {starvation}", *evidence]))


def _read_counters(folder: RunFolder) -> Counters:
    with contextlib.suppress(RaftmonError, OSError), MonitorClient(folder.control_socket, "test") as monitor:
        return read_counters(monitor)
    return Recording(folder).counters  # the cluster has stopped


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
