"""A clock for the waits of a cluster and a run, which moves only when they sleep."""

import time

from raftmon.driver.run import final_check, final_reads, run, runner
from raftmon.driver.run.cluster import (
    acknowledgements,
    acts,
    disk_space,
    file_watch,
    health,
    joining,
    lifecycle,
)
from raftmon.setup.util import waiting

KERNEL_POLL_S = 0.001  # a loop that polls this often waits for a real process
LONGEST_TEST_S = 600


class VirtualTime:
    """Replaces the module ``time``. ``elapsed_s`` is the sum of all sleeps."""

    time_ns = staticmethod(time.time_ns)

    localtime = staticmethod(time.localtime)

    def __init__(self, monkeypatch):
        self.elapsed_s = 0.0
        self._start_s = int(time.monotonic())
        of_cluster = (acknowledgements, acts, disk_space, file_watch, health, joining, lifecycle)
        for module in (*of_cluster, final_check, final_reads, run, runner, waiting):
            monkeypatch.setattr(module, "time", self)

    def monotonic(self):
        return self._start_s + self.elapsed_s

    def monotonic_ns(self):
        return self._start_s * 10**9 + round(self.elapsed_s * 1e9)

    def sleep(self, seconds):
        if seconds == KERNEL_POLL_S:
            time.sleep(seconds)
        self.elapsed_s += seconds
        assert self.elapsed_s < LONGEST_TEST_S, "this wait has no end"
