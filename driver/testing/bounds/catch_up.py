"""Bounds how long a node lags behind its leader after a heal (trait ``catch_up_timeouts``).

Time counts only while the node reports its applied index, the cluster has a leader, and TCP could have delivered. So
the start of a process and an election, which the oracle of progress judges, are no part of it.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Collection, Iterator, Set
from dataclasses import dataclass

from raftmon.adapters.capabilities import Inspect, capability
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.faults.base import Background
from raftmon.driver.storage.fault_record import FaultRecord
from raftmon.driver.testing.bounds.backoff import find_end_of_backoff_s
from raftmon.driver.testing.bounds.premises import blame_machine, describe_bound, find_bound_s
from raftmon.driver.testing.bounds.waits import Waits
from raftmon.driver.testing.fixtures.anomalies import find_stall_bug
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import Stuck, Undecided
from raftmon.monitor.stored_counters import RuleWindowRow
from raftmon.setup.util.mechanisms import Mechanism
from raftmon.setup.util.waiting import until

SLOW_CATCH_UP = "slow catch-up"
SILENT_CONNECTION = "silent connection kept"
"""The symptoms of a ``KnownBug``. With the second, the node caught up in time once TCP had retransmitted."""

_SAMPLE_S = 0.25
_STATUS_S = 1.0
_LONGEST_STEP_S = 1.0
"""If two samples are further apart, the machine may have stood still between them."""
_PATIENCE_BOUNDS = 3
_WITHOUT_BACKOFF = {Mechanism.MESSAGES, Mechanism.DISK, Mechanism.MAINTENANCE, Mechanism.TRANSFER}


@dataclass(slots=True)
class Lag:
    """The counted time for which a node has lagged, and the part of it after TCP's latest possible retransmission."""

    counted_s: float = 0.0
    after_backoff_s: float = 0.0
    has_ended: bool = False


def _list_cuts(cluster: TestCluster, but: Set[str] = frozenset()) -> list[tuple[float, float]]:
    """Return the start and the end of each past fault and rule, unless all its mechanisms are among ``but``."""
    periods: list[FaultRecord | RuleWindowRow] = [
        *cluster.run.facts.faults,
        *cluster.inner.read_counters().rule_windows,
    ]
    return [
        (period.start_ns / 1e9, period.stop_ns / 1e9)
        for period in periods
        if period.stop_ns and not (period.mechanisms and but >= set(period.mechanisms))
    ]


class CatchUp:
    """Measures how some running nodes catch up after the heal that has just happened. Without a bound, it does nothing.

    ``lags`` has each node's result.
    """

    def __init__(self, cluster: TestCluster, nodes: Collection[str]) -> None:
        inner = cluster.inner
        traits = traits_of(inner.adapter)
        self._cluster = cluster
        self._inspect = capability(inner.adapter, Inspect)
        is_measurable = self._inspect is not None and len(nodes) > 1 and not cluster.fault_count
        self._bound_s = find_bound_s(cluster, traits.catch_up_timeouts) if is_measurable else None
        self.lags = {node: Lag() for node in nodes if self._bound_s}

        # Any fault may delay the counting, but only one that stops packets can put the blame on TCP's backoff.
        faults = _list_cuts(cluster) if self._bound_s else []
        cuts = _list_cuts(cluster, but=_WITHOUT_BACKOFF) if self._bound_s else []
        self._reachable_s = find_end_of_backoff_s(faults, traits.silent_connection_s)
        self._retransmitted_s = max(self._reachable_s, find_end_of_backoff_s(cuts))
        self._target: int | None = None  # the highest applied index when all nodes first reported theirs
        self._sampled_s = 0.0
        self._lagging: set[str] = set()  # at that sample
        self._waits: Waits | None = None
        self._waited_s = 0.0

    @contextlib.contextmanager
    def measuring(self) -> Iterator[None]:
        """Measure during a block, which may wait for a recovery in its own way, and then until all have caught up."""
        if self._bound_s is None:
            yield
            return

        sampler = Background("catch-up")
        sampler.repeat(_SAMPLE_S, self._sample)
        try:
            yield
        finally:
            sampler.end()
        backoff_s = max(0.0, self._retransmitted_s - time.monotonic())
        until(self._sample, backoff_s + _PATIENCE_BOUNDS * self._bound_s)

    def _sample(self) -> bool:
        """Count the time since the last sample for the nodes that still lag. Return whether all have caught up."""
        if all(lag.has_ended for lag in self.lags.values()):
            return True
        now_s = time.monotonic()
        lagging = self._find_lagging()
        if lagging and self._cluster.inner.find_leader() is None:
            lagging = set()

        since_s = max(self._sampled_s, now_s - _LONGEST_STEP_S)
        for node in lagging & self._lagging:
            self.lags[node].counted_s += max(0.0, now_s - max(since_s, self._reachable_s))
            self.lags[node].after_backoff_s += max(0.0, now_s - max(since_s, self._retransmitted_s))
        if lagging and now_s + _LONGEST_STEP_S > self._reachable_s:
            self._waits = self._waits or Waits(self._cluster.inner)
            self._waited_s = self._waits.read_s()
        self._sampled_s, self._lagging = now_s, lagging
        return all(lag.has_ended for lag in self.lags.values())

    def _find_lagging(self) -> set[str]:
        """Return the nodes that report an index below the target, and note those that have reached it."""
        inner = self._cluster.inner
        assert self._inspect is not None
        reports = {node: self._inspect.applied_index(inner.topology.host(node), _STATUS_S) for node in self.lags}
        indexes = {node: index for node, index in reports.items() if index is not None}
        if self._target is None:
            if len(indexes) < len(reports):
                return set()
            self._target = max(indexes.values())

        # A snapshot may leave the reported index as it is until the next entry.
        is_quiet = max(indexes.values(), default=0) <= self._target
        for node, index in indexes.items():
            lag = self.lags[node]
            lag.has_ended = lag.has_ended or index >= self._target
            if is_quiet and not lag.has_ended and node in self._lagging:
                lag.has_ended = inner.serves(node, _SAMPLE_S)
        return {node for node in indexes if not self.lags[node].has_ended}

    def judge(self) -> None:
        """Raise Stuck if a node has exceeded the bound, and Undecided if the machine may be the cause."""
        for node, lag in sorted(self.lags.items(), key=lambda item: -item[1].counted_s):
            assert self._bound_s is not None
            if lag.counted_s > self._bound_s:
                self._judge_excess(node, lag, self._bound_s)
            elif not lag.has_ended:
                raise Undecided(f"after the heal, {node} did not report that it had caught up")

    def _judge_excess(self, node: str, lag: Lag, bound_s: float) -> None:
        failure = (
            f"after the heal, {node} lagged behind its leader for {'' if lag.has_ended else 'over '}"
            f"{lag.counted_s:.1f} s in which TCP could deliver; the bound is {describe_bound(self._cluster, bound_s)}"
        )
        is_backoff = lag.has_ended and lag.after_backoff_s <= bound_s
        is_known = is_backoff and find_stall_bug(self._cluster, SILENT_CONNECTION)
        if lag.counted_s - self._waited_s <= bound_s and not is_known:
            raise blame_machine(failure, self._waited_s)
        if not is_backoff:
            raise Stuck(failure, SLOW_CATCH_UP)

        silent_s = traits_of(self._cluster.inner.adapter).silent_connection_s
        cause = f"it may have waited for TCP's backoff, instead of replacing a silent connection after {silent_s:g} s"
        raise Stuck(f"{failure}; {cause}", SILENT_CONNECTION)


@contextlib.contextmanager
def bound_catch_up(cluster: TestCluster, nodes: Collection[str]) -> Iterator[None]:
    """Require that these running members catch up in time. Enter the block directly after a heal.

    The block may wait for the recovery, and its own errors come first. Nothing is written. Raises as ``judge`` does.
    """
    catch_up = CatchUp(cluster, nodes)
    with catch_up.measuring():
        yield
    catch_up.judge()
