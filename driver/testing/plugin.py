"""raftmon's pytest plugin: the fixtures ``cluster``, ``monitor``, ``clients`` and ``history``.

    def test_a_write_survives_the_leader(cluster):
        cluster.client("n1").write("x", 1)
        cluster.kill(cluster.leader())
        cluster.leader()
        assert cluster.client(cluster.followers()[0]).read("x") == 1

A test that uses one of them, or is marked ``net``, runs in a forked process inside its own sandbox, with or without
root, and its reports are sent back through a pipe. Anything that it leaves behind ends with the sandbox. It gets a new
cluster. If its module has ``pytestmark = pytest.mark.cluster(shared=True)``, all its tests share cluster and sandbox.

Options configure all clusters (``--system --server --nodes --client-hosts --rules``), and
``@pytest.mark.cluster(nodes=5, server_flags=[...])`` that of one test. The run's folder of a failed test is kept, and
its path is in the report.
"""

from __future__ import annotations

import contextlib
import gc
import os
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import orjson
import pytest
from _pytest.runner import runtestprotocol

import raftmon.setup.old_names  # noqa: F401 (test files may import by them)
from raftmon.setup.errors import InputError
from raftmon.setup.process import sandbox, sandbox_init
from raftmon.setup.process.limits import START_S
from raftmon.setup.process.python_child import end_with_parent

__all__ = ["clients", "cluster", "history", "monitor", "raft"]

_FAILED = pytest.StashKey[bool]()
_USED = (
    "raftmon.setup.network.namespaces",
    "raftmon.driver.testing.cluster_fixture",
    "raftmon.driver.testing.clients_fixture",
)
"""Modules for tests with a cluster. They are imported once here, instead of in the process of each test."""
_WHY_NOT = pytest.StashKey[str]()
"""The reason why a test's server is not available."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options of clusters under test."""
    group = parser.getgroup("raftmon", "raftmon: clusters under test")
    group.addoption("--system", default="etcd", metavar="NAME", help="the system under test (default: etcd)")
    group.addoption("--server", metavar="SPEC", help="its server: etcd@3.5.1 or a path")
    group.addoption("--system-option", action="append", default=[], metavar="K=V", help="an option of its adapter")
    group.addoption("--nodes", type=int, default=3, metavar="N", help="nodes of a cluster (default: 3)")
    group.addoption("--client-hosts", type=int, default=1, metavar="N", help="client hosts (default: 1)")
    group.addoption("--rules", action="append", default=[], metavar="FILE.py", help="your own rules, in every cluster")
    group.addoption(
        "--rule-option", action="append", default=[], metavar="K=V", help="sets context.options[K] in your rules files"
    )
    group.addoption("--seed", default="0", metavar="N", help="all chance comes from it (default: 0)")
    group.addoption(
        "--start-timeout",
        default=f"{START_S:g}",
        metavar="T",
        help=f"how long a cluster may take to start (default: {START_S:g})",
    )
    group.addoption("--store", default="store", metavar="DIR", help="where the runs of failed tests are kept")


def pytest_configure(config: pytest.Config) -> None:
    """Register the markers."""
    config.addinivalue_line("markers", "cluster(**options): the cluster of this one test: nodes, client_hosts, …")
    config.addinivalue_line("markers", "net: needs real network namespaces (runs in raftmon's sandbox)")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> bool | None:
    """Run a test that needs namespaces in its own sandbox."""
    if not needs_sandbox(item):
        return None
    if "cluster" in getattr(item, "fixturenames", ()):
        from raftmon.driver.testing.start import fetch_server

        for module in _USED:
            import_module(module)
        options = _options(item)
        if why_not := fetch_server(str(options["system"]), options["server"]):  # a sandbox has no network
            item.stash[_WHY_NOT] = why_not
            return None
    run_in_sandbox(item, nextitem)
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Fail a test whose server is not available, with the reason."""
    if why_not := item.stash.get(_WHY_NOT, None):
        pytest.fail(why_not, pytrace=False)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Any:
    """Record that a test failed, and add the location of its run to the report."""
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
        if (module := item.getparent(pytest.Module)) is not None:
            module.stash[_FAILED] = True
        running = getattr(item, "funcargs", {}).get("cluster")
        if running is not None:
            folder, here = Path(running.folder), Path.cwd()
            shown = folder.relative_to(here) if folder.is_relative_to(here) else folder
            report.sections.append(("raftmon", f"the run is kept in {shown}"))
    return report


def _options(item: pytest.Item | pytest.Module) -> dict[str, Any]:
    from raftmon.adapters.options import system_option
    from raftmon.adapters.registry import system_meant

    names = ("system", "server", "nodes", "client_hosts", "rules", "rule_option", "seed", "store", "start_timeout")
    options = {name: item.config.getoption(name) for name in names}
    options |= dict(map(system_option, item.config.getoption("system_option")))
    options["steered"] = "_steering" in getattr(item, "fixturenames", ())
    for mark in reversed(list(item.iter_markers("cluster"))):
        options |= mark.kwargs
    return options | {"system": system_meant(options["system"], options["server"])}


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Yield a new cluster behind the monitor, or the module's (raftmon.driver.testing.cluster_fixture.TestCluster)."""
    if shares_cluster(request.node):
        yield request.getfixturevalue("_shared_cluster")
    else:
        with _started(request) as bench:
            yield bench


@pytest.fixture(scope="module")
def _shared_cluster(request: pytest.FixtureRequest) -> Iterator[Any]:
    with _started(request) as bench:
        yield bench


@contextlib.contextmanager
def _started(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Yield a new cluster for a test or a module. Its run is kept if anything failed."""
    from raftmon.driver.testing.cluster_fixture import TestCluster
    from raftmon.driver.testing.start import keep_failed, start_cluster

    with contextlib.ExitStack() as stack:
        why_not = ""
        try:
            running = stack.enter_context(start_cluster(_options(request.node), request.node.name))
        except InputError as error:  # an error of the user, for which a traceback into raftmon does not help
            why_not = str(error)
        if why_not:
            pytest.fail(why_not, pytrace=False)
        bench = TestCluster(running)
        try:
            yield bench
        finally:
            bench.close()
    if request.node.stash.get(_FAILED, False):
        keep_failed(running.folder, request.node.name, bench.final_reads)
    else:
        running.folder.remove()


@pytest.fixture
def monitor(cluster: Any) -> Iterator[Any]:
    """Yield the monitor between the nodes (raftmon.driver.testing.cluster_fixture.TestMonitor)."""
    from raftmon.driver.testing.cluster_fixture import TestMonitor

    with TestMonitor(cluster) as made:
        yield made


@pytest.fixture
def clients(cluster: Any, request: pytest.FixtureRequest) -> Any:
    """Return the client hosts (raftmon.driver.testing.clients_fixture.TestClients)."""
    from raftmon.driver.testing.clients_fixture import TestClients

    return TestClients(cluster, str(_options(request.node)["seed"]))


@pytest.fixture
def history(cluster: Any) -> Any:
    """Return the clients' history (raftmon.driver.testing.clients_fixture.TestHistory)."""
    from raftmon.driver.testing.clients_fixture import TestHistory

    return TestHistory(cluster)


@pytest.fixture
def raft(_steering: Any) -> Any:
    """Return the steering of a cluster with equal logs (raftmon.driver.testing.steering.fixture.TestRaft)."""
    _steering.settle()
    return _steering


@pytest.fixture
def _steering(cluster: Any, monitor: Any) -> Iterator[Any]:
    """Marks a test's cluster as steered. The name ``raft`` cannot, because a user's own fixture may have it."""
    from raftmon.driver.testing.steering.fixture import TestRaft

    with contextlib.closing(TestRaft(cluster, monitor)) as steering:
        yield steering


FIXTURES = frozenset({"cluster", "monitor", "clients", "history"})
"""The fixtures whose tests run in a sandbox."""
_STAYS = pytest.StashKey["_Sandboxed | None"]()
"""The sandbox that waits for the next test of its module."""


def needs_sandbox(item: pytest.Item) -> bool:
    """Whether the test is marked ``net`` or uses raftmon's fixtures, and is not in a sandbox yet."""
    if sandbox.inside():
        return False
    return item.get_closest_marker("net") is not None or not FIXTURES.isdisjoint(getattr(item, "fixturenames", ()))


def shares_cluster(item: pytest.Item) -> bool:
    """Whether the test uses the shared cluster of its module: ``pytestmark = pytest.mark.cluster(shared=True)``.

    A test with its own marker ``cluster`` has its own cluster.
    """
    module = item.getparent(pytest.Module)
    marks = [] if module is None else list(module.iter_markers("cluster"))
    return any(mark.kwargs.get("shared") for mark in marks) and marks == list(item.iter_markers("cluster"))


def run_in_sandbox(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Run one test, including its setup and teardown, and report it as pytest does."""
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for report in _reports(item, nextitem):
        item.ihook.pytest_runtest_logreport(report=report)
    # Outside the sandbox, the previous test may have left its module set up for this one. Tear that down here.
    item.session._setupstate.teardown_exact(nextitem)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)


def _reports(item: pytest.Item, nextitem: pytest.Item | None) -> Iterable[Any]:
    following = nextitem if nextitem is not None and _together(item, nextitem) else None
    sandboxed = item.session.stash.get(_STAYS, None) or _Sandboxed(item)
    reports = sandboxed.run(item, following)
    item.session.stash[_STAYS] = None if reports is None or following is None else sandboxed
    if reports is None:
        sandboxed.end()
        words = f"the sandbox of this test ended with status {sandboxed.status} before it reported"
        return [pytest.TestReport(item.nodeid, item.location, {}, "failed", words, "call")]
    if following is None:
        sandboxed.end()
    return reports


def _together(item: pytest.Item, nextitem: pytest.Item) -> bool:
    """Whether two tests share a cluster, and therefore a sandbox."""
    same = item.getparent(pytest.Module) is nextitem.getparent(pytest.Module)
    return same and shares_cluster(item) and shares_cluster(nextitem) and needs_sandbox(nextitem)


class _Sandboxed:
    """A forked process in a new sandbox, which runs the tests that it receives."""

    def __init__(self, item: pytest.Item) -> None:
        orders, self._orders = os.pipe()
        reports, writing = os.pipe()
        sys.stdout.flush()
        sys.stderr.flush()
        # Otherwise the child may collect objects of other tests, and a gRPC channel would wait for its threads forever.
        gc.freeze()
        self._child = os.fork()
        if self._child == 0:
            end_with_parent()
            os.close(self._orders)
            os.close(reports)
            os._exit(sandbox_init.run(partial(_run_tests, item.session, orders, writing)))
        gc.unfreeze()
        os.close(orders)
        os.close(writing)
        self._reports = os.fdopen(reports, "rb")
        self.status: int | None = None
        item.config.add_cleanup(self.end)  # pytest may stop before the last test of a module

    def run(self, item: pytest.Item, following: pytest.Item | None) -> list[Any] | None:
        """Run a test, and return its reports, or None if there are none. ``following`` is the sandbox's next test."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self._orders, orjson.dumps([item.nodeid, following and following.nodeid]) + b"\n")
        line = self._reports.readline()
        if not line:
            return None
        back = item.config.hook.pytest_report_from_serializable
        reports = [back(config=item.config, data=one) for one in orjson.loads(line)]
        for report in reports:
            if isinstance(report.longrepr, list):  # a skip's (path, line, reason), for which pytest needs a tuple
                report.longrepr = tuple(report.longrepr)
        return reports

    def end(self) -> None:
        """End the process, and wait for it."""
        if self.status is None:
            os.close(self._orders)
            self.status = os.waitstatus_to_exitcode(os.waitpid(self._child, 0)[1])
            self._reports.close()


def _run_tests(session: pytest.Session, orders: int, reports: int) -> None:
    """Run the requested tests inside the sandbox, and tear down what remains."""
    items = {item.nodeid: item for item in session.items}
    hook = session.config.hook
    with os.fdopen(orders, "rb") as asked, os.fdopen(reports, "wb") as results:
        for line in asked:
            name, following = orjson.loads(line)
            found = runtestprotocol(items[name], log=False, nextitem=items.get(following))
            data = [hook.pytest_report_to_serializable(config=session.config, report=one) for one in found]
            results.write(orjson.dumps(data, default=str) + b"\n")
            results.flush()
        session._setupstate.teardown_exact(None)
