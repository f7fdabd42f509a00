"""Reaches pytest's writer of the JUnit file, which has no public interface."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest


def find_junit_writer(config: pytest.Config) -> Any:
    """Return pytest's writer of the JUnit file, or None if no such file is written."""
    from _pytest.junitxml import xml_key

    return config.stash.get(xml_key, None)


def add_failed_case(config: pytest.Config, suite: str, name: str, text: str) -> None:
    """Add a failure that belongs to no test to the JUnit file, if one is written."""
    if (writer := find_junit_writer(config)) is not None:
        report = partial(pytest.TestReport, f"{suite}::{name}", (suite, None, name), {})
        writer.pytest_runtest_logreport(report("failed", text, "call"))
        writer.pytest_runtest_logreport(report("passed", None, "teardown"))
