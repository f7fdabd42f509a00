"""Makes one attempt, inside its own sandbox. A worker imports this module once, and forks for each attempt."""

from __future__ import annotations

from raftmon.driver.scenarios.execution import ScenarioExecution
from raftmon.driver.scenarios.experiments.program import ExperimentExecution
from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult


def handle_request(request: AttemptRequest) -> AttemptResult:
    """Make the attempt, and return its result."""
    if request.experiment is None:
        return ScenarioExecution(load_scenario(request.where), request).run()
    return ExperimentExecution(request.experiment, request).run()
