"""Begins transfers of a snapshot or of the leadership in a directed test."""

from __future__ import annotations

from raftmon.adapters.capabilities import MoveLeader
from raftmon.driver.testing.server_features.features import pad_past_kept_entries
from raftmon.driver.testing.steering.conditions import ASKS
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Pending


def fall_behind(raft: TestRaft, follower: str, value: object = 1) -> None:
    """Have the leader compact entries that a follower lacks. Afterwards a snapshot can reach it, but no entry."""
    miss_writes(raft, follower, value)
    allow_snapshot(raft, follower)


def _exclude(raft: TestRaft, follower: str) -> tuple[str, str]:
    """Return the conditions that leave a follower only its heartbeats."""
    return f"not (source {follower} or target {follower})", raft.heartbeats(raft.leader, follower)


def miss_writes(raft: TestRaft, follower: str, value: object = 1) -> None:
    """Make so many writes without a follower that it needs a snapshot. It goes on getting only heartbeats."""
    raft.only(*_exclude(raft, follower))
    cause_snapshot(raft, value)


def cause_snapshot(raft: TestRaft, value: object = 1) -> None:
    """Make so many writes that the nodes that get them compact their logs."""
    pad_past_kept_entries(raft.cluster, raft.leader)
    for _ in range(raft.traits.snapshot_writes or 0):
        raft.write(raft.leader, value=value)


def allow_snapshot(raft: TestRaft, follower: str) -> None:
    """Let a snapshot reach a follower that has missed writes, but not the first entry that it lacks."""
    link = f"{raft.leader}->{follower}"
    # The follower refuses these appends, which shows the leader where its log ends.
    probes = f"{link} MsgApp index > {raft.index}"
    raft.only(*_exclude(raft, follower), probes, f"{link} MsgSnap", f"source {follower} and not {ASKS}")


def begin_transfer(raft: TestRaft, target: str) -> Pending:
    """Ask the leader once to transfer its leadership to a node."""
    inner = raft.cluster.inner
    host = inner.topology.host
    return raft.begin(
        lambda: inner.capability(MoveLeader).move_leader(host(raft.leader), host(target), raft.patience_s)
    )
