"""Has the runner of scenarios run experiments on several systems."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from raftmon.driver.scenarios.experiments.program import ExperimentProgram
from raftmon.driver.scenarios.experiments.published import Contender, Experiment, ExperimentResult, Measurements
from raftmon.driver.scenarios.loader import AFFECTED
from raftmon.driver.scenarios.records import AttemptResult, ExperimentSettings
from raftmon.driver.scenarios.runner import Attempt, not_set_up, play_all, play_once
from raftmon.setup.errors import RaftmonError
from raftmon.setup.process.limits import START_S

_LONGEST_REASON = 300


def run_experiments(
    wanted: Iterable[tuple[Experiment, Contender, int]],
    seed: int,
    store: Path,
    cut_s: float,
    after_s: float,
    jobs: int,
    stop_after_s: float | None = None,
    start_timeout_s: float = START_S,
) -> Iterator[ExperimentResult]:
    """Run each (experiment, system, round), ``jobs`` at a time, and yield the results as the runs end.

    No run starts after ``stop_after_s`` seconds.
    """
    began_s = time.monotonic()

    def plan_attempts() -> Iterator[Attempt]:
        """Yield an attempt for each wanted run. It is lazy, so the time limit is checked as the runs proceed."""
        for experiment, contender, round_number in wanted:
            if stop_after_s is not None and time.monotonic() - began_s > stop_after_s:
                return
            settings = ExperimentSettings(contender.system, contender.server, cut_s, after_s)
            scenario = ExperimentProgram(experiment, settings).to_scenario(start_timeout_s)
            yield Attempt(scenario, AFFECTED, contender.label, seed + round_number, settings)

    def play(attempt: Attempt) -> AttemptResult:
        """Make one attempt, and turn an error into the result "could not be set up"."""
        attempt_began_s = time.time()
        try:
            return play_once(attempt, store, call="")
        except RaftmonError as error:  # one unavailable system does not end the comparison
            return not_set_up(str(error), attempt_began_s)

    for attempt, result in play_all(plan_attempts(), jobs, play, say=lambda _text: None):
        yield _make_table_row(attempt, result, round_number=attempt.seed - seed)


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
