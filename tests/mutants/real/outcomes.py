"""Keeps how each test of ``raftmon test all`` ended with one bug on, or with none, so that a measurement resumes."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from raftmon.driver.testing.outcomes import Ending

FOLDER_VARIABLE = "SEEDED_OUTCOMES"


@dataclass(frozen=True)
class Outcome:
    """How a test ended, and why. ``reached`` are the bugs, on or off, that its cluster had reached by then."""

    test: str
    ending: Ending
    reached: Sequence[str] = ()
    message: str = ""


def write_json(path: Path, value: object) -> None:
    """Write a file so that an interruption leaves no part of it."""
    draft = path.with_suffix(".new")
    draft.write_text(json.dumps(value, indent=2) + "\n")
    draft.replace(path)


class OutcomeFolder:
    """The files that the benchmark shares with its pytest plugin: the tests to run, and their outcomes."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._plan = path / "plan.json"
        self._outcomes = path / "outcomes"
        self._outcomes.mkdir(parents=True, exist_ok=True)

    def plan(self, tests: Sequence[str]) -> None:
        """Record which tests are to be run."""
        write_json(self._plan, tests)

    def read_plan(self) -> list[str] | None:
        """Return the tests that are to be run, or None if they are not known yet."""
        return json.loads(self._plan.read_text()) if self._plan.exists() else None

    def add(self, outcome: Outcome) -> None:
        """Record the outcome of a test."""
        write_json(self._outcomes / f"{quote(outcome.test, safe='')}.json", dataclasses.asdict(outcome))

    def read_outcomes(self) -> list[Outcome]:
        """Return the outcomes so far."""
        records = [json.loads(path.read_text()) for path in sorted(self._outcomes.glob("*.json"))]
        return [Outcome(**fields | {"ending": Ending(fields["ending"])}) for fields in records]

    def list_open_tests(self) -> list[str] | None:
        """Return the planned tests that have no outcome, or None if there is no plan yet."""
        plan = self.read_plan()
        ended = {outcome.test for outcome in self.read_outcomes()}
        return None if plan is None else [test for test in plan if test not in ended]
