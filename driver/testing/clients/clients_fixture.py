"""The fixtures ``clients`` and ``history``: a workload during a test, and the checkers' verdict on it."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from raftmon.adapters.hooks import hooks
from raftmon.driver.analysis.results.conclusions import RUN
from raftmon.driver.analysis.results.outages import read_incidents
from raftmon.driver.analysis.verdict.checks import Kind, run_checks
from raftmon.driver.analysis.verdict.documented import has_stale_reads
from raftmon.driver.analysis.verdict.history import choose_checkers
from raftmon.driver.checkers.base import LAST_READS_NAME, Result, Valid, combine
from raftmon.driver.checkers.stores_agree import StoresAgree
from raftmon.driver.histories.operation import Operation
from raftmon.driver.histories.outages import OUTAGE_MS
from raftmon.driver.histories.readers.recorded import read_recorded
from raftmon.driver.run.cluster.settling import await_settled
from raftmon.driver.run.spec import LoadSpec
from raftmon.driver.storage.client_counts import FleetStats
from raftmon.driver.storage.config import update_settings
from raftmon.driver.storage.incidents import Incident
from raftmon.driver.storage.recording import Recording
from raftmon.driver.storage.results import RunFacts
from raftmon.driver.testing.fixtures.blocks import block
from raftmon.driver.testing.fixtures.client_host import stays_on_router
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.hosts import resolve_hosts
from raftmon.driver.testing.fixtures.unrecorded import account_for_unrecorded
from raftmon.driver.testing.judging import complete_facts
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.workloads.registry import omit_missing_cas
from raftmon.setup.errors import InputError, RaftmonError
from raftmon.setup.util.waiting import eventually, until

_POLL_S = 0.2
_STATUS_S = 2.0
_RECONNECT_S = 30.0


@dataclass(slots=True)
class Work:
    """The statistics of one ``working`` block: ``so_far()`` during it, and ``stats`` after it.

    ``refusals`` has the error of each node that refuses all clients, while other nodes serve them.
    """

    stats: FleetStats = field(default_factory=FleetStats)
    so_far: Callable[[], FleetStats] = FleetStats
    refusals: dict[str, str] = field(default_factory=dict)


class TestClients:
    """The fixture ``clients``: client hosts that run a workload during the test."""

    __test__ = False

    def __init__(self, cluster: TestCluster) -> None:
        self._cluster = cluster

    @block("clients.working")
    def working(
        self,
        name: str = "register",
        *,
        clients: int = 5,
        rate: float | None = None,
        pin: str | None = None,
        fail_over: bool = False,
        op_timeout_s: float = 2.0,
        at_least: int = 1,
        **parameters: Any,
    ) -> Iterator[Work]:
        """Run the workload ``name`` during the block, which begins after ``at_least`` successful operations.

        With ``at_least=0``, the clients also begin if the cluster does not serve.
        At the end of the block, the clients finish the operations in flight, and everything is read once through every
        node. A cluster can have only one ``working`` block, because it has one set of keys. With ``fail_over``, a
        client uses the next node after a call without an answer, until its own node serves again.
        """
        self._cluster._require_time("a workload", "call raft.propose, raft.write and raft.read")
        if pin is not None:
            names = [name.strip() for name in pin.split(",")] if isinstance(pin, str) else pin
            pin = ",".join(resolve_hosts(self._cluster, "the pin of clients.working", names))
        if self._cluster.worked:
            raise RaftmonError("clients.working was used twice on one cluster: values would no longer be unique")
        self._cluster.worked = True
        activity = self._cluster.activity
        activity.workload = name

        inner = self._cluster.inner
        parameters |= omit_missing_cas(name, parameters, hooks(inner.adapter).client_class())
        seed = inner.spec.seed
        load = LoadSpec(
            name,
            parameters,
            seed,
            clients,
            pin,
            rate,
            op_timeout_s=op_timeout_s,
            fail_over=fail_over,
            awaits_response=at_least > 0,
        )
        if fail_over:  # the outages depend on which nodes the clients could have asked
            update_settings(inner.folder, fail_over=True, pin=pin)

        run = self._cluster.run
        with run.working(load) as fleet:
            work = Work(so_far=fleet.stats, refusals=fleet.refusals())
            eventually(lambda: fleet.stats().ok >= at_least, f"{at_least} operations that were ok")
            yield work
        work.stats = run.facts.clients
        activity.test_actions.expects_no_service = not (at_least or work.stats.ok)

        if self._cluster.thorough and has_stale_reads(inner.system):
            # A deposed leader may answer for seconds after a heal, and a stale final read would count as a lost write.
            await_settled(inner, _RECONNECT_S, may_be_stale=True)
            # The new leader may have answered the read that went through the deposed one.
            until(self._has_at_most_one_leader, _RECONNECT_S, _POLL_S)
        if not activity.test_actions.expects_no_service:  # else the final reads would wait in vain, and follow the heal
            run.read_back(load)
        activity.test_actions.ran_workload = True

    def _has_at_most_one_leader(self) -> bool:
        statuses = self._cluster.inner.statuses(_STATUS_S).values()
        return sum(status is not None and status.leads for status in statuses) <= 1

    def work(self, seconds: float, name: str = "register", **options: Any) -> FleetStats:
        """Run a workload for ``seconds`` without any change to the cluster, and return its statistics."""
        with self.working(name, **options) as work:
            time.sleep(seconds)
        return work.stats


@stays_on_router()
class TestHistory:
    """The fixture ``history``: the clients' operations, and the checkers' verdict on them."""

    __test__ = False

    def __init__(self, cluster: TestCluster) -> None:
        self._cluster = cluster

    def operations(self) -> list[Operation]:
        """Return the recorded operations so far."""
        return list(read_recorded(self._cluster.inner.folder.path))

    def outages(self, least_ms: float = OUTAGE_MS) -> list[Incident]:
        """Return those ``incidents`` in which the whole cluster served no client."""
        return [incident for incident in self.incidents(least_ms) if incident.node is None]

    def incidents(self, least_ms: float = OUTAGE_MS) -> list[Incident]:
        """Return the cluster's and then the nodes' outages so far, with their causes and phases, as in the report.

        Each has lasted for ``least_ms`` or longer. Raises NotSetUp if no operation was recorded.
        """
        if not isinstance(least_ms, int | float) or not 0 < least_ms < math.inf:
            raise InputError(f"history: least_ms is {least_ms!r}: give a positive number of milliseconds")
        inner = self._cluster.inner
        facts = RunFacts(ended_ns=time.monotonic_ns(), faults=list(self._cluster.run.facts.faults))
        if not len(complete_facts(inner.folder, facts)):
            raise NotSetUp("no recorded operation shows whether the cluster served: use clients.working")

        return list(read_incidents(Recording.so_far(inner.folder, facts, inner.read_counters()), least_ms))

    def check(self, workload_name: str = "register") -> list[Result]:
        """Return every checker's result for the history so far. It is *unknown* if the final data were not read.

        An anomaly fails the test at its end in any case. A test that expects one needs ``judge=False``.
        """
        folder = self._cluster.inner.folder
        activity = self._cluster.activity
        if workload_name != "register":  # the default must not replace the checkers that the history selects
            activity.workload = activity.workload or workload_name

        facts = RunFacts(final_reads=self._cluster.run.facts.final_reads)
        account_for_unrecorded(folder, activity, facts, live=True)
        recording = Recording.so_far(folder, facts)
        checkers = choose_checkers(recording, workload_name, trusted=True)
        return run_checks(recording, checkers, only=(Kind.HISTORY, LAST_READS_NAME, RUN)).results

    def assert_valid(self, workload_name: str = "register") -> None:
        """Raise AssertionError with the checkers' messages unless the verdict is *valid*."""
        __tracebackhide__ = True
        results = self.check(workload_name)
        verdict = combine(results)
        if verdict is not Valid.YES:
            deciding = [result for result in results if result.valid is not Valid.YES] or results
            sentences = "\n".join(result.sentence for result in deciding)
            raise AssertionError(f"the history is {verdict.value}:\n{sentences}")

    def assert_stores_equal(self, timeout_s: float = 5.0) -> None:
        """Wait until all nodes are at the newest revision. Raise AssertionError unless their hashes are equal.

        Raises RaftmonError if the system lacks the capability Hash. Call it once per test, after the workload.
        """
        inner = self._cluster.inner
        self._cluster.run.compare_stores(timeout_s)
        results = run_checks(Recording.so_far(inner.folder, RunFacts()), (), only=[StoresAgree.name]).results
        if not results:
            raise RaftmonError(f"{inner.system} has no hash of its stores that could be compared")
        assert combine(results) is Valid.YES, "\n".join(result.sentence for result in results)
