"""Repeats a trial, and decides by a named policy whether its failure is repeatable."""

from __future__ import annotations

import contextlib
import enum
import math
from collections.abc import Callable, Generator, Iterable
from dataclasses import dataclass
from typing import TypeVar

from raftmon.driver.tools.trials.scheduling import side_by_side

Case = TypeVar("Case")

# The sequential test distinguishes these two rates of failure.
_HIGH_RATE = 0.8
_LOW_RATE = 0.3
_RISK = 0.1  # of either wrong decision
_MAX_SEQUENTIAL_REPEATS = 9


@dataclass(frozen=True, slots=True)
class Repeats:
    """The numbers of repeats with the failure (``shown``) and without it (``quiet``)."""

    shown: int = 0
    quiet: int = 0

    @property
    def of(self) -> int:
        """Return the number of repeats."""
        return self.shown + self.quiet

    def __add__(self, other: Repeats) -> Repeats:
        return Repeats(self.shown + other.shown, self.quiet + other.quiet)

    def __str__(self) -> str:
        return f"{self.shown} of {self.of}"


class Policy(enum.Enum):
    """The rules by which a failure counts as repeatable."""

    AT_LEAST_ONCE = enum.auto()
    """For trials whose timing raftmon does not control. A race may be rare, and is still a bug."""
    MAJORITY = enum.auto()
    """For trials that are meant to be deterministic, such as an order of messages."""
    SEQUENTIAL = enum.auto()
    """For expensive trials. It decides with few repeats whether a failure shows in 4 of 5 trials, or in 3 of 10."""

    def accepts(self, repeats: Repeats) -> bool:
        """Whether the failure is repeatable, if no further repeats follow."""
        decision = self.decide_early(repeats)
        if decision is not None:
            return decision
        return repeats.shown > repeats.quiet

    def decide_early(self, repeats: Repeats) -> bool | None:
        """Whether the failure is repeatable. None if further repeats may change the decision."""
        if self is Policy.SEQUENTIAL:
            return _test_sequentially(repeats)
        if self is Policy.AT_LEAST_ONCE and repeats.shown:
            return True
        return None


def _test_sequentially(repeats: Repeats) -> bool | None:
    """Whether the failure shows at the high rate and not at the low one. None if more repeats are needed.

    This is Wald's test ("Sequential Tests of Statistical Hypotheses", Annals of Mathematical Statistics 16, 1945).
    """
    weight_of_failure = math.log(_HIGH_RATE / _LOW_RATE)
    weight_of_pass = math.log((1 - _HIGH_RATE) / (1 - _LOW_RATE))
    log_likelihood_ratio = repeats.shown * weight_of_failure + repeats.quiet * weight_of_pass

    if abs(log_likelihood_ratio) >= math.log((1 - _RISK) / _RISK):
        return log_likelihood_ratio > 0
    if repeats.of >= _MAX_SEQUENTIAL_REPEATS:
        return Policy.MAJORITY.accepts(repeats)
    return None


def confirm(
    attempt: Callable[[Case], Repeats | bool],
    cases: Iterable[Case],
    policy: Policy,
    *,
    jobs: int = 1,
    exhaustive: bool = False,
    stop: Callable[[], bool] = lambda: False,
) -> Repeats:
    """Attempt ``cases``, ``jobs`` at a time, until ``policy`` has decided. Return how often the failure showed.

    ``attempt`` returns whether the failure showed, or the counts if one attempt holds several repeats. If
    ``exhaustive``, all cases are attempted, which measures the rate. ``stop`` is asked after each attempt. Attempts
    that still run at the end are neither awaited nor counted.
    """
    repeats = Repeats()
    with contextlib.closing(_run_attempts(attempt, cases, jobs)) as outcomes:
        for outcome in outcomes:
            if isinstance(outcome, Repeats):
                repeats += outcome
            else:
                repeats += Repeats(shown=1) if outcome else Repeats(quiet=1)

            is_decided = not exhaustive and policy.decide_early(repeats) is not None
            if is_decided or stop():
                break
    return repeats


def _run_attempts(
    attempt: Callable[[Case], Repeats | bool], cases: Iterable[Case], jobs: int
) -> Generator[Repeats | bool, None, None]:
    """Yield the outcomes in the order in which the attempts end. A single job runs in the calling thread."""
    if jobs == 1:
        yield from map(attempt, cases)
    else:
        yield from (outcome for _, outcome in side_by_side(cases, lambda: jobs, attempt))
