"""Removes the steps that a failure does not need, by probabilistic delta debugging.

Each step has a probability of being needed. An attempt omits the steps with the largest expected gain, and its result
updates their probabilities (Wang et al., "Probabilistic Delta Debugging", ESEC/FSE 2021). The update allows for races:
an attempt may pass although it has all needed steps.
"""

from __future__ import annotations

import abc
import math
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import dataclass
from difflib import SequenceMatcher
from random import Random
from typing import Generic, TypeVar

Attempt = TypeVar("Attempt")
Outcome = TypeVar("Outcome")

TYPICALLY_NEEDED = 3
"""The number of steps that most failures need."""
_MAX_INITIAL_PROBABILITY = 0.1
_SETTLED_PROBABILITY = 0.9
_MAX_PROBABILITY = 0.97
_NOISE_SIGMA = 0.7
# Before its first repeat, a race is assumed to show in 1.4 of 2 runs.
_PRIOR_FAILURES = 1.4
_PRIOR_RUNS = 2


def initial_probability(step_count: int) -> float:
    """Return the probability that one of ``step_count`` steps is needed, before any attempt."""
    return min(_MAX_INITIAL_PROBABILITY, TYPICALLY_NEEDED / max(step_count, 1))


@dataclass(slots=True)
class StepOdds:
    """The probability that each step is needed, by the step's number.

    ``random`` varies the omissions, so that parallel attempts differ. Without it, neighbouring steps are omitted
    together. If the failure ``is_race``, its rate is estimated from the runs with all steps.
    """

    needed: dict[int, float]
    random: Random | None = None
    is_race: bool = True
    _failures: float = _PRIOR_FAILURES
    _runs: float = _PRIOR_RUNS

    def are_settled(self, steps: Iterable[int]) -> bool:
        """Whether each of these steps is very probably needed."""
        return all(self.needed[step] >= _SETTLED_PROBABILITY for step in steps)

    def choose_omission(self, steps: Iterable[int]) -> frozenset[int]:
        """Return the steps that the next attempt should omit.

        Omitting more steps gains more, but succeeds only if none of them is needed. So take the least needed ones, as
        many as maximize their count times the probability of success.
        """
        least_needed_first = sorted(steps, key=self._noisy_probability)

        best_count = 0
        best_gain = 0.0
        p_none_is_needed = 1.0
        for count, step in enumerate(least_needed_first, 1):
            p_none_is_needed *= 1 - self.needed[step]
            gain = p_none_is_needed * count
            if gain > best_gain:
                best_count = count
                best_gain = gain
        return frozenset(least_needed_first[:best_count])

    def _noisy_probability(self, step: int) -> float:
        noise = 1.0 if self.random is None else self.random.lognormvariate(0, _NOISE_SIGMA)
        return self.needed[step] * noise

    def record_complete_runs(self, failed: Sequence[bool]) -> None:
        """Count runs that omitted nothing. ``failed`` has for each one whether the failure showed."""
        self._failures += sum(failed)
        self._runs += len(failed)

    def record_miss(self, omitted: Set[int]) -> None:
        """Record that the failure did not show without these steps. One of them is needed, or it was chance."""
        failure_rate = self._failures / self._runs if self.is_race else 1.0
        none_is_needed = math.prod(1 - self.needed[step] for step in omitted)
        miss_probability = 1 - failure_rate * none_is_needed

        for step in omitted:  # Bayes' rule
            self.needed[step] = min(_MAX_PROBABILITY, self.needed[step] / miss_probability)

    def record_hit(self, omitted: Set[int], factor: float = 0.4) -> None:
        """Record that the failure showed without these steps, which multiplies their probabilities by ``factor``."""
        for step in omitted:
            self.needed[step] *= factor


class Removal(abc.ABC, Generic[Attempt, Outcome]):
    """Decides which steps the next attempt omits, and keeps the shortest case. Only ``execute`` runs in parallel."""

    @abc.abstractmethod
    def propose(self) -> Attempt | None:
        """Return the next attempt, or None if the remaining steps are probably needed."""

    @abc.abstractmethod
    def execute(self, attempt: Attempt) -> Outcome:
        """Run an attempt."""

    @abc.abstractmethod
    def learn(self, attempt: Attempt, outcome: Outcome) -> None:
        """Update the probabilities and the shortest case, which another attempt may have changed meanwhile."""


Step = TypeVar("Step")


@dataclass(frozen=True, slots=True)
class _Sublist(Generic[Step]):
    """The steps that an attempt keeps, by their numbers, and the numbers of those that it omits."""

    kept: dict[int, Step]
    omitted: frozenset[int]


class ListRemoval(Removal[_Sublist[Step], Sequence[Step] | None]):
    """Removes steps from a list. ``run`` returns the steps that took place, or None if the failure did not show."""

    def __init__(
        self,
        steps: Sequence[Step],
        run: Callable[[list[Step]], Sequence[Step] | None],
        random: Random | None,
        *,
        is_race: bool,
    ) -> None:
        self.shortest = dict(enumerate(steps))
        self._run = run
        self._initial = initial_probability(len(steps))
        self._odds = StepOdds(dict.fromkeys(self.shortest, self._initial), random, is_race)

    def propose(self) -> _Sublist[Step] | None:
        """Return the next attempt, or None if all remaining steps are probably needed."""
        if self._odds.are_settled(self.shortest):
            return None

        # Among equals, later steps go first, because an earlier step may only prepare a later one.
        omitted = self._odds.choose_omission(reversed(self.shortest))
        kept = {number: step for number, step in self.shortest.items() if number not in omitted}
        return _Sublist(kept, omitted)

    def execute(self, attempt: _Sublist[Step]) -> Sequence[Step] | None:
        """Run the steps that the attempt keeps."""
        return self._run(list(attempt.kept.values()))

    def learn(self, attempt: _Sublist[Step], outcome: Sequence[Step] | None) -> None:
        """Learn from an attempt. ``outcome`` has the steps that took place, or is None if the failure did not show."""
        length_before = len(attempt.kept) + len(attempt.omitted)
        if outcome is None or len(outcome) >= length_before:
            self._odds.record_miss(attempt.omitted)
            return

        self._odds.record_hit(attempt.omitted)
        if len(outcome) < len(self.shortest):
            self.shortest = self._number_steps(outcome, attempt.kept)

    def _number_steps(self, executed: Sequence[Step], planned: dict[int, Step]) -> dict[int, Step]:
        """Return the executed steps by their numbers in ``planned``. A step that was not planned gets a new number."""
        # Align both lists as a diff does, because a run may have skipped or changed steps.
        planned_numbers = list(planned)
        matcher = SequenceMatcher(a=list(map(repr, planned.values())), b=list(map(repr, executed)), autojunk=False)
        number_at = {}
        for planned_start, executed_start, length in matcher.get_matching_blocks():
            for offset in range(length):
                number_at[executed_start + offset] = planned_numbers[planned_start + offset]

        numbered = {}
        for index, step in enumerate(executed):
            unused_number = len(self._odds.needed)
            number = number_at.get(index, unused_number)
            self._odds.needed.setdefault(number, self._initial)
            numbered[number] = step
        return numbered
