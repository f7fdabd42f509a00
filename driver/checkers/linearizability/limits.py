"""Limits on the time and memory of a search."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field

from raftmon.setup.process.limits import taken_bytes

CLOCK_INTERVAL = 32  # configurations between checks of the clock
_MEMORY_INTERVAL = 512  # configurations between checks of the memory


@dataclass(slots=True)
class Limits:
    """Limits on the time of a search, and on the growth of the process. None means no limit."""

    timeout_s: float | None = None
    memory_mb: float | None = None
    clock: Callable[[], float] = time.perf_counter
    resident_bytes: Callable[[], int] = taken_bytes
    _deadline: float = field(init=False)
    _ceiling: float = field(init=False)

    def __post_init__(self) -> None:
        self._deadline = float("inf") if self.timeout_s is None else self.clock() + self.timeout_s
        grown = float("inf") if self.memory_mb is None else self.memory_mb * 1e6
        self._ceiling = grown if self.memory_mb is None else self.resident_bytes() + grown

    def part(self, seconds: float) -> Limits:
        """Return the same limits with less time: at most ``seconds``, and at most what remains here."""
        limits = Limits(seconds, None, self.clock, self.resident_bytes)
        limits._deadline = min(limits._deadline, self._deadline)
        limits.memory_mb = self.memory_mb
        limits._ceiling = self._ceiling
        return limits

    def left_s(self) -> float:
        """Return the remaining time in seconds, or infinity without a limit."""
        return max(0.0, self._deadline - self.clock())

    def out_of_time(self) -> str | None:
        """Return why the search must stop, as a sentence, or None."""
        if self.clock() < self._deadline:
            return None
        return f"the search did not finish within {self.timeout_s:g} s"

    def reached(self, entered: int) -> str | None:
        """Return why the search must stop after ``entered`` configurations, or None. Only every 32nd call checks."""
        if entered % CLOCK_INTERVAL:
            return None
        reason = self.out_of_time()
        return self.out_of_memory() if reason is None and entered % _MEMORY_INTERVAL == 0 else reason

    def out_of_memory(self) -> str | None:
        """Return why the search must stop, as a sentence, or None."""
        if self._ceiling == float("inf") or self.resident_bytes() < self._ceiling:
            return None
        return f"the search needed more than {self.memory_mb:g} MB"
