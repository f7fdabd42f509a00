"""Checks a recorded history with the checkers and limits that the caller chooses."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec import structs

from raftmon.driver.analysis.verdict.history import choose_checkers, select_recorded_keys
from raftmon.driver.checkers.assumptions import Assumptions
from raftmon.driver.checkers.base import TEST_NAME, Checker, Result, combine
from raftmon.driver.checkers.runner import MEMORY_MB, TIMEOUT_S, check_safely
from raftmon.driver.checkers.selection import chosen_checkers
from raftmon.driver.checkers.supported_operations import PerKey, explaining
from raftmon.driver.histories.history import History
from raftmon.driver.storage.recording import Recording

if TYPE_CHECKING:
    from raftmon.driver.analysis.results import conclusions


@dataclass(frozen=True, slots=True)
class CheckConfig:
    """How to check a history. Without ``checkers``, the history selects them. The limits apply to each checker."""

    checkers: Sequence[str] = ()
    level: str | None = None
    per_key: bool = False
    explain: bool = False
    timeout_s: float = TIMEOUT_S
    memory_mb: float = MEMORY_MB
    trusted: bool = False


@dataclass(frozen=True, slots=True)
class HistoryCheck:
    """The selected checkers, and the results on the history and on the other files of its run."""

    checkers: Sequence[Checker]
    results: list[Result]


def check_history(
    recording: Recording,
    config: CheckConfig,
    show_progress: Callable[[str], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
) -> HistoryCheck:
    """Check a history, and the other files of its run. Each checker runs inside ``show_progress(its name)``."""

    def run_checker(checker: Checker, operations: History) -> Result:
        if config.per_key and not isinstance(checker, Assumptions):
            checker = PerKey(checker)
        if config.explain:
            checker = explaining(checker, config.timeout_s)
        with show_progress(checker.name):
            return check_safely(checker, operations, config.timeout_s, config.memory_mb)

    if not recording.has_folder:  # the other checks would have no file to read, and are slow to import
        checkers = _select_checkers(recording, config)
        return HistoryCheck(checkers, [run_checker(checker, recording.history) for checker in checkers])

    from raftmon.driver.analysis.verdict.checks import Kind, run_checks
    from raftmon.driver.analysis.verdict.run_problems import leave_out_damaged_facts

    damage = leave_out_damaged_facts(recording)
    checkers = _select_checkers(recording, config)
    if config.checkers:  # they replace all checks of the data, and no exemption of a test overrules the user
        from raftmon.driver.analysis.verdict.explanations import ABOUT_NODES

        history = select_recorded_keys(recording)
        results = [run_checker(checker, history) for checker in checkers]
        results += run_checks(recording, (), only=(Kind.RUN, Kind.APPLICATION, *ABOUT_NODES)).results
    else:
        results = run_checks(recording, checkers, run_checker=run_checker).results
    return HistoryCheck(checkers, results + damage)


def _select_checkers(recording: Recording, config: CheckConfig) -> list[Checker]:
    if config.checkers:
        return [
            Assumptions(recording=recording),
            *chosen_checkers(config.checkers, select_recorded_keys(recording), level=config.level),
        ]
    return choose_checkers(recording, level=config.level, trusted=config.trusted)


def check_run_problems(recording: Recording) -> list[Result]:
    """Return what can be said about a run without a history: the outcome of its test, and its own problems."""
    from raftmon.driver.analysis.results import conclusions
    from raftmon.driver.analysis.verdict.checks import run_checks
    from raftmon.driver.analysis.verdict.run_problems import leave_out_damaged_facts

    damage = leave_out_damaged_facts(recording)
    return run_checks(recording, (), only=(TEST_NAME, conclusions.RUN)).results + damage


def conclude_again(recording: Recording, results: Sequence[Result]) -> list[conclusions.Conclusion]:
    """Return the lines of the verdict of a run that was checked again. What it measured is taken from its results."""
    from raftmon.driver.analysis.results import conclusions

    stored = recording.results
    checkers = {name: row for name, row in stored.checkers.items() if name == conclusions.AVAILABILITY}
    checkers |= {result.checker: result.to_row() for result in results}
    # The run's problems are among the results (``check_run``).
    stored = structs.replace(stored, valid=combine(results), checkers=checkers, reasons=[], error=None)
    return conclusions.list_conclusions(stored, recording)
