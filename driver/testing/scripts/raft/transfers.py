"""Begins transfers of a snapshot or of the leadership in a directed test."""

from __future__ import annotations

from raftmon.adapters.capabilities import MoveLeader
from raftmon.adapters.raft_traits import traits_of
from raftmon.driver.testing.steering.conditions import ASKS
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Pending


def fall_behind(raft: TestRaft, follower: str, value: object = 1) -> None:
    """Have the leader compact entries that a follower lacks. Afterwards a snapshot can reach it, but no entry."""
    leader = raft.leader
    without_follower = (f"not (source {follower} or target {follower})", raft.heartbeats(leader, follower))
    raft.only(*without_follower)
    for _ in range(raft.traits.snapshot_writes or 0):
        raft.write(leader, value=value)

    # The follower refuses these appends, which shows the leader where its log ends.
    probes = f"{leader}->{follower} MsgApp index > {raft.index}"
    raft.only(*without_follower, probes, f"{leader}->{follower} MsgSnap", f"source {follower} and not {ASKS}")


def lacks_transfer(adapter: object) -> str | None:
    """Return why a system's leadership cannot be transferred as in section 3.10, or None."""
    if not isinstance(adapter, MoveLeader):
        return "the adapter cannot transfer the leadership (capability MoveLeader)"
    if not traits_of(adapter).timeout_now:
        return "the adapter does not declare that a transfer uses TimeoutNow (trait timeout_now)"
    return None


def begin_transfer(raft: TestRaft, target: str) -> Pending:
    """Ask the leader once to transfer its leadership to a node."""
    inner = raft.cluster.inner
    host = inner.topology.host
    return raft.begin(
        lambda: inner.capability(MoveLeader).move_leader(host(raft.leader), host(target), raft.patience_s)
    )
