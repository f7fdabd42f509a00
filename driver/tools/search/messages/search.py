"""The search over orders of messages on one cluster, as the engine runs it.

The engine runs in the cluster's own process, because a schedule takes only milliseconds.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from raftmon.driver.analysis.anomalies.known_bugs import Symptoms, symptoms_of_schedule
from raftmon.driver.analysis.verdict.invariants import RuleViolation
from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor, ScheduleResult, check_wire
from raftmon.driver.testing.stepping.steps import DO
from raftmon.driver.tools.search.corpus import Corpus, Guide
from raftmon.driver.tools.search.engine.budget import Budget, Turn
from raftmon.driver.tools.search.engine.loop import Engine
from raftmon.driver.tools.search.engine.records import Candidate, Finding, SearchResult, Slot, Trial
from raftmon.driver.tools.search.engine.search import Search
from raftmon.driver.tools.search.engine.triage import Triage
from raftmon.driver.tools.search.messages.generator import GeneratedSchedule, ScheduleGenerator, ScheduleParameters
from raftmon.driver.tools.search.messages.records import POLICY, ClusterRequest, ClusterResult, FoundSchedule
from raftmon.driver.tools.search.messages.scenario_file import format_scenario
from raftmon.driver.tools.search.messages.systems import searched_system
from raftmon.driver.tools.trials.removal import ListRemoval
from raftmon.driver.tools.trials.repeats import Repeats
from raftmon.driver.tools.trials.shrinker import Shrinker
from raftmon.setup.errors import RaftmonError

_RECENT_SCHEDULES = 5000  # among which the one that broke a property of Raft is looked for


@dataclass(frozen=True, slots=True)
class FixedSchedule:
    """The steps that a schedule took, to be run again. ``alike`` is as in ``RecordedSteps``.

    If ``checks_wire``, a run also fails by a broken property. That is slower, because it waits for the recorder.
    """

    steps: Sequence[str]
    checks_wire: bool = False
    alike: bool = False


Schedule = GeneratedSchedule | FixedSchedule
ScheduleCandidate = Candidate[Schedule, ScheduleResult]
ScheduleFinding = Finding[Schedule, ScheduleResult]


class MessageSearch(Search[Schedule, ScheduleResult]):
    """Searches on the cluster of ``executor``.

    ``new_violations`` returns the properties that were broken since its last call. ``server`` is the server's path,
    which has its version.
    """

    policy = POLICY

    def __init__(
        self,
        executor: ScheduleExecutor,
        request: ClusterRequest,
        say: Callable[[str], None],
        new_violations: Callable[[], list[RuleViolation]] = list,
        server: str = "",
    ) -> None:
        self.request = request
        self.say = say
        self.server = server
        self.has_confirmed_finding = False
        self._executor = executor
        self._new_violations = new_violations

        system = searched_system(request.subject.system, request.subject.codecs)
        self.repeats = system.again  # how often a failure is repeated to confirm it
        random = Random(request.seed)
        parameters = ScheduleParameters(
            copies=request.copies,
            losses=request.losses,
            late=request.late,
            never=(*system.never, *request.never),
            timers=system.timers,
            crashes=system.crashes,
        )
        self._generator = ScheduleGenerator(system, executor.nodes, random, parameters)
        self._guide = Guide(self._open_corpus(), random)

        self._totals = ClusterResult()
        self._order_hashes: set[int] = set()
        self._recent: deque[ScheduleResult] = deque(maxlen=_RECENT_SCHEDULES)

    def _open_corpus(self) -> Corpus[GeneratedSchedule]:
        if self.request.corpus is None:
            return Corpus()
        return Corpus.open(self.request.corpus, self._generator.read if self.request.learns else None)

    def run(
        self, failures: Iterable[ScheduleResult] = (), clock: Callable[[], float] = time.monotonic
    ) -> ClusterResult:
        """Triage known ``failures``. Then search until time is up, a finding is repeatable, or the cluster breaks."""
        budget = Budget(self.request.seconds, self.request.shrink_s, clock, stop=self.request.stop.is_aborted)
        engine = Engine(self, budget, triage=partial(ScheduleTriage, self), say=self.say)

        try:
            engine.run(map(self._make_candidate, failures))
        except RaftmonError as error:
            self._totals.stopped = str(error)
            self._totals.seconds = clock() - engine.began_at
            self._report_broken_rule()  # it may be the cause

        self._totals.found = [self._describe_finding(finding) for finding in engine.result.findings]
        return self._totals

    def generate(self, slot: Slot) -> Schedule:
        """Return a new schedule, or a mutation of one that reached new states."""
        if self.request.learns:
            return self._guide.next(self._generator.fresh, self._generator.changed)
        return self._generator.fresh()

    def execute(self, case: Schedule) -> ScheduleResult:
        """Run a schedule. Raises RaftmonError if the cluster does not recover from it."""
        if isinstance(case, GeneratedSchedule):
            return self._executor.play(case.priorities(self._executor.nodes))

        result = self._executor.play(RecordedSteps(case.steps, alike=case.alike))
        return check_wire(result, self._new_violations) if case.checks_wire else result

    def simplify(self, case: Schedule) -> Iterator[Schedule]:
        """Yield the schedule without each step. The last one goes first, because a step may prepare a later one."""
        assert isinstance(case, FixedSchedule)
        for index in reversed(range(len(case.steps))):
            yield replace(case, steps=[*case.steps[:index], *case.steps[index + 1 :]])

    def to_scenario(self, finding: ScheduleFinding) -> str:
        """Return a scenario file with the finding's steps and their effects."""
        request = self.request
        if request.replay is None:
            position = f"with seed {request.seed}, in schedule {finding.candidate.number}"
            origin = f"Found by raftmon search on {request.subject.name} {position}."
        else:
            origin = f"Shrunk from {request.replay.file}."
        return format_scenario(finding.result, finding.sentence, request.subject, origin, request.scenario_folder)

    def failure(self, result: ScheduleResult) -> str | None:
        """Describe the schedule's violation, or return None."""
        return result.wrong

    def observe(self, trial: Trial[Schedule, ScheduleResult]) -> ScheduleCandidate | None:
        """Count a new schedule, and add its states to the corpus. Return a candidate if it failed."""
        assert isinstance(trial.case, GeneratedSchedule)
        result = trial.result
        self._recent.append(result)
        self._order_hashes.add(hash(tuple(result.steps)))

        totals = self._totals
        totals.schedules += 1
        totals.steps += len(result.steps)
        totals.reset_s += result.reset_s
        totals.seconds = trial.after_s
        totals.orders = len(self._order_hashes)
        failed_checker = "register" if result.wrong else ""
        new_states = self._guide.learn(trial.case, result.states, trial.after_s, failed_checker, cost_s=result.seconds)
        totals.new += new_states

        if result.wrong is None:
            return None
        self.say(f"schedule {trial.number}, after {trial.after_s:.1f} s, {len(result.steps)} steps: {result.wrong}")
        return self._make_candidate(result)

    def late_candidates(self) -> list[ScheduleCandidate]:
        """Return the schedule that broke a property of Raft since the last call. The recorder finds that only later."""
        if self.has_confirmed_finding:
            return []  # its repeats have broken properties, too

        violation = self._report_broken_rule()
        if violation is None:
            return []

        # Blame the last schedule that began before the violation.
        for result in reversed(self._recent):
            if result.began_ns <= violation.time_ns:
                result.record_violation(violation)
                return [self._make_candidate(result)]
        return []

    def is_finished(self, result: SearchResult[Schedule, ScheduleResult]) -> bool:
        """Whether this cluster or another one has a repeatable finding."""
        return super().is_finished(result) or self.request.stop.is_set()

    def describe_progress(self, result: SearchResult[Schedule, ScheduleResult]) -> str | None:
        """Return the number and the rate of schedules, unless the search is over."""
        if self.has_confirmed_finding:
            return None
        return f"{result.trials} schedules, {result.trials / result.seconds * 60:.0f} a minute"

    def _report_broken_rule(self) -> RuleViolation | None:
        """Report and return the first new violation of a property of Raft, if there is one."""
        violations = self._new_violations()
        if not violations:
            return None

        self.say(str(violations[0]))
        self._totals.broke_rule = True
        return violations[0]

    def _make_candidate(self, result: ScheduleResult) -> ScheduleCandidate:
        """Return a failed schedule as a candidate for a finding, with its exact steps for repeating it."""
        assert result.wrong is not None
        return Candidate(
            number=self.request.earlier_schedules + self._totals.schedules,
            case=FixedSchedule(result.steps, checks_wire=result.on_wire),
            result=result,
            after_s=self._totals.seconds,
            sentence=result.wrong,
        )

    def _describe_finding(self, finding: ScheduleFinding) -> FoundSchedule:
        """Return a finding without its clients' sockets, so that it can be sent to another process."""
        return FoundSchedule(
            sentence=finding.sentence,
            steps=finding.result.steps,
            trace=finding.result.trace,
            length=len(finding.candidate.result.steps),
            schedules=finding.candidate.number,
            seconds=round(finding.candidate.after_s, 1),
            again=finding.repeats.shown,
            of=finding.repeats.of,
            shrunk_s=finding.shrunk_s,
            beyond_tcp=finding.result.beyond_tcp,
            seed=self.request.seed,
            known_as=finding.known_as,
            scenario=self.to_scenario(finding),
        )


class ScheduleTriage(Triage[Schedule, ScheduleResult]):
    """The triage of a schedule. The finding is updated after each run, because any run may break the only cluster."""

    search: MessageSearch

    def __init__(self, search: MessageSearch, candidate: ScheduleCandidate, turn: Turn) -> None:
        super().__init__(search, candidate, turn)
        self._checks_wire = candidate.result.on_wire
        self._repeats_so_far = Repeats()
        self.finding.known_as = self.recognize()

    def attempt(self, case: Schedule) -> Repeats:
        """Run one repeat, and count it in the finding at once."""
        outcome = Repeats(shown=1) if super().attempt(case) else Repeats(quiet=1)
        self._repeats_so_far += outcome
        self.finding.repeats = self._repeats_so_far
        return outcome

    def confirm(self) -> None:
        """Repeat the steps. If their failure is repeatable, let the other clusters end."""
        super().confirm()
        self.search.say(f"the same steps again: {self.finding.repeats}")
        if self.finding.repeatable:
            self.search.has_confirmed_finding = True
            self.search.request.stop.set()

    def shrink(self) -> None:
        """Remove groups of steps, and then single ones, while the failure shows."""
        shrinker = Shrinker(stop=self.must_stop_shrinking)
        shrinker.run_removal(ListRemoval(self.finding.result.steps, self._try_steps, random=None, is_race=False))
        shrinker.simplify(self.finding.case, self.search.simplify, self._try_variant)

    def verify(self) -> None:
        """Repeat the remaining steps."""
        self._repeats_so_far = Repeats()
        super().verify()

        before = len(self.candidate.result.steps)
        after = len(self.finding.result.steps)
        self.search.say(f"{before} steps, of which {after} are enough: {self.finding.repeats}")

    def symptoms(self) -> list[Symptoms]:
        """Return the finding's anomaly and steps."""
        result = self.finding.result
        system = self.search.request.subject.system
        return [symptoms_of_schedule(system, self.search.server, result.anomaly, result.steps)]

    def _try_variant(self, variant: Schedule) -> Schedule | None:
        assert isinstance(variant, FixedSchedule)
        return None if self._try_steps(variant.steps) is None else self.finding.case

    def _try_steps(self, steps: Sequence[str]) -> list[str] | None:
        """Run a part of the steps. If it fails, it becomes the finding. Return the steps that took place, or None."""
        schedule = FixedSchedule(steps, self._checks_wire)
        result = self.search.execute(schedule)
        omits_request = _count_requests(steps) < _count_requests(self.finding.result.steps)
        if result.wrong is None and omits_request:
            # Later messages then have other indexes than the steps name. Try again, and accept similar messages.
            result = self.search.execute(replace(schedule, alike=True))
        if result.wrong is None:
            return None

        self.finding.case = replace(schedule, steps=result.steps)
        self.finding.result = result
        self.finding.sentence = result.wrong
        return result.steps


def _count_requests(steps: Sequence[str]) -> int:
    return sum(step.startswith(DO) for step in steps)
