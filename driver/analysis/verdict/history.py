"""Gives a recording's history to the checkers of its workload."""

from __future__ import annotations

from collections.abc import Callable

from raftmon.driver.checkers.base import Checker, Result
from raftmon.driver.checkers.selection import checkers_for
from raftmon.driver.histories.history import History
from raftmon.driver.storage.recording import Recording

RunChecker = Callable[[Checker, History], Result]
"""``check_safely``, or the same with other limits."""


def choose_checkers(
    recording: Recording, workload: str | None = None, *, level: str | None = None, trusted: bool = False
) -> list[Checker]:
    """Return the checkers for a recording's history: those of its own workload, unless another one is given.

    Raises InputError if the history cannot be read, or if the run names a Python file and is not ``trusted``.
    """
    test = recording.results.test
    if test is not None and not test.is_checked:
        return []  # there may be no history
    history = select_recorded_keys(recording)
    return checkers_for(workload or get_workload(recording), history, level=level, trusted=trusted, recording=recording)


def get_workload(recording: Recording) -> str:
    """Return the name of a run's workload. It is empty for a history from elsewhere, whose checkers are guessed."""
    return recording.settings.workload if recording.settings.system and not has_only_traffic(recording) else ""


def has_only_traffic(recording: Recording) -> bool:
    """Whether this is the recording of an attached monitor, without any operation of clients."""
    return recording.is_attached and not len(recording.history)


def check_history(checker: Checker, run_checker: RunChecker, recording: Recording) -> list[Result]:
    """Return the result of one checker."""
    return [run_checker(checker, select_recorded_keys(recording))]


def select_recorded_keys(recording: Recording) -> History:
    """Return the part of the history that has all writes of its keys, as every checker assumes."""
    history = recording.history
    keys = {*recording.facts.unrecorded_keys, *recording.facts.doubtful_keys}
    if not keys:
        return history

    from raftmon.driver.checkers.wire.checker import same_text

    return history.with_operations(operation for operation in history if same_text(operation.key) not in keys)
