"""Reads the lines that a process prints, with the interval in which each one was printed.

The time at which a line is read may be much later than its printing, and two pipes may be read in the wrong order. A
line was certainly printed after its pipe was last seen empty, so a slow reader widens the interval and stays right.
"""

from __future__ import annotations

import os
import select
import time

from raftmon.driver.analysis.applications.reports import LineTimes
from raftmon.setup.util.wall_clock import WallClock

_POLL_MS = 10
_READ_BYTES = 1 << 16
_LONGEST_LINE = 1 << 16


class TimedLineReader:
    """Reads a pipe that was empty at ``started_ns``. ``is_closed`` is whether all writers have closed it."""

    def __init__(self, descriptor: int, started_ns: int) -> None:
        self.is_closed = False
        self.empty_ns = started_ns
        self._descriptor = descriptor
        self._started_ns = started_ns
        self._partial = b""
        self._partial_ns = started_ns
        self._clock = WallClock()
        self._poll = select.poll()
        self._poll.register(descriptor, select.POLLIN)

    def read(self) -> list[tuple[bytes, LineTimes]]:
        """Wait briefly, and return the new lines without their line ends. A very long line is returned in parts."""
        before_ns = time.monotonic_ns()
        if not self._poll.poll(_POLL_MS):
            self.empty_ns = before_ns
            self._clock.ahead_ns()  # the program may read the wall clock between two steps
            return []

        before_ns = time.monotonic_ns()
        data = os.read(self._descriptor, _READ_BYTES)
        read_ns = time.monotonic_ns()
        wall_offset_ns = self._clock.ahead_ns()
        self.is_closed = not data

        # A line was printed after the pipe was last seen empty. That time is remembered for an incomplete line.
        earliest_ns = self._partial_ns if self._partial else self.empty_ns
        *lines, self._partial = (self._partial + data).split(b"\n")
        if self._partial and (self.is_closed or len(self._partial) > _LONGEST_LINE):
            lines.append(self._partial)
            self._partial = b""

        self._partial_ns = self.empty_ns if lines else earliest_ns
        if len(data) < _READ_BYTES:  # this read has emptied the pipe
            self.empty_ns = before_ns
        times = LineTimes(self._started_ns, earliest_ns, read_ns, wall_offset_ns, self._clock.earlier_differences_ns)
        return [(line, times) for line in lines]
