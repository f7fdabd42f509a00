"""Makes one attempt, inside its own sandbox. A worker imports this module once, and forks for each attempt."""

from __future__ import annotations

import importlib

from raftmon.driver.scenarios.execution import ScenarioExecution
from raftmon.driver.scenarios.experiments.program import ExperimentExecution
from raftmon.driver.scenarios.loader import load_scenario, scenarios
from raftmon.driver.scenarios.records import AttemptRequest, AttemptResult


def preload_modules() -> None:
    """Import what every attempt needs, and would otherwise import anew."""
    for module in ("structlog", "raftmon.setup.network.namespaces"):
        importlib.import_module(module)
    scenarios()


def handle_request(request: AttemptRequest) -> AttemptResult:
    """Make the attempt, and return its result."""
    if request.experiment is None:
        return ScenarioExecution(load_scenario(request.where), request).run()
    return ExperimentExecution(request.experiment, request).run()
