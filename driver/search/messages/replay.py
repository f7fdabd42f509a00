"""Repeats the steps of a scenario file, for ``raftmon replay FILE.py`` and ``raftmon shrink FILE.py``."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from raftmon.driver.scenarios.loader import load_scenario
from raftmon.driver.search.messages.pool import search_apart
from raftmon.driver.search.messages.systems import Subject
from raftmon.setup.errors import InputError


@dataclass(frozen=True, slots=True)
class Again:
    """The result of running steps ``of`` times on ``subject``.

    ``shown`` runs had a violation, first ``sentence``. ``same`` counts the runs in which every step had the usual
    effect, and ``differs`` describes how another one differed. ``found`` is the finding if the steps were shortened.
    """

    subject: Subject
    shown: int
    of: int
    same: int
    sentence: str | None
    differs: str | None
    found: dict[str, Any] | None

    def to_json(self) -> dict[str, Any]:
        """Return the fields for ``--json``."""
        counted = {name: getattr(self, name) for name in self.__slots__ if name != "subject"}
        return {"system": self.subject.system, "server": self.subject.server, **counted}


class ScenarioSteps(NamedTuple):
    """The steps of a scenario file, and the system on which they run."""

    subject: Subject
    steps: list[str]


def steps_of(file: str) -> ScenarioSteps:
    """Return the steps of a scenario file. Raises InputError if it has none."""
    loaded = load_scenario(file)
    steps = loaded.data.get("STEPS")
    if not isinstance(steps, str):
        raise InputError(f"{file} has no STEPS of a schedule: raftmon reproduce plays it")
    scenario = loaded.scenario
    subject = Subject(scenario.system, loaded.server(loaded.affected), dict(scenario.options), scenario.codecs)
    return ScenarioSteps(subject, steps.splitlines())


def steps_again(file: str, store: Path, say: Callable[[str], None], *, times: int = 10, shrink_s: float = 0.0) -> Again:
    """Run a file's steps ``times`` times on the first version that it names. Raises InputError if it has no steps."""
    subject, steps = steps_of(file)
    order = {**subject.order(), "seed": 1, "steps": steps, "times": times, "shrink_s": shrink_s}
    result = search_apart(order, store, f"search-{subject.name}", say)
    played = result["played"]
    traces = [list(zip(one["steps"], one["trace"], strict=True)) for one in played]
    usual = max(traces, key=traces.count)
    other = next((trace for trace in traces if trace != usual), None)
    wrong = [one["wrong"] for one in played if one["wrong"] is not None]
    return Again(
        subject,
        len(wrong),
        len(played),
        traces.count(usual),
        wrong[0] if wrong else None,
        None if other is None else _difference(usual, other),
        result["found"][0] if result["found"] else None,
    )


def _difference(usual: list[tuple[str, str]], other: list[tuple[str, str]]) -> str:
    for number, (one, two) in enumerate(zip(usual, other, strict=False), 1):
        if one != two:
            return f"step {number}, {one[0]}: {one[1] or 'nothing'}; else, {two[0]}: {two[1] or 'nothing'}"
    return f"{len(usual)} steps, else {len(other)}"
