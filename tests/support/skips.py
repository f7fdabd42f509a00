"""A pytest plugin that ends a session with the tests that could not run, counted by reason and named by file.

With ``CI=true``, a cluster test of ``make test`` fails instead of being skipped.
"""

import os
import textwrap
from collections import Counter, defaultdict

import pytest

from tests.support.tiers import NEED_NAMESPACES

_MAX_FILES = 8


def _get_reason(report) -> str:
    _path, _line, reason = report.longrepr
    return reason.removeprefix("Skipped: ")


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    report = yield
    is_required = any(map(item.get_closest_marker, NEED_NAMESPACES)) and not item.get_closest_marker("extended")
    if report.skipped and not hasattr(report, "wasxfail") and is_required and os.environ.get("CI") == "true":
        report.longrepr = f"CI=true allows no skipped cluster test: {_get_reason(report)}"
        report.outcome = "failed"
    return report


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter):
    skipped = terminalreporter.stats.get("skipped", [])
    if not skipped:
        return
    files_by_reason = defaultdict(Counter)
    for report in skipped:
        files_by_reason[_get_reason(report)][report.nodeid.partition("::")[0]] += 1

    terminalreporter.section(f"could not run here: {len(skipped)}")
    for reason, files in sorted(files_by_reason.items(), key=lambda pair: -pair[1].total()):
        terminalreporter.line(textwrap.fill(f"{files.total():5}  {reason}", 79, subsequent_indent=" " * 7))
        for path, count in files.most_common(_MAX_FILES):
            terminalreporter.line(f"         {path} ({count})")
        if len(files) > _MAX_FILES:
            terminalreporter.line(f"         and {len(files) - _MAX_FILES} more files; ARGS=-rs names every test")
