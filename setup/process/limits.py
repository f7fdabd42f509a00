"""Limits of a run: processes and threads (RLIMIT_NPROC), the time that a start may take, memory, and its collector."""

from __future__ import annotations

import gc
import os
import resource
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from raftmon.setup.errors import InputError, RaftmonError


@contextmanager
def uncollected() -> Iterator[None]:
    """Disable the garbage collector during a block that creates many lasting objects, such as imports."""
    collecting = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if collecting:
            gc.enable()


@contextmanager
def lasting_imports() -> Iterator[None]:
    """Hide all that exists after a block of imports from the garbage collector, also when Python exits.

    Only for the start of raftmon's own programs: a user's open file in a hidden cycle would never be flushed.
    """
    with uncollected():
        yield
        gc.freeze()


START_S = 60.0
"""How long the nodes of a cluster may take to start by default (``--start-timeout``)."""
STOP_GRACE_S = 30.0
"""How long a node may take to end after SIGTERM, as in Kubernetes. ``find_stop_grace_s`` adds to it."""
_LONGEST_START_S = 3600.0
_MAX_LOAD = 4.0


def start_limit_s(asked_s: float, load: float | None = None) -> float:
    """Return how long nodes may take to start, in seconds. The default grows with the load per CPU, up to fourfold."""
    if asked_s != START_S:
        return asked_s

    load = os.getloadavg()[0] if load is None else load
    load_per_cpu = load / (os.cpu_count() or 1)
    return asked_s * min(_MAX_LOAD, max(1.0, load_per_cpu))


def check_start_timeout(seconds: float) -> None:
    """Raise InputError unless ``seconds`` is more than 0 and at most an hour."""
    if not 0 < seconds <= _LONGEST_START_S:
        raise InputError(f"--start-timeout is {seconds:g} s: give more than 0 s and at most 1 h")


def process_limit() -> int | None:
    """Return the user's limit of processes and threads, or None if there is none. Root has none."""
    if os.geteuid() == 0:
        return None
    soft, _ = resource.getrlimit(resource.RLIMIT_NPROC)
    return None if soft == resource.RLIM_INFINITY else soft


def check_processes(needed: int, limit: int | None) -> None:
    """Raise RaftmonError if ``limit`` is less than ``needed``, the minimum of processes and threads of the run.

    A run may still exceed a sufficient limit, because all processes of the user count.
    """
    if limit is not None and limit < needed:
        raise RaftmonError(
            f"this user may have {limit} processes and threads (`ulimit -u`), and this run needs at least {needed}: "
            "raise the limit, or give fewer --clients or --nodes"
        )


_SIZE_LIMITS = {
    resource.RLIMIT_AS: ("-v", "address space"),
    resource.RLIMIT_DATA: ("-d", "memory"),
    resource.RLIMIT_FSIZE: ("-f", "files"),
}


def describe_size_limits() -> str:
    """Return a clause on each size that the user's shell limits. Servers reserve far more than they use."""
    clauses = ""
    for limit, (flag, subject) in _SIZE_LIMITS.items():
        soft, _ = resource.getrlimit(limit)
        if soft != resource.RLIM_INFINITY:
            clauses += f"; `ulimit {flag}` limits its {subject} to {soft / 1e6:,.0f} MB, so try without that limit"
    return clauses


_MEMINFO = Path("/proc/meminfo")
_GROUPS = Path("/sys/fs/cgroup")


def free_memory() -> int | None:
    """Return the available memory in bytes, including swap, or None if the kernel does not report it."""
    try:
        rows = dict(line.split(":", 1) for line in _MEMINFO.read_text().splitlines())
        free = sum(int(rows[name].split()[0]) * 1024 for name in ("MemAvailable", "SwapFree"))
    except (OSError, KeyError, ValueError):
        return None
    with suppress(OSError, ValueError):  # a container's own limit; "max" where it has none
        unused = int((_GROUPS / "memory.max").read_text()) - int((_GROUPS / "memory.current").read_text())
        free = min(free, unused + _read_cache_bytes())
    return free


def _read_cache_bytes() -> int:
    """Return the container's cache of files. It counts as used, and a long run's recording fills all memory with it."""
    with suppress(OSError):
        rows = dict(line.split() for line in (_GROUPS / "memory.stat").read_text().splitlines())
        return int(rows.get("active_file", 0)) + int(rows.get("inactive_file", 0))
    return 0


def count_processors() -> int:
    """Return how many processors this process may use. A container or a batch job may get few of its host's."""
    return len(os.sched_getaffinity(0))


def has_cpu_quota() -> bool:
    """Whether this container's CPU time is limited."""
    for name in ("cpu.max", "cpu/cpu.cfs_quota_us"):  # versions 2 and 1 of cgroups
        with suppress(OSError):
            return (_GROUPS / name).read_text()[:1].isdecimal()
    return False


def taken_bytes(*, resident: bool = True) -> int:
    """Return this process's resident memory in bytes, or the size of its address space."""
    return int(Path("/proc/self/statm").read_bytes().split()[resident]) * os.sysconf("SC_PAGE_SIZE")


def limit_memory(more_bytes: int) -> None:
    """Limit this process's address space to its current size plus ``more_bytes``. A lower existing limit stays."""
    current_bytes = taken_bytes(resident=False)
    _, hard = resource.getrlimit(resource.RLIMIT_AS)
    if hard == resource.RLIM_INFINITY or current_bytes + more_bytes < hard:
        resource.setrlimit(resource.RLIMIT_AS, (current_bytes + more_bytes, hard))
