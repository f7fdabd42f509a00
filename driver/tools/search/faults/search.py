"""The search over faults: draws schedules of faults, and keeps those that reached new states of the cluster.

Every violation on a warm cluster is repeated in separate runs. A confirmed one is an ordinary run, which can be
checked, shrunk and replayed.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from msgspec import structs

from raftmon.driver.analysis.verdict.checks import list_checks
from raftmon.driver.analysis.verdict.explanations import explain_run
from raftmon.driver.checkers.base import ASSUMPTIONS_NAME, Valid
from raftmon.driver.run.config import RunConfig
from raftmon.driver.storage.config import StoredSettings, save_config
from raftmon.driver.storage.crashes import list_crashes
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.tools.search.corpus import Corpus, Guide
from raftmon.driver.tools.search.engine.budget import Turn
from raftmon.driver.tools.search.engine.records import Candidate, Finding, SearchResult, Slot, Trial
from raftmon.driver.tools.search.engine.report import (
    verdict_of,
)
from raftmon.driver.tools.search.engine.search import Search, TrialSkipped
from raftmon.driver.tools.search.engine.triage import Triage
from raftmon.driver.tools.search.faults.config import FaultSearchConfig, FoundViolation
from raftmon.driver.tools.search.faults.executor import FaultCase, FaultTrialResult
from raftmon.driver.tools.search.faults.generator import FaultGenerator, Schedule
from raftmon.driver.tools.search.faults.scenario_file import scenario_text
from raftmon.driver.tools.search.incidents import NOT_RECOVERED, SearchIncident
from raftmon.driver.tools.trials.oracle import Oracle
from raftmon.driver.tools.trials.pool import WorkerPool
from raftmon.driver.tools.trials.repeats import Policy
from raftmon.driver.tools.trials.shrinker import Shrinker
from raftmon.driver.tools.trials.trial_pool import TrialPool
from raftmon.driver.tools.trials.worker import Say
from raftmon.setup.errors import InputError, RaftmonError

_MAX_REASON_CHARS = 200

FaultCandidate = Candidate[FaultCase, FaultTrialResult]
FaultFinding = Finding[FaultCase, FaultTrialResult]


class FaultSearch(Search[FaultCase, FaultTrialResult]):
    """Runs schedules of faults on the warm clusters of ``pool``. ``runs`` repeats a failure in separate runs."""

    policy = Policy.AT_LEAST_ONCE

    def __init__(
        self,
        config: FaultSearchConfig,
        corpus: Corpus[Schedule],
        generator: FaultGenerator,
        pool: WorkerPool[FaultCase, FaultTrialResult],
        runs: TrialPool,
        say: Say,
    ) -> None:
        self.config = config
        self.corpus = corpus
        self.pool = pool
        self.say = say
        self.runs = runs
        self.repeats = config.confirm
        self.incidents: list[SearchIncident] = []
        self.violations: list[FoundViolation] = []
        self._generator = generator
        self._guide = Guide(corpus, generator.random)
        self._kinds_of_violation: set[str] = set()

    def generate(self, slot: Slot) -> FaultCase:
        """Return a new schedule, or a mutation of one in the corpus."""
        if self.config.blind:
            return FaultCase(slot.number, self._generator.fresh())
        return FaultCase(slot.number, self._guide.next(self._generator.fresh, self._generator.mutated))

    def execute(self, case: FaultCase) -> FaultTrialResult:
        """Run a schedule. The trial is skipped if raftmon's clients or monitor fail, or one of Dask's workers."""
        try:
            result = self.pool.execute(case)
        except (RaftmonError, OSError) as error:
            if self.config.dask is None:
                raise
            self.say(f"      a worker's trial failed: {type(error).__name__}: {str(error)[:_MAX_REASON_CHARS]}")
            raise TrialSkipped from error

        if result.own_failure is not None and not result.failing:
            reason = str(result.own_failure).partition("\n")[0][:_MAX_REASON_CHARS]
            self.say(f"      a trial was skipped, because raftmon failed: {reason}")
            if result.cluster is not None:
                self.say(f"      its run is kept in {result.cluster}")
            raise TrialSkipped from result.own_failure
        return result

    def simplify(self, case: FaultCase) -> Iterator[FaultCase]:
        """Yield the schedule without each of its faults."""
        faults = case.schedule.faults
        for index in reversed(range(len(faults))):
            shorter = replace(case.schedule, faults=faults[:index] + faults[index + 1 :])
            yield replace(case, schedule=shorter)

    def to_scenario(self, finding: FaultFinding) -> str:
        """Return a scenario that expects the same checkers to fail. Raises InputError if the run needs a topology."""
        output = self.config.output
        return scenario_text(
            self.as_separate_run(finding.case),
            finding.case.schedule.faults,
            checkers=sorted(finding.result.failing),
            seen=finding.sentence,
            origin=f"trial {finding.case.number} of a search with seed {self.config.run.seed}",
            folder=None if output is None else output.parent,
        )

    def as_separate_run(self, case: FaultCase) -> RunConfig:
        """Return the configuration of a run that has the faults of a case."""
        return replace(self.config.run, faults=case.schedule.text, duration_s=case.schedule.seconds)

    def failure(self, result: FaultTrialResult) -> str | None:
        """Return the sentence of the first checker that failed, or None."""
        return next(iter(result.failing.values()), None)

    def observe(self, trial: Trial[FaultCase, FaultTrialResult]) -> FaultCandidate | None:
        """Add a trial to the corpus. It is a candidate if no earlier trial failed with the same checkers."""
        schedule = trial.case.schedule
        result = trial.result
        failed_checkers = "+".join(sorted(result.failing))
        new_states = self._guide.learn(schedule, result.states, trial.after_s, failed_checkers)
        self._say_trial(trial, new_states)

        if not result.failing:
            if result.unrecovered:
                sentence = f"after {schedule.text}: {result.trouble}"
                self.incidents.append(
                    SearchIncident(kind=NOT_RECOVERED, rule="", sentence=sentence, run=result.cluster)
                )
            self._say_crashes(result)
            return None

        if failed_checkers in self._kinds_of_violation:
            if result.cluster is not None:
                RunFolder(Path(result.cluster)).remove()  # the first one of this kind is kept
            return None

        self._kinds_of_violation.add(failed_checkers)
        self._say_crashes(result)
        return super().observe(trial)

    def is_finished(self, result: SearchResult[FaultCase, FaultTrialResult]) -> bool:
        """Whether there is a violation, repeatable or not, and the user wants no further ones."""
        return bool(self._kinds_of_violation) and not self.config.go_on

    def describe_progress(self, result: SearchResult[FaultCase, FaultTrialResult]) -> None:
        """Return no message, because every trial has its own."""

    def _say_crashes(self, result: FaultTrialResult) -> None:
        if result.cluster is not None:
            for crash in list_crashes(Recording.open(Path(result.cluster))):
                self.say(f"      crash: {crash}")

    def _say_trial(self, trial: Trial[FaultCase, FaultTrialResult], new_states: int) -> None:
        states = f"{len(self.corpus.states)} states"
        if new_states:
            states += f", {new_states} new"
        self.say(f"{trial.number:>4}  {states:<22}  {trial.case.schedule.text}")

        if trial.result.trouble:
            self.say(f"      a fresh cluster: {trial.result.trouble.splitlines()[0][:_MAX_REASON_CHARS]}")


class FaultTriage(Triage[FaultCase, FaultTrialResult]):
    """Repeats a violation in separate runs, because earlier trials may have damaged the warm cluster."""

    search: FaultSearch

    def __init__(self, search: FaultSearch, candidate: FaultCandidate, turn: Turn) -> None:
        super().__init__(search, candidate, turn)
        self.shrinks = search.config.shrink_minutes is not None and search.repeats > 0
        store = search.config.store
        self._saved_trial = _save_as_run(candidate.result, search.as_separate_run(candidate.case), store)
        self._oracle = Oracle(frozenset(candidate.result.failing), search.runs, search.say)

    @property
    def _failed_run(self) -> Path:
        """Return the newest separate run that failed, or else the saved trial."""
        return self._oracle.last_failing or self._saved_trial

    def run(self) -> FaultFinding:
        """Triage the candidate, and add it to the search's violations."""
        finding = super().run()
        violation = FoundViolation(
            path=str(self._failed_run),
            schedule=finding.case.schedule.text,
            checkers=sorted(finding.result.failing),
            sentence=finding.sentence,
            again=finding.repeats.shown,
            of=finding.repeats.of,
            trial=self.candidate.number,
            seconds=round(self.candidate.after_s, 1),
            cluster=finding.result.cluster,
            verdict=verdict_of(finding.repeatable, finding.known_as),
        )
        self.search.violations.append(violation)
        return finding

    def confirm(self) -> None:
        """Repeat the schedule. If the user wants no repeats, the violation counts as it is."""
        self.search.say(f"      {self.finding.sentence}")
        if not self.search.repeats:
            self.finding.repeatable = True
            return

        super().confirm()
        self.search.say(f"      it failed again in {self.finding.repeats} runs of its own: {self._failed_run}")

    def attempt(self, case: FaultCase) -> bool:
        """Whether one separate run fails."""
        return self._oracle.fails_once(self._config_of_repeat(case))

    def shrink(self) -> None:
        """Remove faults as long as most separate runs fail."""

        def still_fails(case: FaultCase) -> FaultCase | None:
            return case if self._oracle.fails(self._config_of_repeat(case), f"with {case.schedule.text}") else None

        shrinker = Shrinker(stop=self.must_stop_shrinking)
        self.finding.case = shrinker.simplify(self.finding.case, self.search.simplify, still_fails)

    def recognize(self) -> str | None:
        """Return the first known bug that the explanations of the failed run name, or None."""
        try:
            explanations = explain_run(Recording.open(self._failed_run))
        except InputError:  # an aborted trial has no history
            return None
        names = [bug.name for explanation in explanations if explanation.known for bug in explanation.known_bugs]
        return names[0] if names else None

    def _config_of_repeat(self, case: FaultCase) -> RunConfig:
        """Return a run that is stored next to the saved trial."""
        return replace(self.search.as_separate_run(case), name=self._saved_trial.parent.name)


def _save_as_run(trial: FaultTrialResult, config: RunConfig, store: Path) -> Path:
    """Save a failed trial as a run's folder, with its history, configuration and verdict. Return the path."""
    folder = RunFolder.create(store, f"found-{config.system_name}-{config.workload}")
    # The copy has no recording of the nodes, and the settings of a separate run with the same faults.
    save_config(folder, structs.replace(trial.config, settings=StoredSettings(**config.to_json()), nodes={}))
    folder.history.write_bytes(trial.history)

    # Only the history is checked again. All else, also whether the monitor missed anything, needs the warm cluster.
    settled_checks = [ASSUMPTIONS_NAME, *(check.name for check in list_checks(()))]
    results = Results(
        valid=Valid.NO,
        checkers=trial.checkers,
        faults=trial.faults,
        began_ns=trial.began_ns,
        settings=StoredSettings(**config.to_json()),
        settled_checks=settled_checks,
    )
    save_results(folder, results)
    return folder.path
