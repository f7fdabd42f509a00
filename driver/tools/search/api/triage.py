"""The steps of the engine's triage for a program: isolate the failing object, shrink its steps, and find a control."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice, product
from random import Random
from typing import NoReturn

from raftmon.driver.analysis.anomalies.known_bugs import KnownBug, Symptoms
from raftmon.driver.testing.server_features.api_findings import FindingKind, worst
from raftmon.driver.tools.search.api.causes import FailureCause, avoiding, cause_of, rank_suspects
from raftmon.driver.tools.search.api.executor import ProgramResult
from raftmon.driver.tools.search.api.known_bugs import Detection, KnownBugs
from raftmon.driver.tools.search.api.program import Program
from raftmon.driver.tools.search.api.rates import FailureTally, RateMeter, is_clearly_rarer
from raftmon.driver.tools.search.api.records import (
    ControlProgram,
    OpenFailure,
    ProgramCandidate,
    ProgramCase,
    ProgramFinding,
)
from raftmon.driver.tools.search.api.search import ApiSearch
from raftmon.driver.tools.search.api.shrink_passes import controls_of, with_plain_faults, without_faults
from raftmon.driver.tools.search.api.shrinker import SHORT, ProgramShrinker
from raftmon.driver.tools.search.engine.budget import Turn
from raftmon.driver.tools.search.engine.records import Dismissal, Finding
from raftmon.driver.tools.search.engine.triage import Dismissed, Postponed, Triage
from raftmon.driver.tools.trials.repeats import Repeats, confirm

_REPEATS_OF_ONLY_SUSPECT = 8
_REPEATS_PER_SUSPECT = 4
_PATIENCE_FACTOR = 3  # a patient turn has so many times the repeats, if a run has a single object
_REPEATS_BEFORE_YIELDING = 2  # after these, waiting candidates go first
_RARE_AFTER_RUNS = 5  # a failure that needs more runs to show again waits for the others
_FIRST_TURN_RUNS = 70  # a program that is still long after these waits for the others
_FALLBACKS = 2  # longer programs that are tried if the shortest one no longer fails
_CONTROL_ROUNDS = 4
_KINDS_OF_OVERLOAD = (FindingKind.SILENT, FindingKind.FAILED)  # a busy machine causes them too


@dataclass(frozen=True, slots=True)
class TriageContext:
    """What all triages of a search share. ``report`` takes the known bugs that are detected on the way."""

    search: ApiSearch
    known_bugs: KnownBugs
    random: Random
    say: Callable[[str], None]
    report: Callable[[ProgramFinding], None]


class ProgramTriage(Triage[ProgramCase, ProgramResult]):
    """The triage of a failed program. The finding's program has a single object, with copies if possible."""

    search: ApiSearch

    def __init__(self, context: TriageContext, candidate: ProgramCandidate, turn: Turn) -> None:
        super().__init__(context.search, candidate, turn)
        self._context = context
        self._api = context.search.api
        self._failure = worst(candidate.result.failures)
        self._signature = self._failure.signature
        self._meter = RateMeter(self._api, context.search.runner, turn.jobs, turn.is_over)

    def run(self) -> ProgramFinding:
        """Run all steps, and let later programs avoid the finding's cause."""
        self._context.say(OpenFailure.from_candidate(self.candidate).description)
        finding = super().run()
        self.search.found_causes += self._causes_to_avoid()
        return finding

    def confirm(self) -> None:
        """Find one object whose steps fail again. Known bugs that may explain the failure are run first.

        If none fails, raises Postponed to get another turn later, or Dismissed with the reason.
        """
        suspects = self._isolate_objects()
        detected_known_bug = self._context.known_bugs.detect(self._failure.kind, self._meter, self._report_known_bug)

        # An earlier cause may show as another kind. The repeats avoid it, so the failure may be gone.
        earlier_kinds = {cause.kind for cause in self.search.found_causes}
        may_be_duplicate = any(
            self._has_earlier_cause(cause_of(self._api, suspect, kind))
            for suspect, kind in product(suspects, earlier_kinds)
        )

        if self._reproduce(suspects):
            return
        if detected_known_bug:
            raise Dismissed(Dismissal.KNOWN_BUG)

        # Only a "patient" turn has the full number of repeats, and even that yields to waiting candidates.
        was_cut_short = not self.turn.patient or self.turn.others_wait()
        is_harmless_duplicate = may_be_duplicate and self._failure.kind.harmless
        if was_cut_short and not is_harmless_duplicate:
            raise Postponed(self.candidate.case)
        if may_be_duplicate:
            self._dismiss_as_duplicate()
        if self.turn.is_over():
            raise Dismissed(Dismissal.TIMED_OUT)
        self._dismiss_as_not_reproduced()

    def shrink(self) -> None:
        """Shorten the failing program. Raises Dismissed if it turns out to be a duplicate, or an effect of load.

        Unless the turn is patient, an expensive case raises Postponed, so that other candidates go first.
        """
        repeats = self.finding.repeats
        is_rare_race = repeats.of > _RARE_AFTER_RUNS * self._meter.copies
        if is_rare_race and not self.turn.patient:
            self._postpone()
        self._context.say(
            f"confirmed: program {self.candidate.number} shows it again ({repeats} objects); shrinking it"
        )

        failed_again = self._adopt_first_that_fails(self._find_shorter_programs())
        if not self.turn.patient and self._is_long and self.turn.clock() < self.turn.search_ends_at:
            self._postpone()

        if self._has_earlier_cause(self._cause):
            self._generalize_earlier_causes(self._cause)
            # The repeats avoid all earlier causes. So if the program still fails, its cause is new.
            if not self._reproduce([self._program]):
                self._dismiss_as_duplicate()
        elif not failed_again and self._failure.kind in _KINDS_OF_OVERLOAD:
            self._dismiss_as_not_reproduced()

    def verify(self) -> None:
        """Measure how often the short program fails, and look for a control: a variant that lacks one part.

        The control is added to the finding only if it clearly fails less often.
        """
        program, control, omitted = self._find_control(self._program)
        log_folder = self.search.folder_of(self.candidate.number)
        tally, control_repeats = self._meter.compare(program, control, self._signature, log_folder)
        if not tally.failures:
            return

        self._adopt(program, tally)
        if control is not None and is_clearly_rarer(control_repeats, tally.repeats):
            conclusive = ControlProgram(self._meter.with_copies(control), omitted, control_repeats)
            self.finding.case = replace(self.finding.case, control=conclusive)

    def symptoms(self) -> list[Symptoms]:
        """Return what the finding needs."""
        return [Symptoms(self.search.config.system, case=self._cause)]

    def suspects(self, symptoms: Symptoms) -> list[KnownBug]:
        """Return the known bugs of this server that may be the same as the finding, the best match first."""
        cause = self._cause
        essential = self._essential_requests

        def is_relevant(known: FailureCause) -> bool:
            """Whether a known bug may explain the finding, and uses a request without which the finding disappears."""
            if not known.covers(cause):
                return False
            if not essential or essential & known.requests:
                return True
            # The control of a long program may lack what hardly matters. Then the bug's unusual arguments decide.
            return (
                self._is_long and bool(known.unusual_arguments) and known.unusual_arguments <= cause.unusual_arguments
            )

        present = self._context.known_bugs.select_present(is_relevant, self._meter)
        return rank_suspects(cause, present)

    @property
    def _program(self) -> Program:
        """Return the simplest failing program so far, without copies."""
        return replace(self.finding.case.program, copies=1)

    @property
    def _is_long(self) -> bool:
        return len(self._program.steps) > SHORT

    @property
    def _cause(self) -> FailureCause:
        return cause_of(self._api, self._program, worst(self.finding.result.failures).kind)

    @property
    def _essential_requests(self) -> frozenset[str]:
        """Return the kinds of requests that the program has and its control lacks."""
        control = self.finding.case.control.program
        if control is None:
            return frozenset()
        return self._cause.requests - cause_of(self._api, control, self._failure.kind).requests

    def _adopt(self, program: Program, tally: FailureTally) -> None:
        """Continue with a program that has failed."""
        self.finding = self._make_finding(program, tally)

    def _make_finding(self, program: Program, tally: FailureTally) -> ProgramFinding:
        return Finding(
            candidate=self.candidate,
            case=ProgramCase(self._meter.with_copies(program)),
            result=ProgramResult(tally.failures),
            sentence=str(worst(tally.failures)),
            repeats=tally.repeats,
            repeatable=True,
        )

    def _postpone(self) -> NoReturn:
        raise Postponed(replace(self.candidate.case, program=self._program))

    def _dismiss_as_duplicate(self) -> NoReturn:
        self._context.say(f"program {self.candidate.number} shows an earlier finding")
        raise Dismissed(Dismissal.DUPLICATE)

    def _dismiss_as_not_reproduced(self) -> NoReturn:
        self._context.say(f"program {self.candidate.number} does not show it again")
        raise Dismissed(Dismissal.NOT_REPRODUCED)

    def _isolate_objects(self) -> list[Program]:
        """Return programs of one object that may show the failure, the most probable one first."""
        program = self.candidate.case.program
        object_count = len(program.objects)
        failed_object = self._failure.object
        blamed_objects = (
            [] if failed_object is None else [failed_object % object_count]
        )  # a copy counts as its original

        if not self._api.separate and object_count > 1:
            # Objects disturb each other, so the failure may need the steps of all.
            return [program.joined(), *(program.with_single_object(index, copies=1) for index in blamed_objects)]

        suspects = blamed_objects or list(range(object_count))
        if len(suspects) > 2 * self.turn.jobs:
            # Trying each object would take long, so move the most probable one to the front.
            probable = self._bisect_objects(program)
            suspects.sort(key=lambda index: index not in probable)
        return [program.with_single_object(index, self._meter.copies) for index in suspects]

    def _bisect_objects(self, program: Program) -> Sequence[int]:
        """Return the object that probably caused a failure of the whole cluster, or all if it does not show again."""

        def fails(variant: Program) -> bool:
            return not self.turn.is_over() and bool(
                self.search.execute(ProgramCase(variant)).failed_objects(self._signature)
            )

        suspects = range(len(program.objects))
        faster = with_plain_faults(self._api, program, once=True)
        failing = next((variant for variant in (faster, program) if fails(variant)), None)
        if failing is None:
            return suspects

        while len(suspects) > 1:
            half = len(suspects) // 2
            first_half_fails = fails(failing.only(suspects[:half]))
            suspects = suspects[:half] if first_half_fails else suspects[half:]
        return suspects

    def _report_known_bug(self, detection: Detection) -> None:
        """Let later programs avoid a known bug, and report it unless another variant of it was reported."""
        self.search.found_causes.append(detection.variant.cause)
        if not detection.is_first:
            return

        bug = detection.variant.bug
        control = None if bug.control is None else self._meter.with_copies(bug.control)
        finding = self._make_finding(bug.program, detection.tally)
        finding.case = replace(finding.case, control=ControlProgram(control, bug.without, detection.control_repeats))
        finding.candidate = replace(self.candidate, confirmed_at=self.turn.clock())
        finding.known_as = bug.name
        self._context.report(finding)

    def _reproduce(self, suspects: Sequence[Program]) -> bool:
        """Run variants of the suspects until one fails, and adopt that one. Return whether one failed."""
        runs: list[tuple[Program, FailureTally]] = []

        def attempt(program: Program) -> Repeats:
            tally = FailureTally(self._signature)
            tally.add(self.search.execute(ProgramCase(program)))
            runs.append((program, tally))
            return tally.repeats

        def must_stop() -> bool:
            return self.turn.is_over() or (len(runs) >= _REPEATS_BEFORE_YIELDING and self.turn.others_wait())

        policy = self.search.policy
        repeats = confirm(attempt, self._vary(suspects), policy, jobs=self.turn.jobs, stop=must_stop)
        if not policy.accepts(repeats):
            return False

        program, tally = next((program, tally) for program, tally in runs if tally.failures)
        self._adopt(program, replace(tally, repeats=repeats))
        return True

    def _vary(self, suspects: Sequence[Program]) -> Iterator[Program]:
        """Yield variants of the suspects that may show the failure again, without the causes of earlier findings."""
        api = self._api
        random = self._context.random
        causes = [cause for cause in self.search.found_causes if cause.kind.may_show_as(self._failure.kind)]

        # Try a wrong response without faults first. That is fast, and keeps the requests of causes that need a fault.
        faultless = without_faults(api, suspects[0])
        if self._failure.kind.harmless and faultless != suspects[0]:
            yield avoiding(api, faultless, causes, random, plain=1.0)

        rounds = _REPEATS_OF_ONLY_SUSPECT if len(suspects) == 1 else _REPEATS_PER_SUSPECT
        if self.turn.patient and not api.separate:
            rounds *= _PATIENCE_FACTOR

        for round_number, suspect in product(range(rounds), suspects):
            # Early rounds remove whole requests of earlier causes. The last third may only change an argument, which
            # keeps more of the program, at the risk that the earlier cause still shows.
            is_last_third = round_number >= rounds * 2 // 3
            variant = avoiding(api, suspect, causes, random, plain=0.0 if is_last_third else 1.0)
            # Two of three rounds wait after faults, because requests without a response weaken the model.
            variant = replace(variant, calm=round_number % 3 < 2)

            # Simpler faults are faster. Try a single restart first, and plain restarts in every other round.
            if round_number == 0:
                yield with_plain_faults(api, variant, once=True)
            yield with_plain_faults(api, variant) if round_number % 2 else variant

    def _find_shorter_programs(self) -> list[Program]:
        """Shrink the program. Return the result, and then longer programs in case that it failed only by chance."""
        original = self._program
        shrinker = ProgramShrinker(
            self._api,
            self._context.random,
            play=partial(self.search.runner.play, patience_s=self._api.patience_s / 2),  # the result is run again
            clusters=self.turn.jobs,
            clock=self.turn.clock,
            variants=lambda program: [case.program for case in self.search.simplify(ProgramCase(program))],
        )
        max_runs = math.inf if self.turn.patient else _FIRST_TURN_RUNS
        shortest = shrinker.shrink(original, self._signature, self.turn.shrink_s, max_runs)
        self._context.say(
            f"{len(original.steps)} steps, of which {len(shortest.steps)} are enough, after {shrinker.plays} plays"
        )

        fallbacks = [program for program in shrinker.fallbacks if program != shortest]
        shorter = [program for program in (shortest, *fallbacks[:_FALLBACKS]) if program != original]
        # The original has already failed again. That is enough, unless a busy machine may have caused it.
        return [*shorter, original] if self._failure.kind in _KINDS_OF_OVERLOAD else shorter

    def _adopt_first_that_fails(self, programs: Sequence[Program]) -> bool:
        """Run the programs in turn, and continue with the first that shows the failure. Return whether one did."""
        for program in programs:
            tally = self._meter.measure(program, self._signature)
            if tally.failures:
                self._adopt(program, tally)
                return True
        return False

    def _find_control(self, program: Program) -> tuple[Program, Program | None, str]:
        """Look for a control: the program without one part, with which the failure disappears.

        Return (program, control or None, the part that it lacks). If all tried variants still fail, the first of them
        replaces the program.
        """
        for _ in range(_CONTROL_ROUNDS):
            options = list(islice(controls_of(self._api, program), self.turn.jobs))
            results = self._meter.run_all([control for control, _omitted in options])
            for (control, omitted), result in zip(options, results, strict=True):
                if not result.failed_objects(self._signature):
                    return program, control, omitted

            if not options or self.turn.is_over():
                break
            program, _unneeded = options[0]  # it still fails, so it is a simpler program
        return program, None, ""

    def _has_earlier_cause(self, cause: FailureCause) -> bool:
        found_causes = self.search.found_causes
        return any(earlier.kind.may_show_as(cause.kind) and earlier.covers(cause) for earlier in found_causes)

    def _generalize_earlier_causes(self, recurrence: FailureCause) -> None:
        """Drop from the earlier causes the arguments and settings without which the same failure came again."""
        causes = self.search.found_causes
        for index, cause in enumerate(causes):
            if cause.covers(recurrence):
                common_arguments = cause.unusual_arguments & recurrence.unusual_arguments
                common_settings = cause.settings & recurrence.settings
                causes[index] = replace(cause, unusual_arguments=common_arguments, settings=common_settings)

    def _causes_to_avoid(self) -> list[FailureCause]:
        """Return the causes that later programs avoid, so that the search does not find this bug again."""
        cause = self._cause
        if not self._is_long:
            return [cause]

        # A long program has unneeded requests, which the search should keep using. So prefer the exact causes of a
        # known bug, or else only the requests without which the failure disappears.
        of_known_bug = self._context.known_bugs.causes_of(self.finding.known_as)
        essential = replace(cause, requests=self._essential_requests or cause.requests, settings=frozenset())
        return of_known_bug or [essential]
