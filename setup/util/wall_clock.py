"""Converts times of the wall clock, with which the kernel stamps packets, to CLOCK_MONOTONIC.

The difference of the two clocks changes only when the wall clock is stepped, as WSL2 and NTP clients do. A packet may
have been stamped before a step and be read after it, so the earlier differences are kept.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

_CALIBRATION_SAMPLES = 20
_SMALLEST_STEP_NS = 100_000
_STAMP_JITTER_NS = 100_000
"""By this much, packets that different processors have stamped may be out of order."""
_KEPT_STEPS = 1000


class _Period(NamedTuple):
    """The wall clock was ``ahead_ns`` ahead at most from ``start_ns`` to ``end_ns`` (CLOCK_MONOTONIC)."""

    ahead_ns: int
    start_ns: int
    end_ns: int


class WallClock:
    """Measures the difference between the wall clock and the monotonic clock, although they cannot be read at once.

    Reading the wall clock between two readings of the monotonic clock gives a lower and an upper bound. The previous
    difference is kept if it is within these bounds. ``sets`` counts the steps of more than 0.1 ms.
    """

    def __init__(
        self, monotonic_ns: Callable[[], int] = time.monotonic_ns, wall_ns: Callable[[], int] = time.time_ns
    ) -> None:
        self._monotonic_ns = monotonic_ns
        self._wall_ns = wall_ns
        self.sets = 0
        self._past: deque[_Period] = deque(maxlen=_KEPT_STEPS)
        self._measured_ns = 0  # when the difference was last measured
        self._start_ns = 0  # of the current period
        self._converted_ns = 0  # no stamp that is still to be converted is older
        self._ahead_ns = self._calibrate()

    def _calibrate(self) -> int:
        # The narrowest bounds are those of the measurement that was interrupted least.
        samples = [self._measure_bounds() for _ in range(_CALIBRATION_SAMPLES)]
        lower, upper = min(samples, key=lambda bounds: bounds[1] - bounds[0])
        return (lower + upper) // 2

    def _measure_bounds(self) -> tuple[int, int]:
        self._measured_ns = before = self._monotonic_ns()
        wall = self._wall_ns()
        return wall - self._monotonic_ns(), wall - before

    def ahead_ns(self) -> int:
        """Measure and return the difference between the wall clock and the monotonic clock."""
        previous_ns = self._measured_ns
        lower, upper = self._measure_bounds()
        if lower <= self._ahead_ns <= upper:
            return self._ahead_ns

        difference_ns = min(max(self._ahead_ns, lower), upper)  # the previous one, moved into the bounds
        if abs(difference_ns - self._ahead_ns) > _SMALLEST_STEP_NS:
            # The step lies somewhere between the previous measurement and this one.
            difference_ns = self._calibrate()
            self._past.append(_Period(self._ahead_ns, self._start_ns, self._monotonic_ns()))
            self._start_ns = previous_ns
            self.sets += 1
        self._ahead_ns = difference_ns
        return difference_ns

    @property
    def earlier_differences_ns(self) -> tuple[int, ...]:
        """The differences from before each step."""
        return tuple(period.ahead_ns for period in self._past)

    def advance(self, until_ns: int) -> None:
        """Note that all stamps from before ``until_ns`` (CLOCK_MONOTONIC) have been converted."""
        self._converted_ns = max(self._converted_ns, until_ns)

    def convert(self, stamp_ns: int) -> int:
        """Return the monotonic time of the next stamp in a sequence. Call ``ahead_ns`` between its arrival and this.

        Around a step, the result is the earliest time that fits a period of the clock and keeps the stamps' order.
        """
        oldest_ns = self._converted_ns - _STAMP_JITTER_NS
        time_ns = stamp_ns - self._ahead_ns
        if self._past and self._past[-1].end_ns >= oldest_ns:
            now_ns = self._monotonic_ns()
            candidates = []
            for period in (_Period(self._ahead_ns, self._start_ns, now_ns), *reversed(self._past)):
                if period.end_ns < oldest_ns:
                    break
                time_ns = stamp_ns - period.ahead_ns
                misfit_ns = max(max(period.start_ns, oldest_ns) - time_ns, time_ns - period.end_ns, 0)
                candidates.append((misfit_ns, time_ns))
            _, time_ns = min(candidates)
            time_ns = max(self._converted_ns, min(time_ns, now_ns))
        self.advance(time_ns)
        return time_ns
