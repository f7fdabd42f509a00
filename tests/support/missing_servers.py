"""A pytest plugin that skips the tests of servers which the setup could not fetch on this machine.

Tests do not declare their servers, and often ask for them in a child process. So raftmon logs each request for a
missing server, and a test that fails after such a request is skipped. The plugin does nothing if the setup fetched all
servers, or with ``CI=true``.
"""

import json
import os
import re
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from raftmon.setup.binaries.servers import MISSING_LOG_VARIABLE
from tests.tools.fetch_servers import get_record_path

_REFUSAL = re.compile(rf"([\w@.-]+) is not installed, and {MISSING_LOG_VARIABLE}")
_SKIPPED = "Skipped: this machine lacks "


def pytest_configure(config):
    if os.environ.get("CI") == "true" or not get_record_path().exists():
        return
    if reasons := json.loads(get_record_path().read_text()):
        folder = tempfile.TemporaryDirectory(prefix="pytest-missing-")
        config.add_cleanup(folder.cleanup)
        config.pluginmanager.register(MissingServers(reasons, Path(folder.name, "requests")))


class MissingServers:
    """Turns the failures that a missing server caused into skips, and lists these servers at the end."""

    def __init__(self, reasons, log):
        self._reasons = reasons
        self._log = log
        self._skips = Counter()
        log.touch()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        self._log.write_text("")
        with pytest.MonkeyPatch.context() as patch:
            if item.get_closest_marker("servers"):
                patch.setenv(MISSING_LOG_VARIABLE, str(self._log))
            return (yield)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_logreport(self, report):
        # A fixture that several tests share asks only once, and pytest repeats its error.
        if report.failed and (missing := self._log.read_text().split() + _REFUSAL.findall(report.longreprtext)):
            report.outcome = "skipped"
            report.longrepr = (report.location[0], (report.location[1] or 0) + 1, _SKIPPED + missing[0])

        if isinstance(report.longrepr, tuple) and report.longrepr[2].startswith(_SKIPPED):
            self._skips[report.longrepr[2].removeprefix(_SKIPPED)] += 1
        return (yield)

    def pytest_terminal_summary(self, terminalreporter):
        if self._skips:
            terminalreporter.section("servers that this machine lacks")
        for spec, count in sorted(self._skips.items()):
            reason = self._reasons.get(spec, f"`raftmon servers install {spec}` fetches it")
            terminalreporter.line(f"{spec}, {count} skipped: {reason}")
