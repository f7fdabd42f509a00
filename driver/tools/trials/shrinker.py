"""Shrinks a failing case: removes its steps, and replaces its parts by simpler ones.

Attempts run in parallel. Many failures are races, so a change that did not show the failure can be tried again.
"""

from __future__ import annotations

import abc
import itertools
import threading
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from random import Random
from typing import Generic, TypeVar

from raftmon.driver.tools.trials.removal import Attempt, ListRemoval, Outcome, Removal, Step

Case = TypeVar("Case")


class Simplification(abc.ABC, Generic[Case]):
    """Describes the simpler variants of a case, and runs them."""

    @abc.abstractmethod
    def variants(self, case: Case) -> Iterable[Case]:
        """Yield the cases that are simpler by one change, the most promising one first."""

    @abc.abstractmethod
    def execute(self, batch: Sequence[Case]) -> Sequence[Case | None]:
        """Run a batch of variants. Return for each the case that took place, or None if the failure did not show."""

    @abc.abstractmethod
    def identify_change(self, case: Case, variant: Case) -> Hashable:
        """Return the key under which the misses of a change are counted."""

    @abc.abstractmethod
    def max_misses(self, case: Case) -> int:
        """Return the number of runs without the failure after which a change is given up."""

    def batches(self, case: Case, variants: Mapping[Hashable, Case]) -> list[list[Hashable]]:
        """Group the changes that can share a run. By default, each has its own."""
        return [[change] for change in variants]

    def combine(self, case: Case, variants: Sequence[Case]) -> list[Case]:
        """Return cases that have the changes of several successful variants. By default, there are none."""
        return []


@dataclass(frozen=True)
class _OneVariantPerRun(Simplification[Case]):
    """The arguments of ``Shrinker.simplify``."""

    list_variants: Callable[[Case], Iterable[Case]]
    attempt: Callable[[Case], Case | None]
    key: Callable[[Case, Case], Hashable]
    tries: int

    def variants(self, case: Case) -> Iterable[Case]:
        return self.list_variants(case)

    def execute(self, batch: Sequence[Case]) -> Sequence[Case | None]:
        return [self.attempt(variant) for variant in batch]

    def identify_change(self, case: Case, variant: Case) -> Hashable:
        return self.key(case, variant)

    def max_misses(self, case: Case) -> int:
        return self.tries


@dataclass(slots=True)
class Shrinker:
    """Shrinks cases with ``jobs`` attempts at a time. With one job, attempts run in the calling thread.

    Once ``stop`` returns true, the smallest case so far is the result. A change is given up after ``tries`` attempts
    without the failure, so a race needs more than 1. ``runs`` counts the attempts.
    """

    jobs: int = 1
    stop: Callable[[], bool] = lambda: False
    tries: int = 1
    random: Random = field(default_factory=lambda: Random(0))
    runs: int = 0

    def remove(self, steps: Sequence[Step], attempt: Callable[[list[Step]], Sequence[Step] | None]) -> list[Step]:
        """Return a part of ``steps`` that still fails, and from which no single step can be removed.

        ``attempt`` runs a part. It returns the steps that took place, or None if the failure did not show.
        """
        misses = Counter[str]()

        def attempt_unless_given_up(part: list[Step]) -> Sequence[Step] | None:
            """Run a part of the steps, unless the same part has already passed ``tries`` times."""
            if misses[repr(part)] >= self.tries:
                return None
            executed = attempt(part)
            if executed is None:
                misses[repr(part)] += 1
            return executed

        def attempt_if_shorter(part: list[Step]) -> list[Step] | None:
            executed = attempt_unless_given_up(part)
            return None if executed is None or len(executed) > len(part) else list(executed)

        random = self.random if self.jobs > 1 else None  # only parallel attempts have to differ
        removal = ListRemoval(steps, attempt_unless_given_up, random, is_race=self.tries > 1)
        self.run_removal(removal)

        # A step may have been needed only by one that was removed later.
        return self.simplify(list(removal.shortest.values()), _without_each_step, attempt_if_shorter)

    def simplify(
        self,
        case: Case,
        variants: Callable[[Case], Iterable[Case]],
        attempt: Callable[[Case], Case | None],
        key: Callable[[Case, Case], Hashable] = lambda _case, variant: repr(variant),
    ) -> Case:
        """Replace ``case`` by one of its ``variants`` as long as one still fails, and return the last one.

        ``attempt`` runs a variant. It returns the case that took place, or None if the failure did not show. ``key``
        identifies the change from a case to a variant. A change that was given up is not tried on later cases.
        """
        return self.run_simplification(case, _OneVariantPerRun(variants, attempt, key, self.tries))

    def run_removal(self, removal: Removal[Attempt, Outcome]) -> None:
        """Execute attempts until ``removal`` proposes no more. Jobs do not wait for each other's attempts."""
        lock = threading.Lock()
        aborted = threading.Event()

        def work(_job: int) -> None:
            """Propose, execute and learn from attempts in a loop. Only the execution is outside of the lock."""
            while not aborted.is_set() and not self.stop():
                with lock:
                    attempt = removal.propose()
                    if attempt is None:
                        return
                    self.runs += 1

                outcome = removal.execute(attempt)
                with lock:
                    removal.learn(attempt, outcome)

        _map_in_parallel(work, range(self.jobs), at_end=aborted.set)

    def run_simplification(self, case: Case, simplification: Simplification[Case]) -> Case:
        """Return the simplest variant that still fails.

        Each round runs one batch per job. A change that missed waits for all others before it is tried again. Changes
        that succeeded in the same round are tried in combination in the next one.
        """
        misses = Counter[Hashable]()
        combinations: list[Case] = []

        while not self.stop():
            variants = _variants_to_try(case, combinations, simplification, misses)
            if not variants:
                break

            batches = simplification.batches(case, variants)[: self.jobs]
            self.runs += len(batches)
            cases = [[variants[change] for change in batch] for batch in batches]
            results = _map_in_parallel(simplification.execute, cases)

            # A change is a hit if the simpler case still failed, and a miss otherwise.
            hits: dict[Hashable, Case] = {}
            missed: list[Hashable] = []
            for change, executed in zip(itertools.chain(*batches), itertools.chain(*results), strict=True):
                if executed is None or executed == case:
                    missed.append(change)
                else:
                    hits[change] = executed
            misses.update(missed)

            # A change can be in several batches. If it hit in all of them, that is less likely to be chance.
            reliable_changes = hits.keys() - missed
            best_changes = reliable_changes or hits.keys()
            simpler = [hits[change] for change in variants if change in best_changes]
            if simpler:
                combinations = simplification.combine(case, simpler)
                case = simpler[0]
        return case


def _variants_to_try(
    case: Case, combinations: Sequence[Case], simplification: Simplification[Case], misses: Counter[Hashable]
) -> dict[Hashable, Case]:
    """Return the simpler variants that are still worth a run, keyed by the change that each makes.

    ``misses`` counts how often a change has made the failure disappear. Changes with fewer misses come first.
    """
    variants = {
        simplification.identify_change(case, variant): variant
        for variant in (*combinations, *simplification.variants(case))
        if variant != case
    }
    max_misses = simplification.max_misses(case)
    changes = sorted(variants, key=lambda change: misses[change])
    return {change: variants[change] for change in changes if misses[change] < max_misses}


def _without_each_step(steps: list[Step]) -> Iterator[list[Step]]:
    for index in reversed(range(len(steps))):
        yield steps[:index] + steps[index + 1 :]


def _map_in_parallel(
    run: Callable[[Attempt], Outcome], attempts: Sequence[Attempt], at_end: Callable[[], None] = lambda: None
) -> list[Outcome]:
    """Run each attempt in its own thread, or a single one in this thread.

    After an exception or Ctrl-C, ``at_end`` can tell the other threads to end, before they are waited for.
    """
    if len(attempts) == 1:
        return [run(attempts[0])]

    with ThreadPoolExecutor(len(attempts)) as threads:
        try:
            futures = [threads.submit(run, attempt) for attempt in attempts]
            wait(futures, return_when=FIRST_EXCEPTION)
        finally:
            at_end()
    return [future.result() for future in futures]
