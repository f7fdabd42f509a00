"""raftmon's pytest plugin: the fixtures ``cluster``, ``monitor``, ``clients``, ``history`` and ``raft``.

    def test_a_write_survives_the_leader(cluster):
        cluster.client("n1").write("x", 1)
        cluster.kill(cluster.leader())
        cluster.leader()
        assert cluster.client(cluster.followers()[0]).read("x") == 1

A test that uses one of them runs in a forked process inside its own sandbox, with or without root. Anything that it
leaves behind ends with the sandbox. It gets a new cluster, and is judged at its end as a run is. If its module has
``pytestmark = pytest.mark.cluster(shared=True)``, all its tests share cluster and sandbox.

pytest loads this module in every project of the environment. It therefore imports little, and leaves other tests alone.
"""

from __future__ import annotations

import contextlib
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from raftmon.driver.testing import options
from raftmon.driver.testing.deadlines import PYTEST_TIMEOUT_S, find_timeout_s
from raftmon.driver.testing.lifecycle.relay import RELAY, RelayKind
from raftmon.driver.testing.lifecycle.sandboxed import NO_SERVER, SandboxRunner, publish, run_here
from raftmon.driver.testing.outcomes import (
    NEEDS_FUSE,
    BadVerdict,
    HasKnownBug,
    LeaderHidden,
    NeverEntered,
    NoFuse,
    NotSetUp,
    RuleBroken,
    Stuck,
    not_applicable,
)
from raftmon.driver.testing.reporting.reports import annotate
from raftmon.driver.testing.reporting.session_rules import SESSION_RULES, SessionRules
from raftmon.driver.testing.reporting.terminal_summary import print_known_bugs, wrap_failures
from raftmon.driver.testing.reporting.unentered import UNENTERED
from raftmon.driver.testing.rewriting import limit_rewriting
from raftmon.driver.testing.selection import NET_MARKER, is_raftmon_test, share_sandbox, shares_cluster
from raftmon.setup.errors import EXIT_INTERNAL, NEEDS_LINUX, InputError
from raftmon.setup.process import sandbox
from raftmon.setup.util.syscalls import is_linux

__all__ = ["clients", "cluster", "history", "monitor", "raft"]

_RUNNER = pytest.StashKey[SandboxRunner]()
_CLUSTER = pytest.StashKey[Any]()  # a project's own fixture may wrap it


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    """Add the options of clusters under test."""
    limit_rewriting(pluginmanager)  # in the earliest hook, before a conftest.py imports anything
    options.add_options(parser)


@pytest.hookimpl(wrapper=True)
def pytest_load_initial_conftests(
    early_config: pytest.Config, parser: pytest.Parser, args: list[str]
) -> Generator[None, Any, Any]:
    """Expand the short names of options, once the project has defined its own options."""
    result = yield
    expanded = options.expand_short_names(args, parser)
    if expanded != args:
        # pytest took the values of the unknown options for paths, so it may have missed a conftest.py.
        early_config.known_args_namespace.file_or_dir = parser.parse_known_args(expanded).file_or_dir
        early_config.pytest_load_initial_conftests(early_config)
        args[:] = options.expand_short_names(args, parser)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Register the markers, and the plugin that follows the rules of the command line."""
    config.stash[SESSION_RULES] = SessionRules()
    config.pluginmanager.register(config.stash[SESSION_RULES])
    config.addinivalue_line("markers", "cluster(**options): the cluster of this one test: nodes, client_hosts, …")
    config.addinivalue_line("markers", "raftmon_title(text): the test's name in the output of raftmon test")
    config.addinivalue_line("markers", "raftmon_long: the test mostly waits, so raftmon test starts it first")
    config.addinivalue_line("markers", NET_MARKER)
    options.add_aliases(config)


def pytest_plugin_registered(manager: pytest.PytestPluginManager) -> None:
    """Give up the short names of options that a new conftest.py has defined."""
    if isinstance(config := manager.get_plugin("pytestconfig"), pytest.Config):
        options.release_aliases(config)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Run a test that needs namespaces in its own sandbox, unless pytest itself runs in one."""
    if not is_raftmon_test(item):
        return None

    if not is_linux():
        pytest.exit(f"raftmon: {NEEDS_LINUX}", EXIT_INTERNAL)
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    if sandbox.inside():
        publish(item, run_here(item, nextitem))
        return True

    runner = item.session.stash.setdefault(_RUNNER, SandboxRunner())
    runner.begin(item, nextitem if nextitem is not None and share_sandbox(item, nextitem) else None)
    publish(item, runner.finish())

    # Outside the sandbox, the previous test may have left its module set up for this one.
    item.session._setupstate.teardown_exact(nextitem)
    return True


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Report a deadline that is not a duration as an error of its test."""
    UNENTERED.clear()
    if is_raftmon_test(item):
        find_timeout_s(item)


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, Any, Any]:
    """Fail a test that forgot a ``with``, or that met a known bug if the options say so."""
    try:
        with _recognizing_stalls(item):
            result = yield
            UNENTERED.check()
            _conclude(item)
    except HasKnownBug as bug:
        if item.config.getoption("raftmon_fail_known_bugs"):
            raise RuleBroken(f"known bug {bug}") from None
        raise
    except LeaderHidden as error:
        not_applicable(str(error))
    except NeverEntered:
        raise
    except BaseException as error:
        if unentered := UNENTERED.describe_forgotten():  # the likely cause
            error.add_note(unentered)
        _add_circumstances(item, error)
        _add_transcript(item, error)
        raise
    return result


@contextlib.contextmanager
def _recognizing_stalls(item: pytest.Item) -> Iterator[None]:
    """Turn a stall of a block into HasKnownBug if the server's version is known to have it."""
    try:
        yield
    except Stuck as stuck:
        if _CLUSTER in item.stash:
            from raftmon.driver.testing.fixtures.anomalies import recognize_stall

            recognize_stall(item.stash[_CLUSTER], stuck)
        raise


def _add_circumstances(item: pytest.Item, error: BaseException) -> None:
    """Add to a broken property its Raft group if there are several, and what the disks lost.

    An author who sees an fsync in the code would otherwise suspect raftmon.
    """
    raft = getattr(item, "funcargs", {}).get("_steering")
    if raft is not None and isinstance(error, RuleBroken | BadVerdict):
        has_groups = not isinstance(error, Stuck) and raft.cluster.inner.find_busiest_group()  # it names its own
        group = f"group {raft.group}: " if has_groups else ""
        error.args = ("\n".join([f"{group}{error}", *raft.describe_power_cuts()]),)


def _add_transcript(item: pytest.Item, error: BaseException) -> None:
    """Show the steps that led to a failed ``assert`` of a frozen test. A ``TranscriptMismatch`` has them already."""
    raft: Any = getattr(item, "funcargs", {}).get("_steering")
    if type(error) is AssertionError and getattr(raft, "is_frozen", False):
        with contextlib.suppress(NotSetUp):  # the recorder is behind
            item.add_report_section("call", "transcript", raft.format_last_steps())


def _conclude(item: pytest.Item) -> None:
    """End a directed test with a heal under the oracle of progress, and report crashes of removed members.

    Raises NoFuse if the test has passed without the power cut that it wanted.
    """
    raft: Any = getattr(item, "funcargs", {}).get("_steering")
    if raft is not None and raft.cluster.is_judged and not raft.has_recovered:
        from raftmon.driver.testing.progress.premises import is_cluster_intact
        from raftmon.driver.testing.reporting.callers import is_own_file

        # A shipped test that damages or removes a node declares it in ``may_exit``.
        if is_own_file(str(item.path)) or is_cluster_intact(raft.cluster):
            raft.heal_at_end()
    if _CLUSTER in item.stash:
        from raftmon.driver.testing.server_features.features import report_parting_crashes

        report_parting_crashes(item.stash[_CLUSTER])
    if raft is not None and raft.has_only_killed and _wants_disks(item):
        from raftmon.setup.disks.disk import why_not

        raise NoFuse("a kill stood in for the power cut, and cannot show a missing fsync", str(why_not()))


def _wants_disks(item: pytest.Item) -> bool:
    return next((bool(mark.kwargs["disks"]) for mark in item.iter_markers("cluster") if "disks" in mark.kwargs), False)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let ``-k`` select the tests that need FUSE."""
    if _wants_disks(item):
        item.extra_keyword_matches.add(NEEDS_FUSE)


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_set_timer(item: pytest.Item, settings: Any) -> bool | None:
    """Take over the limit of pytest-timeout for a sandboxed test. Its own timer would only see the waiting parent."""
    if RELAY in item.config.stash:  # with ``func_only``, the timer begins in the fork
        item.config.stash[RELAY].send(RelayKind.TIMER, settings.timeout)
    elif is_raftmon_test(item) and not sandbox.inside():
        item.stash[PYTEST_TIMEOUT_S] = settings.timeout
    else:
        return None
    return True


@pytest.hookimpl(optionalhook=True, tryfirst=True)
def pytest_timeout_cancel_timer(item: pytest.Item) -> bool | None:
    """End a limit that began in the fork."""
    if RELAY not in item.config.stash:
        return None
    item.config.stash[RELAY].send(RelayKind.TIMER, None)
    return True


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    """Add to the report how the test ended, and where its run is."""
    report = yield
    if is_raftmon_test(item):
        annotate(report, item, None if call.excinfo is None else call.excinfo.value)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_terminal_summary(terminalreporter: Any) -> Generator[None, Any, Any]:
    """Fit raftmon's own messages to the terminal, and say which known bugs the tests have met."""
    wrap_failures(terminalreporter)
    result = yield
    print_known_bugs(terminalreporter)
    return result


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Yield a new cluster behind the monitor, or the module's (raftmon.testing.TestCluster)."""
    from raftmon.driver.testing.lifecycle.cluster_slot import ClusterSlot

    test = request.node
    if reason := test.stash.get(NO_SERVER, ""):
        raise InputError(reason)

    slot = request.getfixturevalue("_raftmon_shared_slot") if shares_cluster(test) else ClusterSlot(test)
    test.stash[_CLUSTER] = slot.acquire(test)
    yield test.stash[_CLUSTER]
    del test.stash[_CLUSTER]
    slot.release(test)


@pytest.fixture(scope="module")
def _raftmon_shared_slot(request: pytest.FixtureRequest) -> Iterator[Any]:
    from raftmon.driver.testing.lifecycle.cluster_slot import ClusterSlot

    slot = ClusterSlot(request.node)
    yield slot
    slot.close()


@pytest.fixture(scope="module")
def _shared_cluster(_raftmon_shared_slot: Any, request: pytest.FixtureRequest) -> Any:
    """Return the module's first cluster, for fixtures with the scope of a module."""
    return _raftmon_shared_slot.acquire(request.node)


@pytest.fixture
def monitor(cluster: Any) -> Iterator[Any]:
    """Yield the monitor between the nodes (raftmon.driver.testing.fixtures.monitor_fixture.TestMonitor)."""
    from raftmon.driver.testing.fixtures.monitor_fixture import TestMonitor

    with TestMonitor(cluster) as connection:
        yield connection


@pytest.fixture
def clients(cluster: Any) -> Any:
    """Return the client hosts (raftmon.driver.testing.clients.clients_fixture.TestClients)."""
    from raftmon.driver.testing.clients.clients_fixture import TestClients

    return TestClients(cluster)


@pytest.fixture
def history(cluster: Any) -> Any:
    """Return the clients' history (raftmon.driver.testing.clients.clients_fixture.TestHistory)."""
    from raftmon.driver.testing.clients.clients_fixture import TestHistory

    return TestHistory(cluster)


@pytest.fixture
def raft(_steering: Any) -> Iterator[Any]:
    """Return the steering of a cluster with equal logs (raftmon.driver.testing.steering.fixture.TestRaft)."""
    with _steering.choose_group_of_keys():
        _steering.prepare()
        yield _steering


@pytest.fixture
def _steering(request: pytest.FixtureRequest, cluster: Any, monitor: Any) -> Iterator[Any]:
    """Marks a test's cluster as steered. The name ``raft`` cannot, because a user's own fixture may have it."""
    from raftmon.driver.testing.steering.fixture import TestRaft

    steering: TestRaft
    if options.read_markers(request.node).get("frozen"):
        from raftmon.driver.testing.frozen.fixture import FrozenRaft

        steering = FrozenRaft(cluster, monitor, request.node)
    else:
        steering = TestRaft(cluster, monitor)
    with contextlib.closing(steering):
        yield steering
