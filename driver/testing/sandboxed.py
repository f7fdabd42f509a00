"""Runs tests in forked processes, each in its own sandbox, and receives their reports through a pipe."""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from typing import Any

import orjson
import pytest
from _pytest.runner import runtestprotocol

from raftmon.driver.testing.options import cluster_options
from raftmon.driver.testing.outcomes import UNDECIDED, BadVerdict
from raftmon.driver.testing.reports import fold_verdict, summarize
from raftmon.driver.testing.selection import uses_fixture
from raftmon.setup.errors import InputError
from raftmon.setup.process import sandbox_init
from raftmon.setup.process.python_child import end_with_parent

NO_SERVER = pytest.StashKey[str]()
"""The reason why a test's server is not available."""
_PRELOADED = (
    "structlog",
    "numpy.ma",
    "multiprocessing.connection",
    "raftmon.monitor.message_rules.spliced",
    "raftmon.setup.network.namespaces",
    "raftmon.driver.testing.cluster_slot",
    "raftmon.driver.testing.clients_fixture",
    "raftmon.driver.testing.steering.fixture",
)
"""Modules for tests with a cluster. They are imported once, instead of in the process of each test."""
_END = b"\n"
"""Ends a sandbox's process. Closing the pipe would not, because processes that were forked later inherit it."""


def run_here(item: pytest.Item, next_item: pytest.Item | None) -> list[Any]:
    """Run a test in this process, and return its reports."""
    reports = runtestprotocol(item, log=False, nextitem=next_item)
    fold_verdict(reports)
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

    from raftmon.driver.testing.start import fetch_server

    for module in _PRELOADED:
        import_module(module)
    try:
        options = cluster_options(item)
    except InputError:  # the fixture reports it
        return 1
    item.stash[NO_SERVER] = fetch_server(str(options["system"]), options["server"])
    return int(options["attempts"])


class SandboxRunner:
    """Runs one test at a time. A test that ends undecided is attempted again in a new sandbox.

    ``earlier_attempts`` has the reason for each repetition of the current test.
    """

    def __init__(self) -> None:
        self.earlier_attempts: list[str] = []
        self._attempts = 1
        self._process: _SandboxProcess | None = None
        self._following: pytest.Item | None = None
        self.item: pytest.Item

    def begin(self, item: pytest.Item, following: pytest.Item | None) -> None:
        """Start a test. ``following`` is the next test if it shares this test's sandbox."""
        self.item = item
        self._following = following
        self._attempts = _prepare(item)
        self.earlier_attempts = []
        self._begin_attempt()

    def _begin_attempt(self) -> None:
        self._process = self._process or _SandboxProcess(self.item.session)
        self._process.send(self.item, self._following)

    def fileno(self) -> int:
        """Return a descriptor that becomes readable when the attempt has ended."""
        assert self._process is not None
        return self._process.reports.fileno()

    def finish(self) -> list[Any] | None:
        """Wait for the attempt's end. Return the test's reports, or None if another attempt has begun."""
        process = self._process
        assert process is not None
        reports = process.receive()
        summary = summarize(reports)
        is_repeated = summary.ending in UNDECIDED and len(self.earlier_attempts) + 1 < self._attempts
        if not reports or is_repeated or self._following is None:
            process.end()
            self._process = None

        if is_repeated:
            self.earlier_attempts.append("\n".join(summary.messages).partition("\n")[0])
            self._begin_attempt()
            return None
        if not reports:
            message = f"the sandbox of this test ended with status {process.status} before it reported"
            return [pytest.TestReport(self.item.nodeid, self.item.location, {}, "failed", message, "call")]
        return reports


class _SandboxProcess:
    """A forked process in a new sandbox, which runs the tests that it receives."""

    def __init__(self, session: pytest.Session) -> None:
        child_orders, self._orders = os.pipe()
        reports, child_reports = os.pipe()
        sys.stdout.flush()
        sys.stderr.flush()

        # Otherwise the child may collect objects of other tests, and a gRPC channel would wait for its threads forever.
        gc.freeze()
        self._pid = os.fork()
        if self._pid == 0:
            end_with_parent()
            os.close(self._orders)
            os.close(reports)
            os._exit(sandbox_init.run(partial(_serve, session, child_orders, child_reports)))
        gc.unfreeze()

        os.close(child_orders)
        os.close(child_reports)
        self.reports = os.fdopen(reports, "rb")
        self.status: int | None = None
        self._config = session.config
        self._config.add_cleanup(self.end)  # pytest may stop before the last test of a module

    def send(self, item: pytest.Item, following: pytest.Item | None) -> None:
        """Have the process run a test."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self._orders, orjson.dumps([item.nodeid, following and following.nodeid]) + b"\n")

    def receive(self) -> list[Any]:
        """Wait for the reports of the test. There are none if the process has died."""
        deserialize = partial(self._config.hook.pytest_report_from_serializable, config=self._config)
        reports = [deserialize(data=data) for data in orjson.loads(self.reports.readline() or b"[]")]
        for report in reports:
            if isinstance(report.longrepr, list):  # a skip's (path, line, reason), for which pytest needs a tuple
                report.longrepr = tuple(report.longrepr)
        return reports

    def end(self) -> None:
        """End the process, and wait for it."""
        if self.status is not None:
            return
        with contextlib.suppress(BrokenPipeError):
            os.write(self._orders, _END)
        os.close(self._orders)
        self.reports.read()  # reports that were not received must not block the process
        self.status = os.waitstatus_to_exitcode(os.waitpid(self._pid, 0)[1])
        self.reports.close()


def _capture_separately(config: pytest.Config) -> None:
    """Capture output in new files, because all forked processes share the inherited ones."""
    if (capture := config.pluginmanager.getplugin("capturemanager")) is not None:
        capture.stop_global_capturing()
        capture.start_global_capturing()
        capture.suspend_global_capture()


def _serve(session: pytest.Session, orders_descriptor: int, reports_descriptor: int) -> None:
    """Run the requested tests inside the sandbox, and tear down what remains."""
    items = {item.nodeid: item for item in session.items}
    serialize = partial(session.config.hook.pytest_report_to_serializable, config=session.config)
    _capture_separately(session.config)

    with os.fdopen(orders_descriptor, "rb") as orders, os.fdopen(reports_descriptor, "wb") as results:
        for line in orders:
            if line == _END:
                break
            name, following = orjson.loads(line)
            reports = run_here(items[name], items.get(following))
            results.write(orjson.dumps([serialize(report=report) for report in reports], default=str) + b"\n")
            results.flush()

        # pytest has stopped early, so a shared cluster's verdict is only saved in its run.
        with contextlib.suppress(BadVerdict):
            session._setupstate.teardown_exact(None)
