"""Converts the times of day in a node's log to the run's clock, whatever its time zone and its clock faults were.

A time without a zone gets the zone that puts the file's lines into the run. A change of the machine's own clock during
the run, such as the start of summer time, is not corrected.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from raftmon.driver.storage.log_formats import DAY_NS, SECOND_NS, Stamp
from raftmon.setup.util.events import ClockShifted

_ZONES_NS = range(0, DAY_NS, 15 * 60 * SECOND_NS)
_SAMPLED_STAMPS = 50
_TOLERANCE_NS = 20_000_000
"""By this much, the threads of a server may log out of order. A stamp with a coarser resolution is not exact."""


class Moment(NamedTuple):
    """A time on CLOCK_MONOTONIC. Unless it ``is_exact``, it is the earliest at which the line may have been written."""

    time_ns: int
    is_exact: bool


class _Setting(NamedTuple):
    """A clock that is ``offset_ns`` ahead at ``since_ns``, and gains ``rate`` of the time that goes by."""

    offset_ns: int = 0
    rate: float = 0.0
    since_ns: int = 0


class LogClock:
    """The wall clock of a node during the ``period`` of a run, in which UTC is ``utc_ahead_ns`` ahead.

    ``shifts`` are what faults did to it. ``host_zone_ns`` is the time zone of the run's machine, or 0 if unknown.
    """

    def __init__(self, period: range, utc_ahead_ns: int, shifts: Sequence[ClockShifted], host_zone_ns: int) -> None:
        self._period = period
        self._utc_ahead_ns = utc_ahead_ns
        self._host_zone_ns = host_zone_ns % DAY_NS
        self._shifts = shifts
        self._settings = [_Setting()]
        self._settings += [_Setting(each.offset_ns, each.rate, each.time_ns if each.rate else 0) for each in shifts]
        self._distinct_settings = set(self._settings)

    def convert(self, file: str, stamps: Mapping[int, Stamp]) -> dict[int, Moment]:
        """Return when the stamps of a file were written, by their positions in it. Times outside the run are left out.

        A clock that was set back shows some times twice. The file's size at each shift then decides, or else the order
        of the lines, as far as it can.
        """
        zone_ns = self._infer_zone([stamp for stamp in stamps.values() if stamp.zone_ns is None])
        choices = [self._list_moments(stamp, zone_ns) for stamp in stamps.values()]

        sizes = [shift.log_bytes.get(file, 0) for shift in self._shifts]
        for position, moments in zip(stamps, choices, strict=True) if any(sizes) else ():
            shifts_before = bisect_right(sizes, position)
            moments[:] = [each for each in moments if self._count_shifts(each.time_ns) == shifts_before] or moments

        next_ns = self._period.stop
        for moments in filter(None, reversed(choices)):
            moments[:] = [each for each in moments if each.time_ns <= next_ns + _TOLERANCE_NS] or moments
            next_ns = moments[-1].time_ns
        previous_ns = self._period.start
        for moments in filter(None, choices):
            moments[:] = [each for each in moments if each.time_ns >= previous_ns - _TOLERANCE_NS] or moments
            previous_ns = moments[0].time_ns

        return {
            position: Moment(moments[0].time_ns, moments[0].is_exact and len(moments) == 1)
            for position, moments in zip(stamps, choices, strict=True)
            if moments
        }

    def _count_shifts(self, until_ns: int) -> int:
        return bisect_right(self._shifts, until_ns, key=lambda shift: shift.time_ns)

    def _infer_zone(self, stamps: Sequence[Stamp]) -> int:
        """Return the zone that puts most stamps into the run. A server need not use that of its machine."""
        sample = stamps[:: len(stamps) // _SAMPLED_STAMPS + 1]

        def rank(zone_ns: int) -> tuple[int, bool, bool, int]:
            found_ns = [min(times_ns) for stamp in sample if (times_ns := self._solve(stamp, zone_ns))]
            return -len(found_ns), zone_ns != self._host_zone_ns, zone_ns != 0, min(found_ns, default=0)

        return min(_ZONES_NS, key=rank)

    def _list_moments(self, stamp: Stamp, zone_ns: int) -> list[Moment]:
        if times_ns := self._solve(stamp, zone_ns):
            return [Moment(time_ns, stamp.resolution_ns <= _TOLERANCE_NS) for time_ns in times_ns]
        # A new process gets its shift a little late, and the time of a shift may be known only roughly.
        return [Moment(time_ns, False) for time_ns in self._solve(stamp, zone_ns, with_any_setting=True)]

    def _solve(self, stamp: Stamp, zone_ns: int, *, with_any_setting: bool = False) -> list[int]:
        """Return the times of the run at which the clock showed a stamp, the earliest first."""
        shown_ns = stamp.ns - (zone_ns if stamp.zone_ns is None else stamp.zone_ns) - self._utc_ahead_ns
        first_ns = self._period.start - stamp.resolution_ns
        times_ns = []
        for setting in self._distinct_settings:
            unshifted_ns = first_ns + (shown_ns - setting.offset_ns - first_ns) % DAY_NS
            speed = 1 + setting.rate or 1  # a clock that stands still shows the time at which it stopped
            time_ns = setting.since_ns + round((unshifted_ns - setting.since_ns) / speed)
            first, last = self._count_shifts(time_ns), self._count_shifts(time_ns + stamp.resolution_ns)
            was_set = setting in self._settings[first : last + 1]
            if first_ns <= time_ns < self._period.stop and (was_set or with_any_setting):
                times_ns.append(time_ns)
        return sorted(set(times_ns))
