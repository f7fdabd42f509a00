"""Makes a finding of a failed trial: confirms it, shrinks it, verifies the rest, and recognizes known bugs."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Generic

from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Symptoms, known_bugs_of, recognize
from raftmon.driver.tools.search.engine.budget import Turn
from raftmon.driver.tools.search.engine.records import Candidate, Case, Dismissal, Finding, Result
from raftmon.driver.tools.search.engine.search import Search
from raftmon.driver.tools.trials.repeats import Repeats, confirm
from raftmon.driver.tools.trials.shrinker import Shrinker


class Dismissed(Exception):
    """Raised by a step of triage if the candidate shall not become a finding."""

    def __init__(self, reason: Dismissal) -> None:
        super().__init__(reason.value)
        self.reason = reason


class Postponed(Exception):
    """Raised by a step of triage to let other candidates go first. The next turn begins with ``case``."""

    def __init__(self, case: Any) -> None:
        super().__init__()
        self.case = case


class Triage(Generic[Case, Result]):
    """The triage of one candidate. Each step updates ``finding``. A search may override single steps."""

    exhaustive = True
    """Whether all repeats run, to measure the rate. Otherwise they end as soon as the search's policy has decided."""
    shrinks = True
    """Whether a repeatable finding is shrunk and verified."""

    def __init__(self, search: Search[Case, Result], candidate: Candidate[Case, Result], turn: Turn) -> None:
        self.search = search
        self.turn = turn
        self.finding = Finding(candidate, candidate.case, candidate.result, candidate.sentence)
        self._shrink_ends_at = 0.0

    @property
    def candidate(self) -> Candidate[Case, Result]:
        """Return the candidate, which has the case as it was before this turn."""
        return self.finding.candidate

    def run(self) -> Finding[Case, Result]:
        """Run all steps, and return the finding, which may not be repeatable. Raises Dismissed or Postponed."""
        self.confirm()
        if not self.finding.repeatable:
            return self.finding

        confirmed_at = self.turn.clock()
        if confirmed_at < self.candidate.confirmed_at:  # that is infinite unless an earlier turn confirmed it
            self.finding.candidate = replace(self.candidate, confirmed_at=confirmed_at)

        if self.shrinks:
            self._shrink_ends_at = confirmed_at + self.turn.shrink_s
            self.shrink()
            self.verify()
            self.finding.shrunk_s = round(self.turn.clock() - confirmed_at, 1)

        self.finding.known_as = self.recognize()
        return self.finding

    def confirm(self) -> None:
        """Repeat the candidate's case, and decide whether its failure is repeatable."""
        self._repeat()

    def shrink(self) -> None:
        """Replace the finding's case with the simplest one that still fails."""
        failures: list[tuple[Case, Result, str]] = []

        def still_fails(case: Case) -> Case | None:
            result = self.search.execute(case)
            sentence = self.search.failure(result)
            if sentence is None:
                return None
            failures.append((case, result, sentence))
            return case

        finding = self.finding
        shrinker = Shrinker(jobs=self.turn.jobs, stop=self.must_stop_shrinking)
        finding.case = shrinker.simplify(finding.case, self.search.simplify, still_fails)

        # The shrinker returns only the case, so look up its result.
        for case, result, sentence in failures:
            if case is finding.case:
                finding.result = result
                finding.sentence = sentence

    def verify(self) -> None:
        """Repeat the shrunk case, which may have failed by chance."""
        self._repeat()

    def recognize(self) -> str | None:
        """Return the name of the first known bug that has the finding's symptoms, or None."""
        for symptoms in self.symptoms():
            matches = recognize(symptoms, self.suspects(symptoms))
            if matches:
                return matches[0].name
        return None

    def variants(self) -> Iterable[Case]:
        """Return the cases to run as repeats. By default, all are the finding's case."""
        return itertools.repeat(self.finding.case, self.search.repeats)

    def attempt(self, case: Case) -> Repeats | bool:
        """Run one repeat. Return whether the failure showed, or the counts if a case holds several repeats."""
        return self.search.failure(self.search.execute(case)) is not None

    def must_stop_repeating(self) -> bool:
        """Whether to omit the remaining repeats. This is asked after each repeat."""
        return self.turn.is_over()

    def must_stop_shrinking(self) -> bool:
        """Whether the simplest case so far is the result."""
        return self.turn.clock() > self._shrink_ends_at or self.turn.stop()

    def symptoms(self) -> Iterable[Symptoms]:
        """Return the symptoms of each anomaly of the finding. Without any, the finding is new."""
        return ()

    def suspects(self, symptoms: Symptoms) -> Iterable[KnownBug]:
        """Return the known bugs that the finding may be, the most probable first."""
        return known_bugs_of(symptoms.system)

    def _repeat(self) -> None:
        """Count how often the finding's case fails, and apply the search's policy."""
        policy = self.search.policy
        self.finding.repeats = confirm(
            self.attempt,
            self.variants(),
            policy,
            jobs=self.turn.jobs,
            exhaustive=self.exhaustive,
            stop=self.must_stop_repeating,
        )
        self.finding.repeatable = policy.accepts(self.finding.repeats)
