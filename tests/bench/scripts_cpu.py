"""CPU time of the test scripts, by process: ``python -m tests.bench.scripts_cpu [--old WORKTREE] [ARGUMENT...]``.

The arguments are those of ``raftmon test``. The total is the kernel's exact sum. Its shares are sampled from /proc, and
what the samples miss counts as raftmon's.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

_ROOT = Path(__file__).parents[2]
_DEFAULT_TESTS = ("raft", "-k", "commitment or persistence", "--jobs", "3")
_SAMPLE_S = 0.1
SERVERS = "servers"
_KIND_BY_MODULE = {
    "raftmon.monitor": "monitors",
    "raftmon.monitor.recorder": "recorders",
    "raftmon.setup.disks": "disks",
    "raftmon.driver.run.clients": "clients",
}


def find_descendants(pid: int) -> Iterator[int]:
    """Yield a process and all processes below it."""
    yield pid
    children: list[str] = []
    with contextlib.suppress(OSError):  # it has ended
        for thread in os.listdir(f"/proc/{pid}/task"):
            children += Path(f"/proc/{pid}/task/{thread}/children").read_text().split()
    for child in children:
        yield from find_descendants(int(child))


def classify(command: Sequence[str]) -> str:
    """Return the kind of the process with this command line."""
    if Path(command[0]).name.startswith("etcd"):
        return SERVERS
    return next((_KIND_BY_MODULE[word] for word in command if word in _KIND_BY_MODULE), "pytest and tests")


def read_cpu_s(pid: int) -> float:
    """Return the CPU time of all threads of a process. The clock's ID is that of clock_getcpuclockid(3)."""
    return time.clock_gettime(~pid << 3 | 2)


def measure(command: Sequence[str]) -> dict[str, float]:
    """Run a command, and return the CPU seconds of each kind of process."""
    samples: dict[int, tuple[str, float]] = {}
    with tempfile.TemporaryFile("w+") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        while not (ending := os.wait4(process.pid, os.WNOHANG))[0]:
            for pid in find_descendants(process.pid):
                with contextlib.suppress(OSError):
                    if command_line := Path(f"/proc/{pid}/cmdline").read_text():  # a zombie has none
                        samples[pid] = (classify(command_line.split("\0")), read_cpu_s(pid))
            time.sleep(_SAMPLE_S)

        _, status, usage = ending
        if status:
            output.seek(0)
            raise SystemExit(f"the tests did not pass:\n{output.read()}")

    seconds: dict[str, float] = defaultdict(float)
    for kind, cpu_s in samples.values():
        seconds[kind] += cpu_s
    seconds["between samples"] = usage.ru_utime + usage.ru_stime - sum(seconds.values())
    return seconds


def format_measurement(seconds: dict[str, float]) -> str:
    """Return raftmon's CPU time, its ratio to the servers', and its shares."""
    shares = {kind: cpu_s for kind, cpu_s in seconds.items() if kind != SERVERS}
    own_s = sum(shares.values())
    heading = f"raftmon {own_s:.1f} CPU s, servers {seconds[SERVERS]:.1f}, ratio {own_s / seconds[SERVERS]:.1f}"
    return f"{heading}\n  " + ", ".join(f"{kind} {cpu_s:.1f}" for kind, cpu_s in shares.items())


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--old", type=Path, help="an installed worktree of older code, measured in turn")
    arguments, tests = parser.parse_known_args()

    roots = ({"old": arguments.old} if arguments.old else {}) | {"this checkout": _ROOT}
    for _ in range(arguments.rounds):
        for name, root in roots.items():
            with tempfile.TemporaryDirectory() as store:
                command = [str(root / ".venv/bin/raftmon"), "test", *(tests or _DEFAULT_TESTS), "--store", store]
                print(f"{name}: {format_measurement(measure(command))}", flush=True)


if __name__ == "__main__":
    main()
