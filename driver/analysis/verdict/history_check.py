"""Checks a recorded history with the checkers and limits that the caller chooses."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from msgspec import structs

from raftmon.driver.analysis.applications.verdict import check_applications
from raftmon.driver.analysis.results.conclusions import (
    AVAILABILITY,
    RUN,
    Conclusion,
    list_conclusions,
    list_run_problems,
)
from raftmon.driver.analysis.results.rule_outcomes import EXPERIMENT
from raftmon.driver.analysis.verdict.final_reads import ABOUT_NODES, kept_last_reads, read_kept_results
from raftmon.driver.analysis.verdict.outcome_of_test import counts_in_test, result_of_test, select_results
from raftmon.driver.analysis.verdict.stores import stores_result
from raftmon.driver.analysis.verdict.unrecorded_keys import drop_unrecorded_keys
from raftmon.driver.analysis.verdict.wire import wire_results
from raftmon.driver.checkers.assumptions import Assumptions
from raftmon.driver.checkers.base import Checker, Result, Valid, combine
from raftmon.driver.checkers.run_config import read_run_config
from raftmon.driver.checkers.runner import MEMORY_MB, TIMEOUT_S, check_safely
from raftmon.driver.checkers.selection import checkers_for, chosen_checkers
from raftmon.driver.checkers.supported_operations import PerKey, explaining
from raftmon.driver.histories.history import History
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder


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
    """The selected checkers, their results, and the results on the other files of the history's run."""

    checkers: Sequence[Checker]
    history_results: list[Result]
    run_results: list[Result]


def check_history(
    history: History,
    config: CheckConfig,
    show_progress: Callable[[str], contextlib.AbstractContextManager[object]] = contextlib.nullcontext,
) -> HistoryCheck:
    """Check a recorded history. Each checker runs inside ``show_progress(its name)``."""
    history = drop_unrecorded_keys(history)
    settings = read_run_config(history).settings
    workload = settings.workload if settings.system else ""
    if config.checkers:
        checkers = [Assumptions(), *chosen_checkers(config.checkers, history, level=config.level)]
    else:
        checkers = checkers_for(workload, history, level=config.level, trusted=config.trusted)

    test = None if history.meta.folder is None else Recording.open(history.meta.folder).results.test
    if not config.checkers:
        checkers = [selected for selected in checkers if counts_in_test(selected.name, test)]

    results = []
    for selected in checkers:
        if config.per_key and not isinstance(selected, Assumptions):
            selected = PerKey(selected)
        if config.explain:
            selected = explaining(selected, config.timeout_s)
        with show_progress(selected.name):
            results.append(check_safely(selected, history, config.timeout_s, config.memory_mb))

    return HistoryCheck(checkers, results, _check_run_files(history, workload, config))


def check_run_problems(folder: RunFolder) -> list[Result]:
    """Return what only the run could see: the outcome of its test, and an *unknown* result if it had a problem."""
    stored = Recording(folder).results
    results = [result_of_test(stored.test)] if stored.test else []
    problems = list_run_problems(stored)
    if not problems and folder.awaits_verdict:
        problems = ["the run's judging is not finished, so its recovery was not checked"]
    if problems:
        results.append(Result(Valid.UNKNOWN, RUN, f"unknown: {'; '.join(problems)}"))
    return results


def conclude_again(folder: RunFolder, results: Sequence[Result]) -> list[Conclusion]:
    """Return the lines of the verdict of a run that was checked again. What it measured is taken from its results."""
    stored = Recording(folder).results
    checkers = {name: row for name, row in stored.checkers.items() if name == AVAILABILITY}
    checkers |= {result.checker: result.to_row() for result in results}
    # The run's problems are among the results (``check_run_problems``).
    stored = structs.replace(stored, valid=combine(results), checkers=checkers, reasons=[], error=None)
    return list_conclusions(stored, folder)


def _check_run_files(history: History, workload: str, config: CheckConfig) -> list[Result]:
    """Return the results on what a run recorded besides its history. Empty if the history is not a run's."""
    if history.meta.folder is None:
        return []

    folder = RunFolder(history.meta.folder)
    results = [
        *kept_last_reads(folder, history),
        *read_kept_results(folder, ABOUT_NODES),
        *read_kept_results(folder, [EXPERIMENT]),
    ]
    results += check_applications(Recording(folder))
    if not config.checkers:
        results += wire_results(folder, history, workload)
        results += stores_result(folder, list(read_run_config(history).nodes))
    return select_results(results, Recording(folder).results.test) + check_run_problems(folder)
