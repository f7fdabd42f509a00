"""The interface that a search implements for the engine."""

from __future__ import annotations

import abc
from collections.abc import Iterable
from typing import Generic

from raftmon.driver.tools.search.engine.records import Candidate, Case, Finding, Result, SearchResult, Slot, Trial
from raftmon.driver.tools.trials.repeats import Policy


class TrialSkipped(Exception):
    """Raised by ``Search.execute``, from its cause, if a new case did not run and the search shall continue.

    If no trial runs at all, the search ends with the last cause.
    """


class Search(abc.ABC, Generic[Case, Result]):
    """A way to search for bugs. It needs the four abstract methods. The others have defaults.

    Several threads may call ``execute`` at once. Calls of ``generate`` and ``observe`` never overlap.
    """

    policy = Policy.MAJORITY
    """The rule by which a failure is repeatable."""
    repeats = 5
    """How often a failed case is repeated."""

    @abc.abstractmethod
    def generate(self, slot: Slot) -> Case:
        """Return a new case."""

    @abc.abstractmethod
    def execute(self, case: Case) -> Result:
        """Run a case, and check what happened."""

    @abc.abstractmethod
    def simplify(self, case: Case) -> Iterable[Case]:
        """Yield simpler variants of a case, the boldest first."""

    @abc.abstractmethod
    def to_scenario(self, finding: Finding[Case, Result]) -> str:
        """Return the text of a scenario file that reproduces a finding."""

    def failure(self, result: Result) -> str | None:
        """Describe the failure in a result, or return None. By default, the result is this description or None."""
        return None if result is None else str(result)

    def observe(self, trial: Trial[Case, Result]) -> Candidate[Case, Result] | None:
        """Learn from a trial. Return a candidate if the trial needs triage."""
        sentence = self.failure(trial.result)
        if sentence is None:
            return None
        return Candidate(trial.number, trial.case, trial.result, trial.after_s, sentence)

    def is_finished(self, result: SearchResult[Case, Result]) -> bool:
        """Whether to start no more trials although time is left. By default, a repeatable finding ends the search."""
        return any(finding.repeatable for finding in result.findings)

    def late_candidates(self) -> Iterable[Candidate[Case, Result]]:
        """Return failures that became known after their trial. This is called periodically, and at the end."""
        return ()

    def is_explained(self, _candidate: Candidate[Case, Result], /) -> bool:
        """Whether an earlier finding may be the cause of a candidate. The engine then reruns the candidate."""
        return False

    def without_known_causes(self, candidate: Candidate[Case, Result]) -> Case:
        """Return the case for the rerun of a candidate, without what the earlier findings need."""
        return candidate.case

    def describe_progress(self, result: SearchResult[Case, Result]) -> str | None:
        """Return the periodic progress message, or None if there shall be none."""
        return f"{result.trials} trials, {result.trials / result.seconds * 60:.0f} per minute"
