"""The scenario file of a schedule: its text, and ``play_steps``, which that text calls."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.analysis.verdict.invariants import new_violations
from raftmon.driver.escaping import in_short
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.scenarios.scenario import BEYOND_TCP, as_name, scenario_source
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.testing.stepping.controlled_network import PendingOperation
from raftmon.driver.testing.stepping.executor import RecordedSteps, ScheduleExecutor, ScheduleResult, check_wire
from raftmon.driver.testing.stepping.steps import parse_steps
from raftmon.driver.tools.search.engine.subject import Subject
from raftmon.driver.tools.search.messages.systems import searched_system
from raftmon.setup.plugins.registry import seen_from

_TRIES = 3
"""Maximum number of attempts. A node's own timer may disturb an attempt."""
_PROCESSES_PER_RUN = 1000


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
        "peers": subject.peers,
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


def play_steps(stage: Stage, steps: str | Iterable[str]) -> str | None:
    """Run the steps of a schedule, up to three times. Return the first violation, or None."""
    for result in repeat_steps(stage, steps, _TRIES):
        if result.wrong is not None:
            return result.wrong
    return None


def repeat_steps(stage: Stage, steps: str | Iterable[str], times: int) -> Iterable[ScheduleResult]:
    """Run the steps ``times`` times, each on its own key, and yield the results. Operations enter the history."""
    system = searched_system(stage.inner.system, stage.inner.codecs)
    parsed_steps = parse_steps(steps, stage.nodes)
    network = system.take(stage.inner)
    executor = ScheduleExecutor(network, local_reads=has_local_reads(stage.inner.adapter))
    read_new_violations = new_violations(stage.inner.folder.path)
    history = EventWriter(stage.inner.folder.history)

    try:
        for number in range(times):
            result = check_wire(executor.play(RecordedSteps(parsed_steps)), read_new_violations)
            write_history(history, result, number * _PROCESSES_PER_RUN)
            yield result
    finally:
        history.close()
        executor.close()
        network.close()


def write_history(history: EventWriter, played: ScheduleResult, first: int) -> None:
    """Write each operation as a separate process, numbered from ``first``. Last reads have their own numbers."""
    for process, operation in enumerate(played.asked, first):
        _write_operation(history, operation, process)
    for process, read in enumerate(played.ends, LAST_READS.start + first):
        _write_operation(history, read, process)
    history.flush()


def _write_operation(history: EventWriter, operation: PendingOperation, process: int) -> None:
    """Write an operation's invocation, and its completion if it has one."""
    argument = operation.value if operation.f == "write" else None
    origin = {"node": operation.node, "host": "search"}
    history.put(operation.call_ns, process, "invoke", operation.f, operation.key, argument, origin)

    if operation.return_ns is not None:
        outcome = operation.outcome
        error = {} if outcome is Outcome.OK else {"error": "refused"}
        history.put(operation.return_ns, process, outcome.value, operation.f, operation.key, operation.value, error)
