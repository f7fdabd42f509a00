"""The process of ``raftmon test``: pytest with several sandboxes at a time, and raftmon's output and exit status.

Usage: ``python -m raftmon.driver.testing.command.script_session JOBS[-MOST] INVOCATION PYTEST-ARGUMENT...``
"""

from __future__ import annotations

import contextlib
import gc
import io
import os
import select
import shlex
import signal
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence
from importlib.metadata import entry_points
from pathlib import Path

import orjson
import pytest
from _pytest._io import TerminalWriter

import raftmon.driver.testing.lifecycle.cluster_slot  # noqa: F401 (or the fork of every test would import it)
from raftmon.adapters.options import system_option
from raftmon.driver.analysis.report.report import write_report
from raftmon.driver.run.interruption import SIGNALS, redirect_unread, was_interrupted
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.run_folder import RunFolder
from raftmon.driver.testing import scripts
from raftmon.driver.testing.command.pacing import Pace
from raftmon.driver.testing.command.preloading import preload_for
from raftmon.driver.testing.command.script_answer import format_answer, format_replaced, identify_server
from raftmon.driver.testing.command.script_screen import ScriptScreen
from raftmon.driver.testing.lifecycle.sandboxed import SandboxRunner, publish
from raftmon.driver.testing.options import INVOCATION, cluster_options
from raftmon.driver.testing.outcomes import HARMLESS, Ending
from raftmon.driver.testing.reporting.kept_runs import keep_for_good, remove_replaceable
from raftmon.driver.testing.reporting.reports import Summary, gravest, summarize
from raftmon.driver.testing.reporting.script_output import (
    EarlierFindings,
    OutputLine,
    build_json_row,
    feature_controlled_by,
    format_names,
    format_plan,
    format_progress,
    format_repetitions,
    format_test,
    format_totals,
    keyword_of,
    replace_titles,
    script_of,
    title_of,
)
from raftmon.driver.testing.reporting.session_rules import SESSION_RULES
from raftmon.driver.testing.selection import share_sandbox
from raftmon.setup.errors import (
    EXIT_BROKEN_PIPE,
    EXIT_INTERNAL,
    EXIT_INVALID,
    EXIT_UNKNOWN,
    EXIT_USAGE,
    EXIT_VALID,
    RaftmonError,
)
from raftmon.setup.process.sandbox_init import EXIT_INTERRUPTED

_EXIT_STATUS = {
    Ending.OK: EXIT_VALID,
    Ending.NOT_APPLICABLE: EXIT_VALID,
    Ending.KNOWN_BUG: EXIT_VALID,
    Ending.FAILED: EXIT_INVALID,
    Ending.NOT_SET_UP: EXIT_UNKNOWN,
    Ending.UNKNOWN: EXIT_UNKNOWN,
    Ending.BAD_INPUT: EXIT_USAGE,
    Ending.ERROR: EXIT_INTERNAL,
}
_REFRESH_S = 0.5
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


def _is_long(test: pytest.Item) -> bool:
    return test.get_closest_marker("raftmon_long") is not None


def _handle_signals(handler: Callable[[int, object], None]) -> None:
    for number in SIGNALS:
        if signal.getsignal(number) is not signal.SIG_IGN:  # nohup
            signal.signal(number, handler)


def _interrupt_once(_number: int, _frame: object) -> None:
    """Handle a signal. It may arrive twice, for the group and from the parent, and must not stop the cleaning up."""
    _handle_signals(lambda _number, _frame: None)
    was_interrupted.set()
    raise KeyboardInterrupt


class ScriptSession:
    """A pytest plugin that runs ``jobs`` to ``most_jobs`` tests at a time, and prints their lines in order."""

    def __init__(self, jobs: int, invocation: str, most_jobs: int = 0) -> None:
        self.pytest_output = io.StringIO()
        self.exit_status: int | None = None
        self._jobs = jobs
        self._most_jobs = max(jobs, most_jobs)
        self._invocation = invocation
        self._running: dict[SandboxRunner, deque[pytest.Item]] = {}
        self._summaries: dict[pytest.Item, Summary] = {}
        self._unprinted: deque[pytest.Item] = deque()
        self._controls: dict[str, pytest.Item] = {}
        self._findings = EarlierFindings()
        self._heading = ""
        self._screen = ScriptScreen()
        self._began_s = time.monotonic()

    def pytest_addoption(self, parser: pytest.Parser) -> None:
        """Add the options that only ``raftmon test`` gives."""
        parser.addoption("--only", action="append", default=[], help="run only the tests with exactly these names")
        parser.addoption("--rounds", type=int, default=1, help="the user's --repeat")
        parser.addoption("--has-default-timeout", action="store_true", help="the user has given no --test-timeout")
        parser.addoption("--append-json", type=Path, help="append a line with a JSON list of the tests to this file")

    def pytest_configure(self, config: pytest.Config) -> None:
        """Select the scripts as modules if their path has a bracket, which pytest would take for parameters."""
        folder = Path(scripts.__file__).parent
        if "[" in str(folder):
            config.option.pyargs = True
            for index, path in enumerate(map(Path, config.args)):
                if path.parent == folder:
                    config.args[index] = f"{scripts.__name__}.{path.stem}"

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionstart(self, session: pytest.Session) -> None:
        """Hold back pytest's own output. It is shown only if pytest itself fails."""
        if (reporter := session.config.pluginmanager.get_plugin("terminalreporter")) is not None:
            reporter._tw = TerminalWriter(self.pytest_output)

    def pytest_itemcollected(self, item: pytest.Item) -> None:
        """Let ``-k`` match the words of a test's title."""
        item.extra_keyword_matches.add(keyword_of(item))

    @pytest.hookimpl(tryfirst=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        """Let ``-k`` take titles, and apply ``--only``."""
        config.option.keyword = replace_titles(config.option.keyword, items)
        names = config.getoption("only")
        if not names:
            return
        if unknown := sorted(set(names) - set(map(keyword_of, items))):
            raise pytest.UsageError(f"no test of the script is called {unknown[0]!r}: --list prints the names")
        config.hook.pytest_deselected(items=[test for test in items if keyword_of(test) not in names])
        items[:] = [test for test in items if keyword_of(test) in names]

    def pytest_deselected(self, items: Sequence[pytest.Item]) -> None:
        """Remember the controls that ``-k`` has left out. One runs after all if a test of its feature fails."""
        self._controls |= {feature: test for test in items if (feature := feature_controlled_by(test))}

    def pytest_keyboard_interrupt(self, excinfo: pytest.ExceptionInfo[BaseException]) -> None:
        """Record an interruption by the user. pytest reports errors of the collection in the same way."""
        if excinfo.type is KeyboardInterrupt:
            self.exit_status = EXIT_INTERRUPTED

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Run all tests. If there are none, or if they could not be collected, pytest's own loop reports that."""
        if session.testsfailed or not session.items:
            return None
        try:
            if session.config.getoption("collectonly"):
                self._screen.print_rows(map(OutputLine, format_names(session.items)))
                self.exit_status = EXIT_VALID
            else:
                self._run_and_report(session)
        except BrokenPipeError:  # raftmon test | head
            redirect_unread(sys.stdout.fileno())
            sys.stdout.flush()  # or Python would report a failed flush at its exit
            if self.exit_status is None:
                self.exit_status = EXIT_VALID if session.config.getoption("collectonly") else EXIT_BROKEN_PIPE
        if (path := session.config.getoption("append_json")) is not None:
            with path.open("ab") as file:
                file.write(
                    orjson.dumps([build_json_row(test, self._summaries.get(test)) for test in session.items]) + b"\n"
                )
        gc.freeze()  # pytest ends with several full collections, although no test has run in this process
        return True

    def _run_and_report(self, session: pytest.Session) -> None:
        config = session.config
        config.stash[INVOCATION] = self._invocation
        system_name = config.getoption("raftmon_server") or config.getoption("raftmon_system")
        sandboxes = len(_group_by_sandbox(session.items))
        jobs, most_jobs = min(self._jobs, sandboxes), min(self._most_jobs, sandboxes)
        self._screen.print_line(format_plan(session.items, system_name, jobs, most_jobs))
        self._screen.print_rows(map(OutputLine, remove_replaceable(Path(config.getoption("raftmon_store"))).describe()))

        self._unprinted.extend(session.items)
        try:
            preload_for(session.items[0])
            self._run_all(session)
        except KeyboardInterrupt:
            self.exit_status = EXIT_INTERRUPTED
        finally:
            for runner in self._running:
                runner.interrupt()

        self._screen.show_progress("")
        endings = self._endings()
        if self.exit_status is None:
            self.exit_status = _EXIT_STATUS[gravest(endings)]
            if set(endings) == {Ending.NOT_APPLICABLE}:  # nothing was tested
                self.exit_status = EXIT_UNKNOWN

        for test in self._unprinted:
            if test in self._summaries:
                self._print_test(test)
        self._screen.print_line("")
        self._print_answer(session)
        if unmet_rules := config.stash[SESSION_RULES].describe_unmet():
            self._screen.print_rows(map(OutputLine, unmet_rules))
            self.exit_status = self.exit_status or EXIT_UNKNOWN
        if repetitions := format_repetitions(self._summaries):
            self._screen.print_line(repetitions)
        seconds = time.monotonic() - self._began_s
        self._screen.print_line(format_totals(endings, len(session.items) - len(endings), seconds))
        if latest := self._choose_latest_run(session.items):
            self._screen.print_line(f"latest run, for raftmon messages and timeline: {latest}")

    def _print_answer(self, session: pytest.Session) -> None:
        options = cluster_options(session.items[0])
        given = dict(map(system_option, session.config.getoption("raftmon_system_option")))
        server = identify_server(options["system"], options["server"], given)
        summaries = {test: self._summaries[test] for test in session.items if test in self._summaries}
        applicable = [test for test, summary in summaries.items() if summary.ending is not Ending.NOT_APPLICABLE]
        self._screen.print_rows(map(OutputLine, format_replaced(applicable)))
        is_selection = bool(session.config.option.keyword or session.config.option.only)
        self._screen.print_rows(format_answer(summaries, server, is_selection=is_selection))

    def _endings(self) -> list[Ending]:
        return [summary.ending for summary in self._summaries.values()]

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        """Wait for the interrupted tests. The results and the JUnit file come first, because time is short."""
        due_s = time.monotonic() + _CLEAN_UP_S
        for runner in self._running:
            runner.abandon(due_s - time.monotonic())

    def _show_progress(self, session: pytest.Session) -> None:
        titles = []
        for runner in self._running:
            attempt = len(runner.earlier_attempts) + 1
            titles.append(title_of(runner.item) + (f" (attempt {attempt})" if attempt > 1 else ""))
        seconds = time.monotonic() - self._began_s
        self._screen.show_progress(format_progress(self._endings(), len(session.items), titles, seconds))

    def _run_all(self, session: pytest.Session) -> None:
        groups = _group_by_sandbox(session.items)
        # Long tests wait beside the others. One at a time, they would only delay the first lines.
        is_parallel = self._most_jobs > 1
        waiting = deque(sorted(groups, key=lambda group: not (is_parallel and _is_long(group[0]))))
        running = self._running
        pace = Pace(self._jobs, self._most_jobs)

        def begin_next(runner: SandboxRunner, group: deque[pytest.Item]) -> None:
            test = group.popleft()
            runner.begin(test, group[0] if group else None)
            running[runner] = group

        while True:
            while waiting and not self._should_stop(session):
                is_repeating = any(runner.earlier_attempts for runner in running)
                if not pace.admit(waiting[0][0], [runner.item for runner in running], is_repeating=is_repeating):
                    break
                begin_next(SandboxRunner(), waiting.popleft())
            if not running:
                return

            self._show_progress(session)
            select.select(list(running), [], [], min(_REFRESH_S, *(runner.seconds_left for runner in running)))
            for runner in list(running):
                reports = runner.advance()
                while runner.notices:
                    self._screen.print_line(f"{title_of(runner.item)}: {runner.notices.pop(0)}")
                if reports is None:
                    continue
                group = running.pop(runner)
                self._record(runner, reports)
                waiting.extendleft(deque([control]) for control in self._add_controls(session, runner.item))
                self._print_finished()
                if group and not self._should_stop(session):
                    begin_next(runner, group)
                else:
                    runner.close()

    def _should_stop(self, session: pytest.Session) -> bool:
        endings = self._endings()
        if session.config.getoption("maxfail") and Ending.FAILED in endings:
            return True
        return len(endings) >= _HOPELESS_ERRORS and all(
            summary.is_unformed or summary.ending in (Ending.ERROR, Ending.BAD_INPUT)
            for summary in self._summaries.values()
        )

    def _record(self, runner: SandboxRunner, reports: Sequence[pytest.TestReport]) -> None:
        test = runner.item
        test.ihook.pytest_runtest_logstart(nodeid=test.nodeid, location=test.location)
        publish(test, reports)

        summary = self._summaries[test] = summarize(reports)
        summary.earlier_attempts = runner.earlier_attempts
        if summary.run and summary.ending not in HARMLESS:  # the user is told to look at it
            keep_for_good(RunFolder(Path(summary.run)))

    def _add_controls(self, session: pytest.Session, test: pytest.Item) -> list[pytest.Item]:
        """Add and return the controls that tell whether a test's failure needs its event. They are printed first."""
        features = [sighting.feature for sighting in self._summaries[test].sightings if not sighting.bug]
        if self._should_stop(session):
            return []
        controls = [self._controls.pop(feature) for feature in features if feature in self._controls]
        for control in controls:
            first = next(other for other in self._unprinted if script_of(other) == script_of(control))
            self._unprinted.insert(self._unprinted.index(first), control)
            session.items.insert(session.items.index(first), control)
        return controls

    def _print_finished(self) -> None:
        while self._unprinted and self._unprinted[0] in self._summaries:
            self._print_test(self._unprinted.popleft())

    def _print_test(self, test: pytest.Item) -> None:
        script = script_of(test)
        if script != self._heading:
            self._heading = script
            self._screen.print_line(script)

        width = max(len(title_of(other)) for other in test.session.items if script_of(other) == script)
        summary = self._summaries[test]
        verbose = test.config.getoption("verbose") > 0
        reference = self._findings.refer(test, summary)
        self._screen.print_rows(format_test(test, summary, width, verbose=verbose, reference=reference))

    def _choose_latest_run(self, tests: Sequence[pytest.Item]) -> str:
        """Let commands read the run of the first test that did not pass, or else that of the last test. Return it."""
        summaries = [self._summaries[test] for test in tests if test in self._summaries]
        summaries = [summary for summary in summaries if summary.run and summary.ending is not Ending.NOT_APPLICABLE]
        if not summaries:
            return ""

        worst = gravest([summary.ending for summary in summaries])
        runs = [summary.run for summary in summaries if summary.ending is worst]
        run = runs[-1] if worst is Ending.OK else runs[0]
        folder = RunFolder(Path(run))
        if self.exit_status != EXIT_INTERRUPTED:
            with contextlib.suppress(RaftmonError):
                write_report(Recording(folder))
        folder.make_latest()
        folder.hand_over()
        return run


def _block_other_plugins() -> list[str]:
    """Return the options that keep pytest from importing the environment's plugins, unless the user configures it."""
    names = [plugin.name for plugin in entry_points(group="pytest11") if plugin.name != "raftmon"]
    if os.environ.get("PYTEST_ADDOPTS"):
        names = [name for name in names if name.startswith("xdist")]  # the session distributes the tests itself
    return [f"-pno:{name}" for name in names]


class _ForeignOptionFilter:
    """A plugin that ignores the unknown options of PYTEST_ADDOPTS. They are meant for the user's own project."""

    def pytest_load_initial_conftests(self, parser: pytest.Parser, args: list[str]) -> None:
        words = shlex.split(os.environ.get("PYTEST_ADDOPTS", ""))  # pytest has put them at the beginning of ``args``
        _, unknown = parser.parse_known_and_unknown_args(words)
        kept = []
        is_known = False
        for word in words:
            if word.startswith("-"):  # the other words are its values
                is_known = word not in unknown
            if is_known:
                kept.append(word)
        args[: len(words)] = kept


def main(arguments: Sequence[str]) -> int:
    """Run the tests, and return raftmon's exit status, or pytest's if no test was selected."""
    _handle_signals(_interrupt_once)
    jobs, _, most_jobs = arguments[0].partition("-")
    session = ScriptSession(int(jobs), arguments[1], int(most_jobs or 0))
    os.environ.pop("PYTEST_DISABLE_PLUGIN_AUTOLOAD", None)  # the scripts need raftmon's plugin
    try:
        status = pytest.main([*_block_other_plugins(), *arguments[2:]], plugins=[session, _ForeignOptionFilter()])
    except KeyboardInterrupt:  # pytest handles it only during its session, not while it starts or ends
        return EXIT_INTERRUPTED
    signal.signal(signal.SIGINT, signal.SIG_IGN)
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
