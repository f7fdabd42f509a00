"""Runs tests in forked processes, each in its own sandbox, receives what they report, and keeps their deadlines."""

from __future__ import annotations

import contextlib
import gc
import json
import math
import os
import re
import select
import signal
import sys
import threading
import time
import warnings
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from raftmon.driver.testing.deadlines import find_timeout_s
from raftmon.driver.testing.lifecycle.relay import DUMP_STACKS, END, RelayKind, run_test, serve
from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.outcomes import HARMLESS, UNDECIDED
from raftmon.driver.testing.reporting.junit import find_junit_writer
from raftmon.driver.testing.reporting.reports import SEED, complete_reports, fail_by_repetition, fold_reports, summarize
from raftmon.driver.testing.selection import uses_fixture
from raftmon.setup.errors import InputError
from raftmon.setup.process import sandbox, sandbox_init
from raftmon.setup.process.python_child import end_with_parent, fork, how_it_ended
from raftmon.setup.util import syscalls

NO_SERVER = pytest.StashKey[str]()
"""The reason why a test's server is not available."""
_PRELOADED = (
    "structlog",
    "numpy.ma",
    "multiprocessing.connection",
    "encodings.idna",
    "raftmon.driver.storage.faults",
    "raftmon.driver.storage.monitor_config",
    "raftmon.driver.storage.older_runs.counters",
    "raftmon.driver.storage.older_runs.events",
    "raftmon.driver.storage.older_runs.faults",
    "raftmon.monitor.message_rules.spliced",
    "raftmon.setup.network.namespaces",
    "raftmon.driver.testing.lifecycle.cluster_slot",
    "raftmon.driver.testing.clients.clients_fixture",
)
"""Modules for tests with a cluster. They are imported once, instead of in the process of each test."""
_STORES = pytest.StashKey[set[str]]()
"""The stores that this session has used."""
_GRACE_S = 5.0
"""How long a sandbox may take to write its stacks, to leave an interrupted test, or to disappear when it is killed."""
_QUIET_S = 0.2
_ABORTED = 128 + signal.SIGABRT
_LONGEST_WAIT_S = 3600.0
_PYTEST_FRAME = re.compile(r'  File "[^"]*/(_pytest|pluggy)/')


REPEATED_ATTEMPT = "repeated attempt"
"""The name of a test's property that says why one of its attempts was repeated."""


def run_here(item: pytest.Item, next_item: pytest.Item | None) -> list[Any]:
    """Run a test in this process, and return its reports."""
    reports: list[Any] = []
    run_test(item, next_item, reports.append)
    fold_reports(reports)
    return reports


def publish(item: pytest.Item, reports: Sequence[Any]) -> None:
    """Pass the reports of a finished test to pytest's plugins."""
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)


def _prepare(item: pytest.Item) -> int:
    """Install a test's server, because a sandbox has no network. Return how often the test may be attempted."""
    if not uses_fixture(item, "cluster"):
        return 1

    from raftmon.driver.testing.lifecycle.start import fetch_server
    from raftmon.driver.testing.reporting.kept_runs import compact_abandoned
    from raftmon.setup.binaries.libfuse import provide_libfuse

    for module in _PRELOADED:
        import_module(module)
    if uses_fixture(item, "_steering"):
        import_module("raftmon.driver.testing.steering.fixture")
    try:
        options = cluster_options(item)
    except InputError:  # the fixture reports it
        return 1
    item.stash[SEED] = str(options["seed"])
    stores = item.session.stash.setdefault(_STORES, set())
    if (store := str(options["store"])) not in stores:
        stores.add(store)
        sandbox.keep_visible(Path(store))
        compact_abandoned(Path(store))
    item.stash[NO_SERVER] = fetch_server(str(options["system"]), options["server"])
    if options.get("disks"):
        provide_libfuse()
    return int(options["attempts"])


@dataclass(slots=True)
class _Attempt:
    """What is known of one attempt at a test. It is overdue ``timeout_s`` after ``timed_from_s`` (time.monotonic)."""

    timeout_s: float | None
    timed_from_s: float = field(default_factory=time.monotonic)
    began_s: float = field(default_factory=time.monotonic)
    reports: list[Any] = field(default_factory=list)
    run: Path | None = None
    is_done: bool = False


class SandboxRunner:
    """Runs one test at a time. A test that ends undecided is attempted again in a new sandbox.

    ``earlier_attempts`` has the reason for each repetition of the current test.
    """

    def __init__(self) -> None:
        self.earlier_attempts: list[str] = []
        self.notices: list[str] = []  # why the test is waiting; whoever shows them removes them
        self._attempts = 1
        self._failed_requests: list[str] = []  # of each attempt; empty texts for other endings
        self._process: _SandboxProcess | None = None
        self._following: pytest.Item | None = None
        self._timeout_s: float | None = None
        self._attempt = _Attempt(None)
        self.item: pytest.Item

    def begin(self, item: pytest.Item, following: pytest.Item | None) -> None:
        """Start a test. ``following`` is the next test if it shares this test's sandbox."""
        self.item = item
        self._following = following
        self._attempts = _prepare(item)
        self._timeout_s = None
        with contextlib.suppress(InputError):  # the test's setup reports it
            self._timeout_s = find_timeout_s(item)
        self.earlier_attempts = []
        self._failed_requests = []
        self._begin_attempt()

    def _begin_attempt(self) -> None:
        self._process = self._process or _SandboxProcess(self.item.session)
        self._attempt = _Attempt(self._timeout_s)
        self._process.send(self.item, self._following, self._timeout_s)

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when there is work for ``advance``."""
        assert self._process is not None
        return self._process.messages

    @property
    def seconds_left(self) -> float:
        """How long the caller may wait for ``fileno`` before it has to call ``advance``."""
        attempt = self._attempt
        due_s = math.inf if attempt.timeout_s is None else attempt.timed_from_s + attempt.timeout_s
        return min(max(0.0, due_s - time.monotonic()), _LONGEST_WAIT_S)

    def finish(self) -> list[Any]:
        """Wait for the end of the test's last attempt, and return its reports."""
        try:
            while (reports := self.advance()) is None:
                self._await_message()
        except BaseException:
            self.abandon(_GRACE_S)
            raise
        return reports

    def _await_message(self) -> None:
        """Wait for the test or its deadline. Only meanwhile is SIGTERM handled, so that no fork inherits that."""
        is_main_thread = threading.current_thread() is threading.main_thread()
        with contextlib.ExitStack() as stack:
            if is_main_thread and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
                signal.signal(signal.SIGTERM, self._terminate)
                stack.callback(signal.signal, signal.SIGTERM, signal.SIG_DFL)
            select.select([self], [], [], self.seconds_left)

    def _terminate(self, number: int, _frame: object) -> None:
        """Free the space that the test's nodes have preallocated, and then let the signal end pytest."""
        signal.signal(number, signal.SIG_DFL)
        try:
            self.abandon(0)
        finally:
            signal.raise_signal(number)
        os._exit(128 + number)  # the first process of a container survives its own signal

    def close(self) -> None:
        """End the sandbox that was kept for a next test, which stops and judges its shared cluster."""
        if self._process is not None:
            self._process.end()
            self._process = None

    def interrupt(self) -> None:
        """Interrupt the current test, as Ctrl-C does."""
        if self._process is not None:
            self._process.signal(signal.SIGINT)

    def abandon(self, grace_s: float) -> None:
        """End the current test without a result. If it was interrupted, it has ``grace_s`` to clean up."""
        if self._process is not None:
            self._process.end_within(grace_s)
            self._process = None
        if self._attempt.run is not None and not self._attempt.is_done:
            from raftmon.driver.testing.reporting.stored_outcome import close_interrupted_run

            close_interrupted_run(self._attempt.run, self.item)

    def advance(self) -> list[Any] | None:
        """Handle what the test has sent, and keep its deadline. Return its reports, or None if it goes on."""
        process = self._process
        assert process is not None
        attempt = self._attempt
        for kind, value in process.receive():
            self._handle(kind, value)

        if not attempt.is_done:
            if not process.is_silent_for_good and self.seconds_left > 0:
                return None
            self._break_off(process)
        fold_reports(attempt.reports)

        summary = summarize(attempt.reports)
        is_repeated = summary.ending in UNDECIDED and len(self.earlier_attempts) + 1 < self._attempts
        is_repeated &= not (summary.is_unformed or summary.lacks_fuse)
        self._failed_requests.append(summary.failed_request)
        if summary.ending in UNDECIDED and not is_repeated and self._has_always_failed_alike():
            fail_by_repetition(attempt.reports, len(self._failed_requests))
            summary = summarize(attempt.reports)
        if not attempt.is_done or is_repeated or self._following is None:
            process.end()
            self._process = None
        if attempt.run is not None and summary.decisive.ending not in HARMLESS:
            from raftmon.driver.testing.reporting.stored_outcome import complete_run

            complete_run(attempt.run, self.item, summary, was_broken_off=not attempt.is_done)
        if not is_repeated:
            # JUnit files take a test's properties from its last report.
            attempt.reports[-1].user_properties += [(REPEATED_ATTEMPT, reason) for reason in self.earlier_attempts]
            return attempt.reports

        self.earlier_attempts.append("\n".join(summary.messages).partition("\n")[0])
        self._begin_attempt()
        return None

    def _has_always_failed_alike(self) -> bool:
        first, *later = self._failed_requests
        return bool(first) and set(later) == {first}

    def _handle(self, kind: RelayKind, value: Any) -> None:
        attempt = self._attempt
        config = self.item.config
        match kind:
            case RelayKind.REPORT:
                attempt.reports.append(_parse_report(config, value))
            case RelayKind.RUN:
                attempt.run = Path(value)
            case RelayKind.NOTICE:
                self.notices.append(value)
            case RelayKind.WARNING:
                _record_warning(self.item, *value)
            case RelayKind.TIMER if self._timeout_s is None:
                attempt.timeout_s = value
                attempt.timed_from_s = time.monotonic()
            # Once, though each fork runs the session's fixtures.
            case RelayKind.SUITE_PROPERTY if tuple(value) not in find_junit_writer(config).global_properties:
                find_junit_writer(config).add_global_property(*value)
            case RelayKind.XML_ATTRIBUTE:
                find_junit_writer(config).node_reporter(self.item.nodeid).add_attribute(*value)
            case RelayKind.EXIT:
                pytest.exit(*value)
            case RelayKind.DONE:
                attempt.is_done = True
                session = self.item.session
                session.shouldstop = session.shouldstop or value[0]
                session.shouldfail = session.shouldfail or value[1]

    def _break_off(self, process: _SandboxProcess) -> None:
        """End a sandbox that is overdue or has died, and complete the reports of its test."""
        attempt = self._attempt
        if process.is_silent_for_good:
            process.end_within(_GRACE_S)
            message = f"the sandbox of this test {how_it_ended(process.status or 0)} before it reported"
            if process.status == _ABORTED and "grpc" in sys.modules:
                message += "; gRPC does that if an earlier test has left a channel or a server open: close those"
        else:
            stacks = process.read_stacks()
            process.end_within(0.0)
            message = f"the test did not end within {attempt.timeout_s:g} s, so its processes were killed\n{stacks}"

        seconds = time.monotonic() - attempt.began_s
        complete_reports(attempt.reports, self.item, message, attempt.run, seconds)


def _parse_report(config: pytest.Config, data: dict[str, Any]) -> Any:
    subtest = data.get("_subtest.context")
    report = config.hook.pytest_report_from_serializable(config=config, data=data)
    if isinstance(report.longrepr, list):  # a skip's (path, line, reason), for which pytest needs a tuple
        report.longrepr = tuple(report.longrepr)
    if subtest:
        report.context.kwargs.update(subtest["kwargs"])  # pytest has applied repr() to them a second time
    return report


def _record_warning(item: pytest.Item, module: str, name: str, text: str, file: str, line: int) -> None:
    category = getattr(sys.modules.get(module), name, None)
    if not (isinstance(category, type) and issubclass(category, Warning)):  # only the fork has imported it
        category = UserWarning
        text = f"{name}: {text}"
    message = warnings.WarningMessage(text, category, file, line)
    arguments = {"warning_message": message, "nodeid": item.nodeid, "when": "runtest", "location": None}
    item.ihook.pytest_warning_recorded.call_historic(kwargs=arguments)


class _SandboxProcess:
    """A forked process in a new sandbox, which runs the tests that it receives.

    ``messages`` is the descriptor of its pipe. ``is_silent_for_good`` is whether that has been closed.
    """

    def __init__(self, session: pytest.Session) -> None:
        child_orders, self._orders = os.pipe()
        self.messages, child_messages = os.pipe()
        self._stacks = syscalls.memfd_create("stacks")
        sys.stdout.flush()
        sys.stderr.flush()

        # Otherwise the child may collect objects of other tests, and a gRPC channel would wait for its threads forever.
        gc.freeze()
        self._pid = fork()
        if self._pid == 0:
            end_with_parent(signal.SIGKILL)  # a test that hangs may not react to another signal
            os.close(self._orders)
            os.close(self.messages)
            os._exit(sandbox_init.run(partial(serve, session, child_orders, child_messages, self._stacks)))
        gc.unfreeze()

        os.close(child_orders)
        os.close(child_messages)
        os.set_blocking(self.messages, False)
        self.is_silent_for_good = False
        self.status: int | None = None
        self._unread = bytearray()
        self._timeout_s: float | None = None
        session.config.add_cleanup(self.end)  # pytest may stop before the last test of a module

    def send(self, item: pytest.Item, following: pytest.Item | None, timeout_s: float | None) -> None:
        """Have the process run a test. ``timeout_s`` also limits what it tears down at its ``end``."""
        self._timeout_s = timeout_s
        with contextlib.suppress(BrokenPipeError):
            os.write(self._orders, json.dumps([item.nodeid, following and following.nodeid]).encode() + b"\n")

    def receive(self) -> Iterator[tuple[RelayKind, Any]]:
        """Yield the messages that have arrived, without waiting."""
        self._read()
        *lines, self._unread = self._unread.split(b"\n")
        for line in lines:
            kind, value = json.loads(line)
            yield RelayKind(kind), value

    def _read(self) -> None:
        with contextlib.suppress(BlockingIOError):
            while data := os.read(self.messages, 1 << 16):
                self._unread += data
            self.is_silent_for_good = True

    def signal(self, number: int) -> None:
        """Send a signal to the test's process. SIGKILL ends the whole sandbox."""
        if self.status is None:
            os.kill(self._pid, number)

    def read_stacks(self) -> str:
        """Return the stacks of all threads of the test's process, without the frames of pytest and its callers."""
        self.signal(DUMP_STACKS)
        dump = b""
        due_s = time.monotonic() + _GRACE_S
        while time.monotonic() < due_s:
            time.sleep(_QUIET_S)
            earlier, dump = dump, os.pread(self._stacks, 1 << 20, 0)
            if dump and dump == earlier:
                break
        if not dump:
            return "there are no stacks: the test's process is stopped, or does not take signals"

        threads = dump.decode(errors="replace").strip().split("\n\n")
        # The dump has the main thread last. It runs the test, so it is shown first.
        return "\n".join(_cut_below_test(thread) for thread in reversed(threads))

    def end(self) -> None:
        """Let the process tear down what remains, and wait for its end."""
        self.end_within(math.inf if self._timeout_s is None else max(self._timeout_s, _GRACE_S))

    def end_within(self, seconds: float) -> None:
        """End the process, and wait for it. After ``seconds``, it is killed with everything in its sandbox."""
        if self.status is not None:
            return
        with contextlib.suppress(BrokenPipeError):
            os.write(self._orders, END)
        if not self._await_silence(seconds):
            self.signal(signal.SIGKILL)
            self._await_silence(_GRACE_S)
        self.status = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
        for descriptor in (self._orders, self.messages, self._stacks):
            os.close(descriptor)

    def _await_silence(self, seconds: float) -> bool:
        due_s = time.monotonic() + seconds
        while not self.is_silent_for_good and (left_s := due_s - time.monotonic()) > 0:
            select.select([self.messages], [], [], min(left_s, _LONGEST_WAIT_S))
            self._read()  # messages that nobody waits for must not block the process
        return self.is_silent_for_good


def _cut_below_test(stack: str) -> str:
    """Return a thread's stack, whose innermost frame comes first, down to the frame that pytest has called."""
    heading, *frames = stack.splitlines()
    first_own = next((index for index, frame in enumerate(frames) if not _PYTEST_FRAME.match(frame)), 0)
    callers = (index for index, frame in enumerate(frames) if index > first_own and _PYTEST_FRAME.match(frame))
    return "\n".join([heading, *frames[: next(callers, len(frames))]])
