"""Runs rounds of published experiments, and records them in a CSV file that a later call continues."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from raftmon.driver.histories.outages import qualify
from raftmon.driver.quantities import counted
from raftmon.driver.scenarios.experiments.program import ExperimentProgram
from raftmon.driver.scenarios.experiments.published import (
    Contender,
    Experiment,
    ExperimentResult,
    Measurements,
    why_not,
)
from raftmon.driver.scenarios.experiments.tables import read_csv, write_csv
from raftmon.driver.scenarios.loader import AFFECTED
from raftmon.driver.scenarios.records import AttemptResult, ExperimentSettings
from raftmon.driver.scenarios.runner import Attempt, not_set_up, play_all, play_once
from raftmon.driver.storage.output_kinds import has_content
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.limits import START_S
from raftmon.setup.util.atomic_write import write_whole
from raftmon.setup.util.user_text import read_user_text

_LONGEST_REASON = 300


@dataclasses.dataclass(frozen=True, slots=True)
class CampaignConfig:
    """``repeat`` rounds of each experiment on each system. ``record`` is the CSV file that gets the results."""

    experiments: Sequence[Experiment]
    systems: Sequence[Contender]
    store: Path
    record: Path
    resume: bool = False
    repeat: int = 1
    seed: int = 1
    jobs: int = 1
    cut_s: float = 8.0
    after_s: float = 6.0
    stop_after_s: float | None = None
    start_timeout_s: float = START_S


def run_campaign(config: CampaignConfig, say: Callable[[str], None]) -> list[ExperimentResult]:
    """Run the experiments, and return the results ordered by system. With ``resume``, recorded results count."""
    earlier = []
    if config.resume and has_content(config.record):
        earlier = read_csv(read_user_text(config.record), str(config.record))
    missing = _find_missing_runs(config.experiments, config.systems, config.repeat, earlier)
    if earlier:
        say(f"{config.record} has {counted(len(earlier), 'run')}: --cut, --after and --seed apply only to new runs")

    for system in config.systems:
        objections = [why_not(scenario, system.system) for scenario in config.experiments]
        if reasons := set(filter(None, objections)):
            say(f"{system.label}: no scenario of five nodes: {', '.join(reasons)}")

    results = list(earlier)
    for number, result in enumerate(run_experiments(config, missing), 1):
        results.append(result)
        write_whole(config.record, write_csv(results))  # after each run, so that an interruption loses nothing
        say(f"{number} of {len(missing)}: {result.scenario} on {result.system}: {_describe_result(result)}")

    system_order = [result.system for result in earlier] + [system.label for system in config.systems]
    return sorted(results, key=lambda result: system_order.index(result.system))


def _describe_result(result: ExperimentResult) -> str:
    """Return the outages, terms and elections of a run in one line."""
    measured = result.measured
    if measured is None:
        return f"could not be set up: {result.why}"

    length = qualify(f"{measured.whole_outage_ms / 1000:.1f} s", at_least=measured.is_lower_bound)
    outage = f"longest outage {length}" if measured.whole_outage_ms else "no outage"
    elections = f"{measured.won} of {measured.elections} elections won"
    return f"{outage}, {measured.terms} + {measured.terms_after} terms, {elections}, {result.verdict}"


def _find_missing_runs(
    scenarios: Sequence[Experiment], systems: Sequence[Contender], repeat: int, earlier: Sequence[ExperimentResult]
) -> list[tuple[Experiment, Contender, int]]:
    """Return each experiment, system and round without a result. Systems take turns, so that load affects all."""
    measured = [(row.scenario, row.system) for row in earlier if row.measured is not None]
    missing = []
    for round_number in range(repeat):
        for scenario in scenarios:
            for system in systems:
                finished_rounds = measured.count((scenario.name, system.label))
                is_applicable = why_not(scenario, system.system) is None
                if is_applicable and round_number >= finished_rounds:
                    missing.append((scenario, system, round_number))
    return missing


def run_experiments(
    config: CampaignConfig, wanted: Iterable[tuple[Experiment, Contender, int]]
) -> Iterator[ExperimentResult]:
    """Run each (experiment, system, round), ``config.jobs`` at a time, and yield the results as the runs end.

    No run starts after ``config.stop_after_s`` seconds.
    """
    began_s = time.monotonic()

    def plan_attempts() -> Iterator[Attempt]:
        """Yield an attempt for each wanted run. It is lazy, so the time limit is checked as the runs proceed."""
        for experiment, contender, round_number in wanted:
            if config.stop_after_s is not None and time.monotonic() - began_s > config.stop_after_s:
                return
            settings = ExperimentSettings(contender.system, contender.server, config.cut_s, config.after_s)
            scenario = ExperimentProgram(experiment, settings).to_scenario(config.start_timeout_s)
            yield Attempt(scenario, AFFECTED, contender.label, config.seed + round_number, settings)

    def play(attempt: Attempt) -> AttemptResult:
        """Make one attempt, and turn an error into the result "could not be set up"."""
        attempt_began_s = time.time()
        try:
            return play_once(attempt, config.store, call="")
        except RaftmonError as error:  # one unavailable system does not end the comparison
            return not_set_up(str(error), attempt_began_s)

    for attempt, result in play_all(plan_attempts(), config.jobs, play, say=lambda _text: None):
        yield _make_table_row(attempt, result, round_number=attempt.seed - config.seed)


def _make_table_row(attempt: Attempt, result: AttemptResult, round_number: int) -> ExperimentResult:
    """Return the measurements of an attempt as a row of the comparison, or a row that says why there are none."""
    name = attempt.loaded.scenario.name
    findings = result.get("experiment")
    if findings is None:
        reason = (result["sentence"] or "")[:_LONGEST_REASON]
        return ExperimentResult(name, attempt.version, round_number, "not set up", measured=None, why=reason)

    return ExperimentResult(
        scenario=name,
        system=attempt.version,
        round=round_number,
        verdict=findings["verdict"],
        measured=Measurements.from_json(findings["measured"]),
        why=findings["broken"] or "",
        run=result["run"],
        busy_percent=findings["busy_percent"],
    )
