"""The process to which ``runner.play_once`` sends attempts. Each attempt gets its own sandbox."""

from __future__ import annotations

import importlib
from collections.abc import Mapping
from typing import Any

from raftmon.driver.scenarios.execution import ScenarioExecution
from raftmon.driver.scenarios.experiments.program import ExperimentExecution
from raftmon.driver.scenarios.loader import load_scenario, scenarios
from raftmon.driver.scenarios.records import AttemptRequest
from raftmon.driver.trials.worker_process import worker_for_each


def handle_request(message: Mapping[str, Any]) -> dict[str, Any]:
    """Execute an ``AttemptRequest``, and return its ``AttemptResult``. Both are JSON objects."""
    request = AttemptRequest.from_json(message)
    if request.experiment is None:
        execution = ScenarioExecution(load_scenario(request.where), request)
    else:
        execution = ExperimentExecution(request.experiment, request)
    return dict(execution.run())


if __name__ == "__main__":
    # Every attempt needs these modules, so they are imported once, before the forks.
    for module in ("structlog", "raftmon.setup.network.namespaces"):
        importlib.import_module(module)
    scenarios()
    raise SystemExit(worker_for_each(handle_request))
