"""Follows the rules of the command line through a session. They are in every cluster, and one match in any suffices."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest

from raftmon.driver.testing.reporting.junit import add_failed_case

# A process runs one test at a time, and the plugin takes the outcomes after each of its phases.
_outcomes: dict[str, str] = {}


def record_rule_outcomes(outcomes: Mapping[str, str]) -> None:
    """Add to the running test's result for each rule why it has had no effect, or else an empty text."""
    _outcomes.update(outcomes)


def take_rule_outcomes() -> dict[str, str]:
    """Return the outcomes since the last call."""
    outcomes = dict(_outcomes)
    _outcomes.clear()
    return outcomes


class SessionRules:
    """A pytest plugin that lets a session fail if a rule of its command line has had no effect in all of its tests."""

    def __init__(self) -> None:
        self._outcomes: dict[str, str] = {}

    def describe_unmet(self) -> list[str]:
        """Return a line for each rule that has had no effect so far."""
        return list(self._describe_by_rule().values())

    def _describe_by_rule(self) -> dict[str, str]:
        return {
            rule: f"not set up: in every test, the rule '{rule}' {clause}. Correct it, or mark it as optional"
            for rule, clause in self._outcomes.items()
            if clause
        }

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Collect the outcomes of a test's phase, which may have run in another process."""
        for rule, clause in getattr(report, "raftmon", {}).get("rule_outcomes", {}).items():
            self._outcomes[rule] = self._outcomes.get(rule, clause) and clause

    @pytest.hookimpl(tryfirst=True)  # before the JUnit file is written
    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        """Change the exit status, and add a failed case to the JUnit file for each rule that has had no effect."""
        if hasattr(session.config, "workerinput"):  # a worker of pytest-xdist has seen only some of the tests
            return
        unmet = self._describe_by_rule()
        if unmet and session.exitstatus == pytest.ExitCode.OK:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        for rule, line in unmet.items():
            add_failed_case(session.config, "rules", f"the rule '{rule}' matches in a test", line)

    def pytest_terminal_summary(self, terminalreporter: Any) -> None:
        """Print the rules that have had no effect."""
        for line in self.describe_unmet():
            terminalreporter.write_line(line, red=True)


SESSION_RULES = pytest.StashKey[SessionRules]()
"""In the stash of the configuration: the registered plugin."""
