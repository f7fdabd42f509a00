"""The process of ``raftmon test``: pytest with several sandboxes at a time, and raftmon's output and exit status.

Usage: ``python -m raftmon.driver.testing.script_session JOBS INVOCATION PYTEST-ARGUMENT...``
"""

from __future__ import annotations

import contextlib
import io
import select
import sys
import time
from collections import deque
from collections.abc import Sequence
from pathlib import Path

import pytest
from _pytest._io import TerminalWriter

from raftmon.adapters.hooks import hooks
from raftmon.adapters.registry import SYSTEMS, system, with_server
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.escaping import neutral
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing.cluster_slot import INVOCATION
from raftmon.driver.testing.kept_runs import keep_for_good, remove_replaceable
from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.outcomes import HARMLESS, Ending
from raftmon.driver.testing.reports import Summary, gravest, summarize
from raftmon.driver.testing.sandboxed import SandboxRunner, publish
from raftmon.driver.testing.script_output import (
    format_names,
    format_test,
    format_totals,
    keyword_of,
    script_of,
    title_of,
)
from raftmon.driver.testing.selection import share_sandbox
from raftmon.setup.errors import EXIT_INTERNAL, EXIT_INVALID, EXIT_UNKNOWN, EXIT_USAGE, EXIT_VALID, RaftmonError
from raftmon.setup.network.firewall import import_iptc
from raftmon.setup.process.sandbox_init import EXIT_INTERRUPTED

_EXIT_STATUS = {
    Ending.OK: EXIT_VALID,
    Ending.NOT_APPLICABLE: EXIT_VALID,
    Ending.FAILED: EXIT_INVALID,
    Ending.NOT_SET_UP: EXIT_UNKNOWN,
    Ending.UNKNOWN: EXIT_UNKNOWN,
    Ending.BAD_INPUT: EXIT_USAGE,
    Ending.ERROR: EXIT_INTERNAL,
}
_CLEAN_UP_S = 3.0
"""How long interrupted tests may take to end."""
_HOPELESS_ERRORS = 3
"""If this many tests have ended, all with an error, the system does not start. The other tests are not run."""


def _group_by_sandbox(tests: Sequence[pytest.Item]) -> deque[deque[pytest.Item]]:
    groups: deque[deque[pytest.Item]] = deque()
    for test in tests:
        if not groups or not share_sandbox(groups[-1][-1], test):
            groups.append(deque())
        groups[-1].append(test)
    return groups


def _import_libraries(test: pytest.Item) -> None:
    """Import python-iptables and a built-in system's client library once, instead of in the process of each test."""
    with contextlib.suppress(RaftmonError):  # the firewall has another backend
        import_iptc()

    options = cluster_options(test)
    name = options["system"]
    if name in SYSTEMS:
        with contextlib.suppress(RaftmonError, ImportError):  # the tests report it
            hooks(system(name, with_server(name, options["server"], {}))).client_class()


def _say(line: str) -> None:
    print(neutral(line), flush=True)


class ScriptSession:
    """A pytest plugin that runs ``jobs`` tests at a time, and prints their lines in the order of the scripts."""

    def __init__(self, jobs: int, invocation: str) -> None:
        self.pytest_output = io.StringIO()
        self.exit_status: int | None = None
        self._jobs = jobs
        self._invocation = invocation
        self._running: dict[SandboxRunner, deque[pytest.Item]] = {}
        self._summaries: dict[pytest.Item, Summary] = {}
        self._unprinted: deque[pytest.Item] = deque()
        self._heading = ""

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Hold back pytest's own output. It is shown only if pytest itself fails."""
        if (reporter := session.config.pluginmanager.get_plugin("terminalreporter")) is not None:
            reporter._tw = TerminalWriter(self.pytest_output)

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        """Let ``-k`` match the words of a test's title."""
        item.extra_keyword_matches.add(keyword_of(item))

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Record an interruption by the user. pytest reports errors of the collection in the same way."""
        if excinfo.type is KeyboardInterrupt:
            self.exit_status = EXIT_INTERRUPTED

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Run all tests. If there are none, or if they could not be collected, pytest's own loop reports that."""
        if session.testsfailed or not session.items:
            return None
        if session.config.getoption("collectonly"):
            for line in format_names(session.items):
                _say(line)
            self.exit_status = EXIT_VALID
            return True

        began_s = time.monotonic()
        session.config.stash[INVOCATION] = self._invocation
        for line in remove_replaceable(Path(session.config.getoption("raftmon_store"))).describe():
            _say(line)
        self._unprinted.extend(session.items)
        _import_libraries(session.items[0])
        try:
            self._run_all(session)
        except Exception:  # Ctrl-C reaches the tests by itself
            for runner in self._running:
                runner.interrupt()
            raise
        finally:
            due_s = time.monotonic() + _CLEAN_UP_S
            for runner in self._running:
                runner.abandon(due_s - time.monotonic())
            for test in self._unprinted:
                if test in self._summaries:
                    self._print_test(test)

        endings = [summary.ending for summary in self._summaries.values()]
        _say("\n" + format_totals(endings, len(session.items) - len(endings), time.monotonic() - began_s))
        self._choose_latest_run(session.items)
        self.exit_status = _EXIT_STATUS[gravest(endings)]
        return True

    def _run_all(self, session: pytest.Session) -> None:
        waiting = _group_by_sandbox(session.items)
        running = self._running

        def begin_next(runner: SandboxRunner, group: deque[pytest.Item]) -> None:
            test = group.popleft()
            runner.begin(test, group[0] if group else None)
            running[runner] = group

        while True:
            while waiting and len(running) < self._jobs and not self._should_stop(session):
                begin_next(SandboxRunner(), waiting.popleft())
            if not running:
                return

            select.select(list(running), [], [], min(runner.seconds_left for runner in running))
            for runner in list(running):
                if (reports := runner.advance()) is None:
                    continue
                self._record(runner, reports)
                group = running.pop(runner)
                if group and not self._should_stop(session):
                    begin_next(runner, group)

    def _should_stop(self, session: pytest.Session) -> bool:
        endings = [summary.ending for summary in self._summaries.values()]
        if session.config.getoption("maxfail") and Ending.FAILED in endings:
            return True
        return len(endings) >= _HOPELESS_ERRORS and set(endings) <= {Ending.ERROR, Ending.BAD_INPUT}

    def _record(self, runner: SandboxRunner, reports: Sequence[pytest.TestReport]) -> None:
        test = runner.item
        test.ihook.pytest_runtest_logstart(nodeid=test.nodeid, location=test.location)
        publish(test, reports)

        summary = self._summaries[test] = summarize(reports)
        summary.earlier_attempts = runner.earlier_attempts
        if summary.run and summary.ending not in HARMLESS:  # the user is told to look at it
            keep_for_good(RunFolder(Path(summary.run)))
        while self._unprinted and self._unprinted[0] in self._summaries:
            self._print_test(self._unprinted.popleft())

    def _print_test(self, test: pytest.Item) -> None:
        script = script_of(test)
        if script != self._heading:
            self._heading = script
            _say(script)

        width = max(len(title_of(other)) for other in test.session.items if script_of(other) == script)
        for line in format_test(test, self._summaries[test], width):
            _say(line)

    def _choose_latest_run(self, tests: Sequence[pytest.Item]) -> None:
        """Let commands read the run of the first test that did not pass, or else that of the last test."""
        summaries = [self._summaries[test] for test in tests if test in self._summaries]
        summaries = [summary for summary in summaries if summary.run and summary.ending is not Ending.NOT_APPLICABLE]
        if not summaries:
            return

        worst = gravest([summary.ending for summary in summaries])
        runs = [summary.run for summary in summaries if summary.ending is worst]
        run = runs[-1] if worst is Ending.OK else runs[0]
        folder = RunFolder(Path(run))
        with contextlib.suppress(RaftmonError):
            write_report(folder.path)
        folder.make_latest()
        folder.hand_over()
        _say(f"latest run, for raftmon messages and timeline: {run}")


def main(arguments: Sequence[str]) -> int:
    """Run the tests, and return raftmon's exit status, or pytest's if no test was selected."""
    session = ScriptSession(int(arguments[0]), arguments[1])
    status = pytest.main(list(arguments[2:]), plugins=[session])
    if session.exit_status is not None:
        return session.exit_status
    if status == pytest.ExitCode.NO_TESTS_COLLECTED:
        return int(status)
    if status == pytest.ExitCode.USAGE_ERROR:
        return EXIT_USAGE
    print(session.pytest_output.getvalue(), file=sys.stderr)
    return EXIT_INTERNAL


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
