"""The time that a search has, and the share of it that one candidate gets."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from raftmon.setup.errors import InputError

MAX_SEARCH_MINUTES = 7 * 24 * 60
MAX_SHRINK_MINUTES = 24 * 60


def _never() -> bool:
    return False


@dataclass(frozen=True, slots=True)
class Budget:
    """A search starts new trials for ``seconds``, and shrinks each finding for at most ``shrink_s``.

    If ``stop`` returns true, neither trials nor shrinking continue.
    """

    seconds: float
    shrink_s: float = 60.0
    clock: Callable[[], float] = time.monotonic
    stop: Callable[[], bool] = _never


@dataclass(frozen=True, slots=True)
class Turn:
    """The time and the number of workers (``jobs``) for the triage of one candidate. Times are those of ``clock``."""

    shrink_s: float
    jobs: int = 1
    clock: Callable[[], float] = time.monotonic
    stop: Callable[[], bool] = _never
    search_ends_at: float = math.inf
    """No new trial starts after this time."""
    deadline: float = math.inf
    """Nothing is repeated after this time."""
    patient: bool = True
    """If false, a candidate that needs many trials should be postponed."""
    others_wait: Callable[[], bool] = _never
    """Whether candidates wait that have not had a turn yet."""

    def is_over(self) -> bool:
        """Whether the deadline has passed."""
        return self.clock() > self.deadline


def check_minutes(option: str, minutes: float, maximum: int = MAX_SEARCH_MINUTES) -> None:
    """Raise InputError unless the value of an option is above 0 and at most ``maximum``."""
    if not 0 < minutes <= maximum:
        raise InputError(f"{option} is {minutes:g}: give more than 0 and at most {maximum}")


def share_minutes(minutes: float, searches: int, clock: Callable[[], float] = time.monotonic) -> Iterator[float]:
    """Yield the minutes for each of several searches that run in turn, at the moment when it begins.

    If a search exceeds its share, because it shrinks findings, the later ones get less, but at least half a share.
    """
    share = minutes / searches
    began_at = clock()
    yield share

    for searches_left in range(searches - 1, 0, -1):
        minutes_left = minutes - (clock() - began_at) / 60
        yield min(share, max(share / 2, minutes_left / searches_left))
