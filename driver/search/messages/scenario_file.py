"""Formats the steps of a schedule as a scenario file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from raftmon.driver.scenarios.scenario import BEYOND_TCP, as_name, in_short, scenario_source
from raftmon.driver.search.engine.subject import Subject
from raftmon.driver.search.messages.executor import ScheduleResult
from raftmon.driver.search.messages.systems import searched_system
from raftmon.setup.plugins.registry import seen_from


def format_scenario(schedule: ScheduleResult, sentence: str, subject: Subject, origin: str, folder: Path) -> str:
    """Return the text of a scenario file in ``folder``. ``sentence`` is what it shows, and ``origin`` its docstring."""
    needs = f"{len(schedule.steps)} steps in this order"
    if schedule.beyond_tcp:
        needs = f"{BEYOND_TCP}: {schedule.beyond_tcp}; {needs}"

    fields: dict[str, Any] = {
        "name": as_name(f"{subject.name}-schedule"),
        "system": seen_from(folder, subject.system),
        "title": "an order of messages",
        "seen": in_short(sentence),
        "needs": needs,
    }
    if subject.affected:
        fields["affected"] = (subject.affected,)
    if subject.codecs:
        fields["codecs"] = tuple(seen_from(folder, codec) for codec in subject.codecs)
    if options := {**searched_system(subject.system, subject.codecs).options, **subject.options}:
        fields["options"] = options

    data = ['STEPS = """', *_format_steps(schedule), '"""']
    return scenario_source(origin, fields.items(), ["return play_steps(stage, STEPS)"], "play_steps", data)


def _format_steps(schedule: ScheduleResult) -> list[str]:
    """Return a line for each step, with its effect as a comment."""
    width = max(map(len, schedule.steps), default=0)
    pairs = zip(schedule.steps, schedule.trace, strict=True)
    return [f"{step:<{width}}  # {effect}".rstrip(" #") for step, effect in pairs]
