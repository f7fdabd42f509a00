"""Searches and single triages on clusters in memory."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.driver.tools.search.api.causes import FailureCause, KnownFault
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.known_bugs import KnownBugs
from raftmon.driver.tools.search.api.records import FoundProgram, ProgramCase
from raftmon.driver.tools.search.api.search import ApiSearch
from raftmon.driver.tools.search.api.session import ApiSession
from raftmon.driver.tools.search.api.triage import ProgramTriage, TriageContext
from raftmon.driver.tools.search.engine.budget import Turn
from raftmon.driver.tools.search.engine.records import Trial
from raftmon.driver.tools.search.engine.triage import Dismissed, Postponed

REPORTED = "the triage made a finding"


def new_session(api, runner, seconds, folder, *, shrink_s=60, known=(), say=print, on_finding=print, clock=None):
    """Return a search in which each new program takes a second. Other runs are short, so that triage finishes."""

    def publish(finding: FoundProgram, _scenario: str) -> FoundProgram:
        on_finding(finding)
        return finding

    def count_programs() -> float:
        return session.engine.result.trials + len(runner.programs) / 20

    config = ApiSearchConfig(system="lossy", store=folder, seed=1, minutes=seconds / 60, shrink_minutes=shrink_s / 60)
    search = ApiSearch(config, api, runner, folder)
    session = ApiSession(search, KnownBugs(api, known), say, publish, clock or count_programs)
    return session


@dataclass
class Triager:
    """Gives turns to failures without an engine. They share the known bugs and the causes of findings."""

    api: Api
    runner: Any
    random: Random
    say: Callable[[str], object]
    on_finding: Callable[[FoundProgram], object]
    shrink_s: float
    known: Sequence[KnownFault] = ()
    clock: Callable[[], float] = lambda: 0.0
    patient: bool = True
    deadline: float = math.inf
    found_causes: list[FailureCause] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.known_bugs = KnownBugs(self.api, self.known)

    def confirm(self, number, program, failure, after_s, folder: Path, confirmed_at=math.inf):
        """Return REPORTED, the reason of a dismissal, or the postponed candidate."""
        search = ApiSearch(ApiSearchConfig(system="lossy", store=folder), self.api, self.runner, folder)
        search.found_causes = self.found_causes
        candidate = search.make_candidate(Trial(number, ProgramCase(program), ProgramResult([failure]), after_s))

        def report(finding) -> None:
            self.on_finding(search.describe(finding))

        context = TriageContext(search, self.known_bugs, self.random, self.say, report)
        turn = Turn(self.shrink_s, self.runner.clusters, self.clock, deadline=self.deadline, patient=self.patient)
        triage = ProgramTriage(context, replace(candidate, confirmed_at=confirmed_at), turn)
        try:
            report(triage.run())
        except Dismissed as dismissal:
            return dismissal.reason
        except Postponed as postponement:
            return replace(triage.candidate, case=postponement.case)
        return REPORTED
