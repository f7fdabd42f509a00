"""A pytest plugin for ``raftmon test``: runs the open tests of an ``OutcomeFolder``, and records what each reaches."""

from __future__ import annotations

import os
import shutil
from collections import defaultdict
from itertools import pairwise
from pathlib import Path

import pytest

from raftmon.driver.testing.reporting.reports import summarize
from raftmon.driver.testing.selection import share_sandbox
from tests.mutants.real.outcomes import FOLDER_VARIABLE, Outcome, OutcomeFolder


def _name(test: pytest.Item) -> str:
    return f"{test.path.stem}::{test.name}"


class OutcomeRecorder:
    """Gives the nodes of each cluster their own folder for the marks of reached bugs."""

    def __init__(self, folder: OutcomeFolder) -> None:
        self._folder = folder
        self._tests: dict[str, pytest.Item] = {}
        self._first_on_cluster: dict[pytest.Item, pytest.Item] = {}
        self._reports: dict[str, list[pytest.TestReport]] = defaultdict(list)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        """Keep only the open tests. Without a plan, all collected tests become the plan."""
        if items and self._folder.read_plan() is None:
            self._folder.plan([_name(test) for test in items])
        open_tests = self._folder.list_open_tests() or []
        items[:] = [test for test in items if _name(test) in open_tests]

        self._tests = {test.nodeid: test for test in items}
        self._first_on_cluster = {test: test for test in items}
        for previous, test in pairwise(items):
            if share_sandbox(previous, test):
                self._first_on_cluster[test] = self._first_on_cluster[previous]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Set the environment of the test's process, which its nodes inherit."""
        marks = self._find_marks(item)
        if self._first_on_cluster[item] is item:
            shutil.rmtree(marks, ignore_errors=True)  # of an earlier attempt
        marks.mkdir(parents=True, exist_ok=True)
        os.environ["SEEDED_REACHED"] = str(marks)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Collect the reports of a test's last attempt."""
        self._reports[report.nodeid].append(report)

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        """Record a test's outcome."""
        if reports := self._reports.pop(nodeid, None):  # the test's own process has none
            test = self._tests[nodeid]
            summary = summarize(reports)
            reached = sorted(mark.name for mark in self._find_marks(test).glob("*"))
            self._folder.add(Outcome(_name(test), summary.ending, reached, "\n".join(summary.messages)))

    def _find_marks(self, test: pytest.Item) -> Path:
        return self._folder.path / "reached" / _name(self._first_on_cluster[test]).replace("/", "-")


def pytest_configure(config: pytest.Config) -> None:
    """Register the recorder."""
    config.pluginmanager.register(OutcomeRecorder(OutcomeFolder(Path(os.environ[FOLDER_VARIABLE]))))
