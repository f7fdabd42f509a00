"""Measures how often a program and its control show a failure. Each object of a run counts as one repeat."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

from raftmon.adapters.api_spec import Api
from raftmon.driver.testing.server_features.api_findings import Failure, FailureSignature
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.program import Program
from raftmon.driver.tools.search.api.worker import ProgramRunner
from raftmon.driver.tools.trials.repeats import Policy, Repeats, confirm

MAX_ROUNDS = 3
_COPIES = 8
_RUNS_WITHOUT_COPIES = 4  # per round
_SIGNIFICANCE = 0.05  # maximum probability that a control shows nothing by chance


@dataclass(slots=True)
class FailureTally:
    """Counts the objects with and without a failure, over several runs of a program."""

    signature: FailureSignature
    repeats: Repeats = field(default_factory=Repeats)
    failures: list[Failure] = field(default_factory=list)

    def add(self, result: ProgramResult) -> Repeats:
        """Count the objects of a run, and return this run's counts."""
        failed_objects = result.failed_objects(self.signature)
        # None represents a failure of the whole cluster, which counts for every object.
        shown = result.objects if None in failed_objects else len(failed_objects)
        counts = Repeats(shown, quiet=max(0, result.made - shown))

        self.repeats += counts
        self.failures += filter(self.signature.fits, result.failures)
        return counts


def is_clearly_rarer(control: Repeats, original: Repeats) -> bool:
    """Whether a control shows a failure at most half as often as the original, and hardly by chance."""
    rate = original.shown / max(original.of, 1)
    chance_of_no_failure = (1 - rate) ** control.of
    return control.shown <= rate * control.of / 2 and chance_of_no_failure < _SIGNIFICANCE


@dataclass(frozen=True, slots=True)
class RateMeter:
    """Runs programs of one object on ``jobs`` clusters. Once ``is_over`` returns true, no further round begins."""

    api: Api
    runner: ProgramRunner
    jobs: int
    is_over: Callable[[], bool]

    @property
    def copies(self) -> int:
        """Return the number of equal objects per run. It is 1 if objects could disturb each other."""
        return _COPIES if self.api.separate else 1

    def with_copies(self, program: Program) -> Program:
        """Return a program as it is measured and reported."""
        return replace(program, copies=self.copies)

    def run_all(self, programs: Sequence[Program], log_folder: Path | None = None) -> list[ProgramResult]:
        """Run each program once, with copies of its object."""

        def run(program: Program) -> ProgramResult:
            return self.runner.play(self.with_copies(program), None, log_folder)

        with ThreadPoolExecutor(self.jobs) as threads:
            return list(threads.map(run, programs))

    def measure(self, program: Program, signature: FailureSignature, rounds: int = MAX_ROUNDS) -> FailureTally:
        """Run rounds of a program until one shows the failure."""
        tally = FailureTally(signature)

        def run_round(_round: int) -> Repeats:
            results = self.run_all([program] * self._runs_per_round)
            return sum(map(tally.add, results), Repeats())

        confirm(run_round, range(rounds), Policy.AT_LEAST_ONCE, stop=self.is_over)
        return tally

    def compare(
        self, program: Program, control: Program | None, signature: FailureSignature, log_folder: Path
    ) -> tuple[FailureTally, Repeats]:
        """Run a program and its control in rounds, and return how often each showed the failure.

        The control is a variant that should not fail. The rounds end early once the program has failed, and the control
        has either failed too or is clearly rarer.
        """
        runs = self._runs_per_round
        controls = [] if control is None else [control] * runs
        program_tally = FailureTally(signature)
        control_tally = FailureTally(signature)

        for _ in range(MAX_ROUNDS):
            results = self.run_all([program] * runs + controls, log_folder)
            for result in results[:runs]:
                program_tally.add(result)
            for result in results[runs:]:
                control_tally.add(result)

            control_is_decided = control_tally.failures or is_clearly_rarer(
                control_tally.repeats, program_tally.repeats
            )
            if self.is_over() or (program_tally.failures and (control is None or control_is_decided)):
                break
        return program_tally, control_tally.repeats

    @property
    def _runs_per_round(self) -> int:
        return 1 if self.api.separate else _RUNS_WITHOUT_COPIES
