"""Runs the steps of a schedule in a scenario file: ``from raftmon.scenario import play_steps``."""

from __future__ import annotations

from collections.abc import Iterable

from raftmon.adapters.hooks import has_local_reads
from raftmon.driver.analysis.results.wire import new_violations
from raftmon.driver.histories.event_writer import EventWriter
from raftmon.driver.histories.operation import LAST_READS, Outcome
from raftmon.driver.scenarios.stage import Stage
from raftmon.driver.search.messages.executor import Player, Recorded, ScheduleResult, held_to_wire
from raftmon.driver.search.messages.steps import checked
from raftmon.driver.search.messages.systems import searched_system

_TRIES = 3
"""Maximum number of attempts. A node's own timer may disturb an attempt."""


def play_steps(stage: Stage, steps: str | Iterable[str]) -> str | None:
    """Run the steps of a schedule, up to three times. Return the first violation, or None."""
    for played in played_steps(stage, steps, _TRIES):
        if played.wrong is not None:
            return played.wrong
    return None


def played_steps(stage: Stage, steps: str | Iterable[str], times: int) -> Iterable[ScheduleResult]:
    """Run the steps ``times`` times, each on its own key, and yield the results. Operations enter the history."""
    row = searched_system(stage.inner.system, stage.inner.options.codecs)
    listed = checked(steps, stage.nodes)
    network = row.take(stage.inner)
    player = Player(network, local_reads=has_local_reads(stage.inner.adapter))
    broken = new_violations(stage.inner.folder.path)
    history = EventWriter(stage.inner.folder.history)
    try:
        for number in range(times):
            played = held_to_wire(player.play(Recorded(listed)), broken)
            write_played(history, played, number * 1000)
            yield played
    finally:
        history.close()
        player.close()
        network.close()


def write_played(history: EventWriter, played: ScheduleResult, first: int) -> None:
    """Write each operation as a separate process, numbered from ``first``. Last reads have their own numbers."""
    for last, operations in ((False, played.asked), (True, played.ends)):
        begin = LAST_READS.start + first if last else first
        for process, one in enumerate(operations, begin):
            asked = one.value if one.f == "write" else None
            history.put(one.call_ns, process, "invoke", one.f, one.key, asked, {"node": one.node, "host": "search"})
            if one.return_ns is not None:
                more = {} if one.outcome is Outcome.OK else {"error": "refused"}
                history.put(one.return_ns, process, one.outcome.value, one.f, one.key, one.value, more)
    history.flush()
