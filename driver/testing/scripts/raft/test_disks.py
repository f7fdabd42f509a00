"""Slow disks: a node's Raft layer runs ahead of what the node has stored or applied."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

import pytest

from raftmon.adapters.raft_traits import lacks_snapshots, with_early_snapshots
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.members import begin_removal, lacks_members
from raftmon.driver.testing.scripts.raft.situations import explain_failure, require_late_delivery
from raftmon.driver.testing.scripts.raft.transfers import begin_transfer, fall_behind, lacks_transfer
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    replication,
    votes,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.messages import Message
from raftmon.setup.disks import disk

pytestmark = pytest.mark.cluster(nodes=3, disks=not disk.why_not(), thorough=True)

_STALLED_TIMEOUTS = 4
"""A stalled sync outlasts a membership change and an election."""
_SNAPSHOT_SYNC_S = 1.0
_SYNCS_OF_DOWNLOAD = 2
"""A node may sync the file of a snapshot, and its directory, before its Raft layer learns of the snapshot."""
_UNANSWERED = 5


@contextlib.contextmanager
def _slow_syncs(raft: TestRaft, node: str, sync_s: float) -> Iterator[Callable[[], int]]:
    """Delay the syncs that a node begins during a block, also beyond its end. Yield a function that counts them."""
    device = raft.cluster.inner.disk(node)
    device.behave(disk.Behaviour(fsync_ms=1000 * sync_s))
    try:
        yield lambda: device.usage()["delayed"]
    finally:
        device.behave(disk.Behaviour())


def _stall_store(raft: TestRaft, follower: str) -> bool:
    """Stall the sync by which a follower stores an applied write, but not its log. Return whether it has begun one."""
    raft.only(f"not (target {follower} and commit > {raft.index})")
    write = raft.propose(raft.leader)
    raft.expect(f"source {follower} MsgAppResp index >= {write.index}", accepted)

    with _slow_syncs(raft, follower, _STALLED_TIMEOUTS * raft.traits.election_timeout_s[1]) as count_syncs:
        raft.allow_all()
        return bool(raft.within(count_syncs, raft.quiet_s))


@pytest.mark.cluster(unless=lambda adapter: lacks_members(adapter) or disk.why_not())
def test_unapplied_removal_counts(raft: TestRaft) -> None:
    """A node that knows that a removal is committed counts no vote of that member, even if its store lags (4.1)."""
    leader, follower, removed = raft.nodes
    is_stalled = _stall_store(raft, follower)

    raft.only(replication(leader, follower))
    raft.cluster.cut(leader, removed)  # the leader's transport may tell the node of its removal, which ends it
    begin_removal(raft, leader, removed)
    index = raft.expect(f"{leader}->{follower} MsgApp op = conf_change").last_index
    commit = raft.expect(f"{leader}->{follower} {LEADS} commit >= {index}", delivered)

    raft.only(pre_votes(follower, removed), votes(follower, removed))
    request = raft.expect(f"source {follower} {ASKS}")
    leads = raft.sent(f"source {follower} {LEADS}", within_s=raft.quiet_s)
    raft.cluster.kill(removed)

    who = f"{follower}, whose store was stalled," if is_stalled else follower
    if leads:
        raft.broken(f"{who} won with the vote of {removed} after it learned of that node's removal", commit, leads)
    raft.kept(f"{who} did not win with the vote of the removed {removed}", commit, request)


def _is_blocked(raft: TestRaft, follower: str, snapshot: Message) -> bool:
    """Whether a follower has stopped responding to its leader since a snapshot."""
    latest = [snapshot, *raft.messages(f"source {follower} {FOLLOWS}", after=snapshot)][-1]
    return len(raft.messages(f"target {follower} {LEADS}", delivered, after=latest)) >= _UNANSWERED


@pytest.mark.cluster(
    unless=lambda adapter: lacks_snapshots(adapter) or lacks_transfer(adapter) or disk.why_not(),
    configure=with_early_snapshots,
)
def test_timeout_now_during_snapshot(raft: TestRaft) -> None:
    """A node that gets TimeoutNow while it installs a snapshot stays alive, and catches up (3.10, 5.1)."""
    require_late_delivery(raft)
    leader, follower, _ = raft.nodes
    orders = f"{leader}->{follower} MsgTimeoutNow"
    late = raft.hold(orders)
    begin_transfer(raft, follower)
    order = raft.expect(orders)
    time.sleep(raft.traits.election_timeout_s[0])  # the leader aborts the transfer, and earlier syncs end

    with _slow_syncs(raft, follower, _SNAPSHOT_SYNC_S) as count_syncs:
        fall_behind(raft, follower)
        snapshot = raft.expect(f"{leader}->{follower} MsgSnap", delivered)
        raft.need(snapshot.term == order.term, f"{leader} lost its leadership too early")
        acks = f"source {follower} MsgAppResp index >= {snapshot.snapshot_index}"

        def has_reached_raft() -> bool:
            syncs = count_syncs()
            return syncs > _SYNCS_OF_DOWNLOAD or (syncs > 0 and _is_blocked(raft, follower, snapshot))

        raft.until(lambda: has_reached_raft() or raft.messages(acks, accepted), f"{follower} to install a snapshot")
        if not count_syncs():
            not_applicable("a node acknowledges a snapshot without a sync, so a slow disk does not delay it")
        raft.release(late)
        released_ns = raft.now()

    ack = raft.sent(acks, accepted, after=snapshot)
    raft.need(ack is None or ack.time_ns > released_ns, f"{follower} had installed the snapshot before TimeoutNow")

    occasion = f"{follower} got TimeoutNow while it installed a snapshot"
    with explain_failure(occasion, snapshot):
        outcome = raft.require_progress()
    raft.kept(f"{occasion}; {outcome}", order, snapshot)
