"""The forked side of a sandboxed test. It runs tests, and relays to pytest's process all that they report.

pytest's plugins exist in the fork too, but whatever they learn there is lost. Each message is a line with the JSON of
``[kind, value]``, and is sent at once, so that the parent knows how far a test got if it hangs or dies.

pytest loads this module in every project. Its private names are therefore imported only when a test needs a sandbox.
"""

from __future__ import annotations

import contextlib
import enum
import faulthandler
import json
import os
import signal
import threading
import warnings
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TextIO

import pytest

from raftmon.driver.testing.outcomes import BadVerdict
from raftmon.driver.testing.reporting.junit import find_junit_writer
from raftmon.driver.testing.reporting.reports import OUTCOME
from raftmon.setup.util.notices import announce

DUMP_STACKS = signal.SIGUSR2
END = b"\n"
"""Ends a sandbox's process. Closing the pipe would not, because processes that were forked later inherit it."""


class RelayKind(enum.StrEnum):
    """The kinds of messages, and their values."""

    REPORT = "report"  # a serialized report of a phase or a subtest
    RUN = "run"  # the path of the test's run
    NOTICE = "notice"  # why the test is waiting
    WARNING = "warning"  # module and name of its category, text, file, line
    TIMER = "timer"  # the seconds that pytest-timeout allows from now on, or None
    SUITE_PROPERTY = "suite property"  # name and value, for the JUnit file
    XML_ATTRIBUTE = "xml attribute"  # name and value, for the test's entry in the JUnit file
    EXIT = "exit"  # reason and status of ``pytest.exit``
    DONE = "done"  # the session's ``shouldstop`` and ``shouldfail``


class Relay:
    """Sends messages to the parent."""

    def __init__(self, pipe: TextIO) -> None:
        self._pipe = pipe
        self._lock = threading.Lock()  # subtests may run in threads

    def send(self, kind: RelayKind, value: object) -> None:
        """Send one message."""
        line = json.dumps([kind, value], default=str, skipkeys=True)  # orjson refuses lone surrogates and big numbers
        with self._lock:
            print(line, file=self._pipe, flush=True)


RELAY = pytest.StashKey[Relay]()
"""In the stash of the configuration, if this process is the fork."""


def announce_run(config: pytest.Config, run: Path) -> None:
    """Tell the parent, if there is one, where the run of the current test is."""
    if RELAY in config.stash:
        config.stash[RELAY].send(RelayKind.RUN, str(run))


def announce_wait(config: pytest.Config, reason: str) -> None:
    """Tell the user why the current test is waiting: in its output, and through the parent if there is one."""
    announce(reason)
    if RELAY in config.stash:
        config.stash[RELAY].send(RelayKind.NOTICE, reason)


@contextlib.contextmanager
def _diverted(config: pytest.Config, hook_name: str, function: Callable[..., None]) -> Iterator[None]:
    """Let a hook call only ``function`` during the block."""
    hook = getattr(config.hook, hook_name)
    implementations = list(hook._hookimpls)
    history = hook._call_history
    plugin = type("Diversion", (), {hook_name: staticmethod(function)})()

    hook._hookimpls.clear()
    hook._call_history = None if history is None else []  # or a new plugin is told of all earlier calls
    config.pluginmanager.register(plugin)
    try:
        yield
    finally:
        config.pluginmanager.unregister(plugin)
        hook._hookimpls[:] = implementations
        hook._call_history = history


def run_test(item: pytest.Item, next_item: pytest.Item | None, on_report: Callable[[Any], None]) -> None:
    """Run a test in this process. Only ``on_report`` gets the reports of its phases and of its subtests."""
    from _pytest.runner import runtestprotocol

    if OUTCOME in item.stash:
        del item.stash[OUTCOME]
    with _diverted(item.config, "pytest_runtest_logreport", lambda report: on_report(report)):
        runtestprotocol(item, log=True, nextitem=next_item)


@contextlib.contextmanager
def _relaying_junit(item: pytest.Item, relay: Relay) -> Iterator[None]:
    """Relay what the fixtures ``record_testsuite_property`` and ``record_xml_attribute`` record during the block."""
    xml = find_junit_writer(item.config)
    if xml is None:
        yield
        return

    xml.global_properties.clear()
    xml.node_reporters.clear()
    yield
    for name_and_value in xml.global_properties:
        relay.send(RelayKind.SUITE_PROPERTY, name_and_value)
    for reporter in xml.node_reporters.values():
        for name_and_value in reporter.attrs.items():
            relay.send(RelayKind.XML_ATTRIBUTE, name_and_value)


def _run_and_relay(item: pytest.Item, next_item: pytest.Item | None, relay: Relay) -> None:
    from _pytest.warnings import catch_warnings_for_item

    config = item.config

    def relay_report(report: Any) -> None:
        relay.send(RelayKind.REPORT, config.hook.pytest_report_to_serializable(config=config, report=report))

    def relay_warning(warning_message: warnings.WarningMessage) -> None:
        category = warning_message.category
        place = (warning_message.filename, warning_message.lineno)
        relay.send(RelayKind.WARNING, (category.__module__, category.__name__, str(warning_message.message), *place))

    try:
        with (
            _relaying_junit(item, relay),
            _diverted(config, "pytest_warning_recorded", relay_warning),
            catch_warnings_for_item(config, item.ihook, "runtest", item),
        ):
            run_test(item, next_item, relay_report)
    except pytest.exit.Exception as request:
        relay.send(RelayKind.EXIT, (request.msg, request.returncode))
    relay.send(RelayKind.DONE, (item.session.shouldstop, item.session.shouldfail))


def _capture_separately(config: pytest.Config) -> None:
    """Capture output in new files, because all forked processes share the inherited ones."""
    if (capture := config.pluginmanager.getplugin("capturemanager")) is not None:
        capture.stop_global_capturing()
        capture.start_global_capturing()
        capture.suspend_global_capture()


def serve(session: pytest.Session, orders_descriptor: int, messages_descriptor: int, stacks_descriptor: int) -> None:
    """Run the requested tests inside the sandbox, and tear down what remains.

    The stacks of all threads are written to ``stacks_descriptor`` on the signal ``DUMP_STACKS``.
    """
    faulthandler.register(DUMP_STACKS, stacks_descriptor, all_threads=True)
    items = {item.nodeid: item for item in session.items}
    _capture_separately(session.config)

    with os.fdopen(orders_descriptor, "rb") as orders, os.fdopen(messages_descriptor, "w") as messages:
        relay = session.config.stash[RELAY] = Relay(messages)
        for line in orders:
            if line == END:
                break
            name, following = json.loads(line)
            _run_and_relay(items[name], items.get(following), relay)

        # pytest has stopped early, so a shared cluster's verdict is only saved in its run.
        with contextlib.suppress(BadVerdict):
            session._setupstate.teardown_exact(None)
