"""Finds the broad effects that reach a key, by time."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from functools import cached_property
from itertools import accumulate
from operator import attrgetter

from raftmon.driver.tools.captures.effects import FIELD, Impact, TimedEffect
from raftmon.setup.util.grouping import group_pairs

LONG_AGO = -(1 << 62)
_CALL = attrgetter("call_ns")
_END = attrgetter("end_ns")


class Intervals:
    """A set of (begin, end) in ns."""

    def __init__(self, intervals: Iterable[tuple[int, int]]) -> None:
        ordered = sorted(intervals)
        self._begins = [begin for begin, _ in ordered]
        self._last_ends = list(accumulate((end for _, end in ordered), max, initial=LONG_AGO))

    def count_begun(self, time_ns: int) -> int:
        """Return the number of intervals that have begun at ``time_ns``."""
        return bisect_right(self._begins, time_ns)

    def last_end(self, time_ns: int) -> int:
        """Return the latest end of the intervals that have begun at ``time_ns``, or LONG_AGO."""
        return self._last_ends[bisect_right(self._begins, time_ns)]


class EffectTimeline(Intervals):
    """The effects with one impact and one reach. An expiry begins when it is due, and ends with its request."""

    def __init__(self, effects: list[TimedEffect]) -> None:
        super().__init__((timed.call_ns + timed.effect.after_ns, timed.end_ns) for timed in effects)
        self._by_call = sorted(effects, key=_CALL)

    @cached_property
    def _by_end(self) -> list[TimedEffect]:
        return sorted(self._by_call, key=_END)

    def last_before(self, time_ns: int) -> TimedEffect | None:
        """Return the effect that ended last before ``time_ns``."""
        index = bisect_left(self._by_end, time_ns, key=_END)
        return self._by_end[index - 1] if index else None

    def first_after(self, time_ns: int) -> TimedEffect | None:
        """Return the effect that began first after ``time_ns``."""
        index = bisect_right(self._by_call, time_ns, key=_CALL)
        return self._by_call[index] if index < len(self._by_call) else None


KeyTimelines = dict[Impact, list[EffectTimeline]]


def last_end(timelines: KeyTimelines, time_ns: int, *impacts: Impact) -> int:
    """Return the latest end of the effects with these impacts that have begun at ``time_ns``, or LONG_AGO."""
    latest_ns = LONG_AGO
    for impact, of_impact in timelines.items():
        if impact in impacts:
            for timeline in of_impact:
                latest_ns = max(latest_ns, timeline.last_end(time_ns))
    return latest_ns


def index_by_key(effects: Iterable[tuple[Impact, TimedEffect]], keys: Iterable[str]) -> dict[str, KeyTimelines]:
    """Return the timelines of those ``keys`` that an effect reaches. The keys of a range share its timeline."""
    groups = group_pairs(((impact, timed.effect.reach), timed) for impact, timed in effects)
    if not groups:
        return {}

    ordered = sorted(keys)
    with_fields = group_pairs((key.partition(FIELD)[0], key) for key in ordered)

    index: dict[str, KeyTimelines] = {}
    for (impact, reach), group in groups.items():
        # A reach is one key with its fields, or a range of keys.
        if isinstance(reach, str):
            reached = with_fields.get(reach, [])
        else:
            first_key, end_key = reach
            reached = ordered[bisect_left(ordered, first_key) : bisect_left(ordered, end_key)]
        if reached:
            timeline = EffectTimeline(group)
            for key in reached:
                index.setdefault(key, {}).setdefault(impact, []).append(timeline)
    return index
