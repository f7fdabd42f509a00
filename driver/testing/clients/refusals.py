"""Bounds for how long one request of an operator makes all writes fail (trait ``refusal_timeouts``)."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterable, Iterator

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.histories.operation import Outcome
from raftmon.driver.testing.bounds.premises import blame_machine, describe_bound, find_bound_s
from raftmon.driver.testing.bounds.waits import Waits
from raftmon.driver.testing.clients.writers import UniqueWrite, Writers
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.outcomes import RuleBroken, note
from raftmon.driver.testing.server_features.features import await_result


def measure_refusal_s(writes: Iterable[UniqueWrite]) -> float:
    """Return the longest time between the calls of two failed writes without a call of an acknowledged one between."""
    ended = sorted((write for write in writes if write.outcome is not None), key=lambda write: write.call_ns)
    runs = itertools.groupby(ended, key=lambda write: write.outcome is Outcome.OK)
    calls_ns = ([write.call_ns for write in run] for is_acknowledged, run in runs if not is_acknowledged)
    return max((run[-1] - run[0] for run in calls_ns), default=0) / 1e9


@contextlib.contextmanager
def bound_refusals(cluster: TestCluster, writers: Writers, request: str) -> Iterator[None]:
    """Require that the ``request`` in a block, such as ``a transfer``, stops the ``writers`` only briefly.

    A majority must be connected. Raises RuleBroken, or Undecided if the machine may be the cause.
    """
    bound_s = find_bound_s(cluster, traits_of(cluster.inner.adapter).refusal_timeouts)
    waits = Waits(cluster.inner)
    began_ns = time.monotonic_ns()
    yield

    ended_ns = time.monotonic_ns()
    missing = f"no write was acknowledged after {request}"
    await_result(cluster, lambda: writers.acknowledged_since(ended_ns), missing, RuleBroken)
    refusal_s = measure_refusal_s(writers.begun_since(began_ns))
    if bound_s is not None and refusal_s > bound_s:
        failure = (
            f"all writes failed for {refusal_s:.1f} s after {request}; the bound is {describe_bound(cluster, bound_s)}"
        )
        waited_s = waits.read_s()
        raise RuleBroken(failure) if refusal_s - waited_s > bound_s else blame_machine(failure, waited_s)
    if refusal_s:
        note(f"{request} stopped writes for {refusal_s:.1f} s")
