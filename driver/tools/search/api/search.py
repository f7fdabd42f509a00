"""The search over a system's API, as the engine sees it: generates, executes and simplifies programs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from raftmon.adapters.api_spec import Api
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.loader import scenarios
from raftmon.driver.testing.server_features.api_findings import Failure, FailureSignature, FindingKind, severity, worst
from raftmon.driver.tools.search.api.causes import FailureCause, Recurrence, avoiding, cause_of, is_private
from raftmon.driver.tools.search.api.config import ApiSearchConfig
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.generator import ProgramGenerator
from raftmon.driver.tools.search.api.records import FoundProgram, ProgramCandidate, ProgramCase, ProgramFinding
from raftmon.driver.tools.search.api.scenario_file import scenario_text
from raftmon.driver.tools.search.api.shrink_passes import shorter_or_simpler
from raftmon.driver.tools.search.api.worker import ProgramRunner
from raftmon.driver.tools.search.engine.records import Candidate, SearchResult, Slot, Trial
from raftmon.driver.tools.search.engine.report import unused_path
from raftmon.driver.tools.search.engine.search import Search
from raftmon.driver.tools.trials.repeats import Policy
from raftmon.setup.plugins.registry import seen_from

_PROGRAMS_PER_SETTINGS = 10
"""Number of programs with the same settings of the servers, because other settings need a new cluster."""
_SHARE_AVOIDED_BROADLY = 0.8
"""The share of earlier causes that a new program avoids by their requests and settings, whatever the arguments are."""
_SHARE_WITH_HARMLESS_CAUSES = 0.5
"""The share of programs in which findings that leave the data right are not avoided, as damage may need the same."""


class ApiSearch(Search[ProgramCase, ProgramResult]):
    """Searches with random programs. ``log_folder`` gets the nodes' logs of those that fail.

    A program depends on the seed, its number, the number of clusters and the earlier findings. Triage adds their causes
    to ``found_causes``, and counts its ``turns`` by signature.
    """

    policy = Policy.AT_LEAST_ONCE

    def __init__(self, config: ApiSearchConfig, api: Api, runner: ProgramRunner, log_folder: Path) -> None:
        self.config = config
        self.api = api
        self.runner = runner
        self.found_causes: list[FailureCause] = []
        self.turns: Counter[FailureSignature] = Counter()
        self.objects = 0
        self.judged_objects = 0

        self._log_folder = log_folder
        self._recurrence = Recurrence(api)

    def generate(self, slot: Slot) -> ProgramCase:
        """Draw a program. Most programs avoid the causes of earlier findings."""
        random = Random(f"{self.config.seed} {slot.lane} of {self.runner.clusters}, {slot.index}")
        program = ProgramGenerator(self.api, random, other=self.config.upgrade_to).program(self._draw_settings(slot))

        causes = self._draw_causes_to_avoid(random)
        program = avoiding(self.api, program, causes, random, _SHARE_AVOIDED_BROADLY)
        return ProgramCase(program, self.folder_of(slot.number), frozenset(causes))

    def execute(self, case: ProgramCase) -> ProgramResult:
        """Run a program on an idle cluster."""
        return self.runner.play(case.program, None, case.log_folder)

    def simplify(self, case: ProgramCase) -> Iterator[ProgramCase]:
        """Yield the variants of a program with one object that lack a step, or have one simpler part."""
        return map(ProgramCase, shorter_or_simpler(self.api, case.program))

    def to_scenario(self, finding: ProgramFinding) -> str:
        """Return the text for the next unused scenario file."""
        config = self.config
        target = unused_path(config.scenario_file)
        origin = config.origin or (
            f"Found by raftmon search on {config.subject.name} with seed {config.seed}, "
            f"in program {finding.candidate.number}."
        )
        if finding.known_as is not None:
            origin += f" It is known as {finding.known_as}."
        return scenario_text(self.describe(finding), origin, self._scenario_fields(finding, target), target)

    def failure(self, result: ProgramResult) -> str | None:
        """Describe the most severe failure of a program, or return None."""
        return str(worst(result.failures)) if result.failures else None

    def observe(self, trial: Trial[ProgramCase, ProgramResult]) -> ProgramCandidate | None:
        """Count a program's objects, and return a candidate for one of its failures."""
        result = trial.result
        if not trial.is_rerun:
            self._recurrence.add(trial.case.program, [failure.kind for failure in result.failures])
            self.objects += result.objects
            self.judged_objects += result.judged
        return self.make_candidate(trial) if result.failures else None

    def make_candidate(self, trial: Trial[ProgramCase, ProgramResult]) -> ProgramCandidate:
        """Return the candidate of a failed trial. Its result has only the failure to confirm."""
        failure = self._choose_failure(trial.result.failures)

        # A repeat might have time for the skipped steps, and these could hide the failure.
        begun = [step for index, step in enumerate(trial.case.program.steps) if index not in trial.result.skipped]
        program = replace(trial.case.program, steps=tuple(begun))

        return Candidate(
            number=trial.number,
            case=replace(trial.case, program=program, suspected=cause_of(self.api, program, failure.kind)),
            result=replace(trial.result, failures=[failure]),
            after_s=round(trial.after_s, 1),
            sentence=str(failure),
            group=failure.signature,
            priority=(severity(failure), len(begun)),
            harmless=failure.kind.harmless,
        )

    def is_finished(self, result: SearchResult[ProgramCase, ProgramResult]) -> bool:
        """Return False, because the search continues behind its findings."""
        return False

    def is_explained(self, candidate: ProgramCandidate, /) -> bool:
        """Whether a program has all that an earlier finding needs, and was not yet run without it."""
        case = candidate.case
        assert case.suspected is not None
        return any(cause.plain.shows_in(case.suspected) for cause in self.found_causes if cause not in case.avoided)

    def without_known_causes(self, candidate: ProgramCandidate) -> ProgramCase:
        """Return a candidate's program without the causes of all findings so far."""
        causes = tuple(self.found_causes)
        program = avoiding(self.api, candidate.case.program, causes, Random(candidate.number), plain=1.0)
        return ProgramCase(program, self.folder_of(candidate.number), frozenset(causes))

    def describe_progress(self, result: SearchResult[ProgramCase, ProgramResult]) -> str:
        """Return the number of programs and their rate."""
        return f"{counted(result.trials, 'program')}, {result.trials / result.seconds * 60:.0f} per minute"

    def describe(self, finding: ProgramFinding, search_began_at: float = 0.0) -> FoundProgram:
        """Return a finding of the engine as users get it."""
        candidate = finding.candidate
        control = finding.case.control
        failure = worst(finding.result.failures)
        logs = self.folder_of(candidate.number)
        return FoundProgram(
            program=finding.case.program,
            kind=failure.kind,
            text=failure.text,
            shown=finding.repeats.shown,
            of=finding.repeats.of,
            control=control.program,
            without=control.without,
            control_shown=control.repeats.shown,
            control_of=control.repeats.of,
            known=finding.known_as,
            number=candidate.number,
            after_s=candidate.after_s,
            steps_before=len(candidate.case.program.steps),
            report_privately=is_private(self.api, failure.kind, finding.case.program),
            confirmed_s=round(candidate.confirmed_at - search_began_at, 1),
            logs=str(logs) if any(logs.glob("*/*.log")) else None,
        )

    def folder_of(self, number: int) -> Path:
        """Return the folder for the trace and the logs of a program."""
        return self._log_folder / f"program-{number}"

    def _draw_settings(self, slot: Slot) -> Mapping[str, Any]:
        """Draw the servers' settings for a program. ``slot`` has its lane (a parallel worker) and its index there.

        New settings need a new cluster. So consecutive programs of a lane draw with the same seed, if the system's
        clusters can be reused.
        """
        period = slot.index // _PROGRAMS_PER_SETTINGS if self.api.reused else slot.index
        if period == 0 and slot.lane % 2 == 0:
            return {}  # every other lane begins with the servers' defaults
        return ProgramGenerator(self.api, Random(f"{self.config.seed} {slot.lane} {period}")).settings()

    def _draw_causes_to_avoid(self, random: Random) -> list[FailureCause]:
        """Draw the earlier causes that a program avoids. Avoiding all would hide bugs that need the same requests."""
        tolerates_harmless = random.random() < _SHARE_WITH_HARMLESS_CAUSES

        def is_tolerated(cause: FailureCause) -> bool:
            if cause.kind.harmless:
                return tolerates_harmless
            return random.random() < self._recurrence.tolerated(cause)

        return [cause for cause in self.found_causes if not is_tolerated(cause)]

    def _choose_failure(self, failures: Sequence[Failure]) -> Failure:
        """Return the one failure of a program that is investigated.

        That is the most severe one. If all are harmless, it is the sort that was investigated least often so far.
        """
        crashes = [failure for failure in failures if failure.kind is FindingKind.ENDED]
        if crashes:
            # A crash explains a node's silence, its log and wrong responses, but not damaged data.
            damage = [failure for failure in failures if failure.kind.concerns_one_object and not failure.kind.harmless]
            return worst([*crashes, *damage])

        if not worst(failures).kind.harmless:
            return worst(failures)
        return min(failures, key=lambda failure: (self.turns[failure.signature], severity(failure)))

    def _scenario_fields(self, finding: ProgramFinding, target: Path) -> dict[str, Any]:
        """Return the fields of ``Scenario`` that name the system, and for a known bug its sources."""
        subject = self.config.subject
        fields: dict[str, Any] = {"system": seen_from(target.parent, subject.system)}
        if subject.affected:
            fields["affected"] = (subject.affected,)

        options = {**self.api.options(finding.case.program.settings), **subject.options}
        if options:
            fields["options"] = options

        known_bug = scenarios().get(finding.known_as or "")
        if known_bug is not None:
            fields |= {name: getattr(known_bug.scenario, name) for name in ("sources", "promise", "promise_source")}
        return fields
