"""Decides whether a bound on time holds for a test, and whether an excess is the server's or the machine's."""

from __future__ import annotations

from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.run.cluster.health import has_lasting_rules
from raftmon.driver.testing.fixtures.cluster_fixture import TestCluster
from raftmon.driver.testing.fixtures.steerable import FOLLOW_STREAMS
from raftmon.driver.testing.outcomes import Undecided


def find_bound_s(cluster: TestCluster, timeouts: float | None) -> float | None:
    """Return a trait's bound in seconds, or None if it does not hold.

    The user's rules may slow the cluster down, and a backup may have any size.
    """
    inner = cluster.inner
    if timeouts is None or not cluster.is_shipped or cluster.activity.has_outside_backup:
        return None
    if inner.spec.scripts or set(inner.spec.rules) - {FOLLOW_STREAMS} or has_lasting_rules(inner):
        return None
    return timeouts * traits_of(inner.adapter).election_timeout_s[1]


def describe_bound(cluster: TestCluster, bound_s: float) -> str:
    """Return a text such as ``4 election timeouts (8 s)``."""
    return f"{bound_s / traits_of(cluster.inner.adapter).election_timeout_s[1]:g} election timeouts ({bound_s:g} s)"


def blame_machine(failure: str, waited_s: float) -> Undecided:
    """Return the error for an excess that the waits of a busy machine may explain."""
    return Undecided(f"{failure}, but the machine was too busy for {waited_s:.1f} s of that time: run less on it")
