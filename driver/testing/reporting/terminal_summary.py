"""Completes what pytest prints at the end of a session. Its JUnit file has been written, and keeps whole lines."""

from __future__ import annotations

from typing import Any

from raftmon.driver.escaping import neutral
from raftmon.driver.testing.outcomes import Ending
from raftmon.driver.wrapping import terminal_columns, wrap_text


def wrap_failures(reporter: Any) -> None:
    """Break the long lines of raftmon's messages and sections in the reports of failed tests."""
    columns = terminal_columns()
    for report in (*reporter.getreports("failed"), *reporter.getreports("error")):
        if not hasattr(report, "raftmon"):
            continue
        if isinstance(report.longrepr, str):
            report.longrepr = wrap_text(report.longrepr, columns)
        report.sections = [
            (title, wrap_text(text, columns) if title.startswith("raftmon") else text)
            for title, text in report.sections
        ]


def print_known_bugs(reporter: Any) -> None:
    """Print why raftmon has made tests expected failures. They have no marker that would say it."""
    reports = reporter.getreports("xfailed")
    known = [report for report in reports if getattr(report, "raftmon", {}).get("ending") == Ending.KNOWN_BUG]
    if not known or reporter.hasopt("x"):  # pytest has then printed the same
        return

    reporter.write_sep("=", "known bugs of the server")
    for report in known:
        text = neutral(f"{report.nodeid}: {report.raftmon['message']}")
        reporter.write_line(wrap_text(text, terminal_columns()))
