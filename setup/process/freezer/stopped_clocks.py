"""Stops the monotonic clocks of Go programs that go on running, so that they do their work and no timer fires.

Go's runtime asks the clock after every wait, so its timers follow that clock alone. A C program would take the end of
a wait for a timeout, and needs the ``Freezer``. The wall clocks keep running, so that logs have true times.
"""

from __future__ import annotations

import contextlib
import signal
import time
from collections.abc import Collection, Iterator

from raftmon.setup.process.clocks import ClockError, ShiftedClocks
from raftmon.setup.process.freezer.freezer import send_signal, wait_until_stopped


class StoppedClocks:
    """The clocks of some Go programs. A process that has ended is ignored."""

    def __init__(self) -> None:
        self._clocks: dict[int, ShiftedClocks] = {}
        self._times_ns: dict[int, int] = {}

    def stop(self, pids: Collection[int]) -> None:
        """Stop the clocks of these processes, and forget all others. Raises ClockError."""
        self._clocks = {pid: clocks for pid, clocks in self._clocks.items() if pid in pids}
        for pid in set(pids) - set(self._clocks):
            clocks = ShiftedClocks(pid)
            clocks.shift(wall_ns=0)
            with _interrupted([pid]):
                self._times_ns[pid] = time.monotonic_ns()
                clocks.fix_monotonic(self._times_ns[pid])
            self._clocks[pid] = clocks

    def advance(self, pids: Collection[int], duration_ns: int) -> None:
        """Move some clocks ahead. A ticker fires only once, however many of its periods that skips."""
        known = [pid for pid in pids if pid in self._clocks]
        with _interrupted(known):
            for pid in known:
                self._times_ns[pid] += duration_ns
                with contextlib.suppress(ClockError):
                    self._clocks[pid].fix_monotonic(self._times_ns[pid])

    def release(self) -> None:
        """Let each clock run on from its time."""
        with _interrupted(self._clocks):
            for pid, clocks in self._clocks.items():
                with contextlib.suppress(ClockError):
                    clocks.shift(wall_ns=0, monotonic_ns=self._times_ns[pid] - time.monotonic_ns())
                    clocks.fix_monotonic(0)
        self._clocks = {}


@contextlib.contextmanager
def _interrupted(pids: Collection[int]) -> Iterator[None]:
    """Stop processes during a block. That also ends their ``epoll_wait``, after which Go looks at its timers."""
    for pid in pids:
        send_signal(pid, signal.SIGSTOP)
    try:
        for pid in pids:
            wait_until_stopped(pid)
        yield
    finally:
        for pid in pids:
            send_signal(pid, signal.SIGCONT)
