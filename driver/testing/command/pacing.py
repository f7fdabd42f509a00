"""Decides how many tests of ``raftmon test`` run at a time, by what they cost."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Sequence

import psutil
import pytest

_USUAL_NODES = 3
_SAMPLE_S = 0.4
_IDLE_SHARE = 0.15


def _count_jobs(test: pytest.Item) -> int:
    """Return how many jobs a test takes: one, and one more for each node beyond three if clients load the cluster.

    Clients keep their rate on a busy machine, so several large clusters would leave little CPU time for their tests.
    """
    nodes = next((mark.kwargs["nodes"] for mark in test.iter_markers("cluster") if "nodes" in mark.kwargs), None)
    if not isinstance(nodes, int) or "clients" not in getattr(test, "fixturenames", ()):
        return 1
    return 1 + max(0, nodes - _USUAL_NODES)


def has_room(test: pytest.Item, running: Sequence[pytest.Item], jobs: int) -> bool:
    """Whether a test may begin beside the running ones. A test that needs more than all jobs runs alone."""
    return not running or sum(map(_count_jobs, [*running, test])) <= jobs


def read_idle_s() -> float:
    """Return how long this process's CPUs have been idle, on average. Waiting for a disk does not count."""
    own = os.sched_getaffinity(0)
    return sum(times.idle for cpu, times in enumerate(psutil.cpu_times(percpu=True)) if cpu in own) / len(own)


class Pace:
    """Allows ``jobs`` at a time. While the running tests mostly wait, it adds more, up to ``most_jobs``."""

    def __init__(
        self,
        jobs: int,
        most_jobs: int,
        clock: Callable[[], float] = time.monotonic,
        idle_clock: Callable[[], float] = read_idle_s,
    ) -> None:
        self._jobs = jobs
        self._most_jobs = most_jobs
        self._clock = clock
        self._idle_clock = idle_clock
        self._begin_sample()

    def _begin_sample(self) -> None:
        self._sampled_s = self._clock()
        self._idle_s = self._idle_clock()

    def admit(self, test: pytest.Item, running: Sequence[pytest.Item], *, is_repeating: bool = False) -> bool:
        """Return whether a test begins now. Its cost counts from then on.

        ``is_repeating``: a running test is attempted again. Load is the usual reason, so only idle CPUs get more work.
        """
        if not is_repeating and has_room(test, running, self._jobs):
            self._begin_sample()
            return True
        if (elapsed_s := self._clock() - self._sampled_s) < _SAMPLE_S:
            return False
        was_idle = self._idle_clock() - self._idle_s > _IDLE_SHARE * elapsed_s
        self._begin_sample()
        return was_idle and has_room(test, running, self._most_jobs)
