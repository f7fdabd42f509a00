"""Connects the search over the API and its triage to the engine."""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from dataclasses import replace
from random import Random

from raftmon.driver.testing.server_features.api_findings import Failure, FindingKind, worst
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.known_bugs import KnownBugs
from raftmon.driver.tools.search.api.program import Program
from raftmon.driver.tools.search.api.records import (
    ApiSearchResult,
    FoundProgram,
    OpenFailure,
    ProgramCandidate,
    ProgramCase,
    ProgramFinding,
)
from raftmon.driver.tools.search.api.search import ApiSearch
from raftmon.driver.tools.search.api.triage import ProgramTriage, TriageContext
from raftmon.driver.tools.search.engine.budget import Budget, Turn
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.records import Dismissal, Trial
from raftmon.driver.tools.search.engine.triage import Dismissed
from raftmon.setup.errors import is_full

_MAX_TRIAGE_JOBS = 4
"""Maximum number of clusters that shrink one finding. With more, each would try less that is new."""
_PROGRESS_S = 15.0


class ApiSession:
    """One run of the engine over programs.

    ``publish`` gets each finding as soon as it is complete, with its scenario's text. It returns it with its files.
    """

    def __init__(
        self,
        search: ApiSearch,
        known_bugs: KnownBugs,
        say: Callable[[str], None],
        publish: Callable[[FoundProgram, str], FoundProgram],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        config = search.config
        clusters = search.runner.clusters
        self.search = search
        self.engine = Engine(
            search,
            Budget(config.minutes * 60, config.shrink_minutes * 60, clock),
            triage=self._begin_triage,
            lanes=clusters,
            triage_jobs=min(_MAX_TRIAGE_JOBS, math.ceil(clusters / 2)),
            background_triage=True,
            say=say,
            on_finding=self._publish_finding,
            cancel_trials=search.runner.cancel,
            progress_s=_PROGRESS_S,
        )
        self._context = TriageContext(search, known_bugs, Random(f"{config.seed} again"), say, self.engine.report)
        self._publish = publish
        self._findings: list[FoundProgram] = []

    def run(self) -> ApiSearchResult:
        """Run new programs until the time is over, and triage their failures."""
        self.engine.run()
        return self.result

    def shrink(self, program: Program, failure: Failure) -> ApiSearchResult:
        """Confirm and shorten a program that is known to fail, on all clusters."""
        trial = Trial(number=0, case=ProgramCase(program), result=ProgramResult([failure]), after_s=0.0)
        candidate = replace(self.search.make_candidate(trial), postponed=True)  # so it gets the full effort at once

        # Without time for searching, the engine only processes the given candidate.
        self.engine.budget = replace(self.engine.budget, seconds=0.0)
        self.engine.triage_jobs = self.engine.lanes
        self.engine.run([candidate])
        return self.result

    @property
    def result(self) -> ApiSearchResult:
        """Return the result so far, also after an interruption."""
        config = self.search.config
        result = self.engine.result

        def list_dismissed(reason: Dismissal) -> list[OpenFailure]:
            return [OpenFailure.from_candidate(candidate) for candidate in result.dismissed_as(reason)]

        return ApiSearchResult(
            server=config.server or config.system,
            seed=config.seed,
            programs=result.trials,
            seconds=round(result.seconds, 1),
            objects=self.search.objects,
            judged=self.search.judged_objects,
            findings=list(self._findings),
            duplicates=result.duplicates,
            vanished=list_dismissed(Dismissal.NOT_REPRODUCED),
            unconfirmed=list_dismissed(Dismissal.TIMED_OUT),
            failed=list_dismissed(Dismissal.OWN_FAILURE),
            interrupted=result.interrupted,
        )

    def _begin_triage(self, candidate: ProgramCandidate, turn: Turn) -> ProgramTriage:
        """Save a candidate's trace, and return its triage. A failure of raftmon itself is dismissed."""
        failure = worst(candidate.result.failures)
        self.search.turns[failure.signature] += 1

        folder = self.search.folder_of(candidate.number)
        try:
            folder.mkdir(parents=True, exist_ok=True)
            (folder / "trace.txt").write_text("\n".join(candidate.result.trace), "utf-8")
        except OSError as error:
            if not is_full(error):  # the finding matters more than its trace
                raise

        if failure.kind is FindingKind.FAILED:
            raise Dismissed(Dismissal.OWN_FAILURE)
        return ProgramTriage(self._context, candidate, turn)

    def _publish_finding(self, finding: ProgramFinding) -> None:
        if finding.repeatable:  # after an error, the engine also reports a failure that is not confirmed
            description = self.search.describe(finding, self.engine.began_at)
            self._findings.append(self._publish(description, self.search.to_scenario(finding)))
