"""Repeats a step that depends on a race in a server, and reports every repetition at the end of the session.

This module is a pytest plugin. Repetitions go through a file, because tests run in workers and forked sandboxes.
"""

import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftmon.driver.testing.lifecycle.sandboxed import REPEATED_ATTEMPT

_LOG_VARIABLE = "RAFTMON_TEST_RETRIES"


def attempts(most: int, reason: str) -> Iterator[int]:
    """Yield 0, 1, ... up to ``most`` times. Each attempt after the first is reported with ``reason``."""
    for attempt in range(most):
        if attempt:
            record_retry(f"attempt {attempt + 1} of {most}: {reason}")
        yield attempt


def record_retry(reason: str, test_id: str = "") -> None:
    """Report that a test, by default the running one, had to repeat something."""
    test_id = test_id or os.environ["PYTEST_CURRENT_TEST"].removesuffix(" (call)")
    with open(os.environ[_LOG_VARIABLE], "a") as log:
        log.write(f"{test_id}: {reason}\n")


def record_retries_in(output: str) -> None:
    """Report the attempts that ``raftmon test`` repeated, from its output with ``--verbose``."""
    for line in re.findall(r"attempt \d+ was repeated: .*", output):
        record_retry(line)


def pytest_configure(config):
    if hasattr(config, "workerinput"):  # a worker of pytest-xdist inherits the variable
        return
    folder = tempfile.TemporaryDirectory(prefix="pytest-retries-")
    config.add_cleanup(folder.cleanup)
    log = Path(folder.name, "log")
    log.touch()

    patch = pytest.MonkeyPatch()
    patch.setenv(_LOG_VARIABLE, str(log))
    config.add_cleanup(patch.undo)


def pytest_runtest_logreport(report):
    """Report the attempts that raftmon's plugin repeated for ``pytest.mark.cluster(attempts=...)``."""
    if "PYTEST_XDIST_WORKER" in os.environ:  # the controller gets the same report
        return
    for name, reason in report.user_properties:
        if name == REPEATED_ATTEMPT:
            record_retry(reason, report.nodeid)


def pytest_terminal_summary(terminalreporter):
    if retries := Path(os.environ[_LOG_VARIABLE]).read_text().splitlines():
        terminalreporter.section(f"retries: {len(retries)}")
        for line in retries:
            terminalreporter.line(line)
