"""Stores with a run how its test ended, also if the test's own process could not."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path

import pytest

from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.analysis.verdict.outcome_of_test import add_test
from raftmon.driver.storage.node_data import tidy
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import Results, TestRow
from raftmon.driver.storage.results_writer import save_results
from raftmon.driver.storage.run_folder import FACTS, RunFolder
from raftmon.driver.testing.outcomes import Ending
from raftmon.driver.testing.reporting.kept_runs import keep_for_good
from raftmon.driver.testing.reporting.reports import OwnOutcome, Summary, gravest
from raftmon.driver.testing.reporting.script_output import name_test, statement_of, title_of
from raftmon.setup.errors import RaftmonError

_INTROSPECTION = re.compile(r" \+ +(where|and) .* object at 0x")
"""A line in which pytest explains a failed assertion by the address of an object."""


def make_test_row(
    test: pytest.Item | pytest.Module, own: OwnOutcome, ending: Ending, checked: TestRow | None
) -> TestRow:
    """Return the record of a test. ``checked`` is what its run's verdict has of it, or None without a verdict."""
    finding, *evidence = own.message.splitlines() or [""]
    return TestRow(
        name=test.name,
        title=name_test(test),
        outcome=ending.value,
        own_outcome=own.ending.value,
        rule=title_of(test) if isinstance(test, pytest.Function) and own.breaks_rule else "",
        statement=statement_of(test),
        finding=finding,
        evidence=[line for line in evidence if not _INTROSPECTION.match(line)],
        is_checked=checked is not None and checked.is_checked,
        left_out=checked.left_out if checked else [],
    )


def save_outcome(folder: RunFolder, results: Results, test: TestRow, *, with_report: bool) -> None:
    """Save a run's results with the outcome of its test."""
    save_results(folder, add_test(results, test))
    (folder.path / FACTS).unlink(missing_ok=True)  # else ``raftmon check`` would judge the run again
    if with_report:
        with contextlib.suppress(RaftmonError):
            write_report(Recording(folder))


def complete_run(run: Path, test: pytest.Item, summary: Summary, *, was_broken_off: bool) -> None:
    """Store the outcome of a test that did not pass, unless its run has that or a graver one, or goes on.

    A run lacks it if the cluster did not start, if the sandbox ``was_broken_off``, or if a later teardown failed.
    """
    folder = RunFolder(run)
    if not folder.is_run:  # it was removed, because the test had passed until then
        return
    recording = Recording(folder)
    results = recording.results
    stored = results.test
    if stored is not None and gravest([Ending(stored.outcome), summary.ending]) == stored.outcome:
        return
    if not recording.has_results and not was_broken_off:  # the module's next test uses the cluster
        return

    keep_for_good(folder)
    if not recording.has_results:
        folder.withdraw()
        tidy(folder, valid=False, keep=True)
        results = Results(error=summary.messages[-1].partition("\n")[0])
    save_outcome(folder, results, make_test_row(test, summary.decisive, summary.ending, stored), with_report=True)
    folder.hand_over()


def close_interrupted_run(run: Path, test: pytest.Item) -> None:
    """Store that a test was interrupted, and free the space that its nodes had preallocated."""
    folder = RunFolder(run)
    if not folder.is_run or Recording(folder).has_results:
        return
    tidy(folder, valid=False, keep=True)
    own = OwnOutcome(Ending.UNKNOWN, "it was interrupted")
    save_outcome(folder, Results(), make_test_row(test, own, own.ending, None), with_report=False)
    folder.hand_over()
