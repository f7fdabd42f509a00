"""The interface for scenario files: ``from raftmon.scenario import Scenario, CouldNotSetUp`` (docs/scenarios.md)."""

from __future__ import annotations

from raftmon.driver.scenarios.scenario import CouldNotSetUp, Scenario
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.tools.search.api.scenario_file import play_program, without
from raftmon.driver.tools.search.messages.scenario_file import play_steps

__all__ = ["CouldNotSetUp", "Scenario", "Stage", "play_program", "play_steps", "without"]
