"""Slow disks: a node's Raft layer runs ahead of what the node has stored or applied, or the node crashes meanwhile."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator

import pytest

from raftmon.adapters.hooks import CRASH, why_not_survived
from raftmon.adapters.raft_traits import lacks_members, lacks_snapshots, lacks_transfer, traits_of, with_early_snapshots
from raftmon.driver.quantities import counted
from raftmon.driver.run.faults.injector import FaultInjector
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.scripts.raft.members import begin_removal
from raftmon.driver.testing.scripts.raft.situations import end_without, explain_failure, require_late_delivery
from raftmon.driver.testing.scripts.raft.stores import check_same_store, lacks_stores
from raftmon.driver.testing.scripts.raft.transfers import allow_snapshot, begin_transfer, fall_behind, miss_writes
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
from raftmon.driver.testing.steering.fixture import TestRaft, cut_disk
from raftmon.setup.disks import disk
from raftmon.setup.disks.pages import CutShare

pytestmark = pytest.mark.cluster(nodes=3, disks=True, thorough=True)

_STALLED_TIMEOUTS = 4
"""A stalled sync outlasts a membership change and an election."""
_SNAPSHOT_SYNC_S = 1.0
_SYNCS_OF_DOWNLOAD = 2
"""A node may sync the file of a snapshot, and its directory, before its Raft layer learns of the snapshot."""
_UNANSWERED = 5
_CRASH_WINDOW_S = 0.3
"""A call to the disk lasts this long, so that a kill falls inside it."""
_MAX_CRASHES = 8
_TORN_VALUE = "x" * 120_000
_TORN_PAGES = CutShare(keep=1.0, torn=0.07)
"""Few pages are torn, so that the node most likely finds the beginning of the append."""


@contextlib.contextmanager
def _slow_down(raft: TestRaft, node: str, behaviour: disk.DiskBehaviour) -> Iterator[Callable[[], int]]:
    """Delay the calls that a node begins during a block, also beyond its end. Yield a function that counts them."""
    device = raft.cluster.inner.disk(node)
    earlier = device.usage()["delayed"]
    device.behave(behaviour)
    try:
        yield lambda: device.usage()["delayed"] - earlier
    finally:
        device.behave(disk.DiskBehaviour())


def _slow_syncs(raft: TestRaft, node: str, sync_s: float) -> contextlib.AbstractContextManager[Callable[[], int]]:
    return _slow_down(raft, node, disk.DiskBehaviour(fsync_ms=1000 * sync_s))


def _stall_store(raft: TestRaft, follower: str) -> bool:
    """Stall the sync by which a follower stores an applied write, but not its log. Return whether it has begun one."""
    raft.only(f"not (target {follower} and commit > {raft.index})")
    write = raft.propose(raft.leader)
    raft.expect(f"source {follower} MsgAppResp index >= {write.index}", accepted)

    with _slow_syncs(raft, follower, _STALLED_TIMEOUTS * raft.traits.election_timeout_s[1]) as count_syncs:
        raft.allow_all()
        return bool(raft.within(count_syncs, raft.quiet_s))


@pytest.mark.cluster(unless=lacks_members)
def test_unapplied_removal_counts(raft: TestRaft) -> None:
    """A node that knows that a removal is committed counts no vote of that member, even if its store lags (4.1).

    The test can stall a node's store only if the server syncs that store within a second of a write.
    """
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


def _end_without_sync(raft: TestRaft) -> None:
    lack = "a node acknowledges a snapshot without a sync, so a slow disk does not delay it"
    end_without(raft, lack, is_declared=raft.traits.syncs_snapshots)


def _is_blocked(raft: TestRaft, follower: str, snapshot: Message) -> bool:
    """Whether a follower has stopped responding to its leader since a snapshot."""
    latest = [snapshot, *raft.peek(f"source {follower} {FOLLOWS}", after=snapshot)][-1]
    return len(raft.peek(f"target {follower} {LEADS}", delivered, after=latest)) >= _UNANSWERED


@pytest.mark.cluster(
    unless=lambda adapter: lacks_snapshots(adapter) or lacks_transfer(adapter),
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

        raft.until(
            lambda: has_reached_raft() or raft.peek(acks, accepted, after=raft.step_ns),
            f"{follower} to install a snapshot",
        )
        if not count_syncs():
            _end_without_sync(raft)
        raft.release(late)
        released_ns = raft.now()

    ack = raft.sent(acks, accepted, after=snapshot)
    raft.need(ack is None or ack.time_ns > released_ns, f"{follower} had installed the snapshot before TimeoutNow")

    occasion = f"{follower} got TimeoutNow while it installed a snapshot"
    with explain_failure(occasion, snapshot):
        outcome = raft.require_progress()
    raft.kept(f"{occasion}; {outcome}", order, snapshot)


def _await_idle(raft: TestRaft, follower: str) -> None:
    """Wait until a follower responds to its leader, and has finished its syncs."""
    raft.expect(f"source {follower} {FOLLOWS}", after=raft.now())
    device = raft.cluster.inner.disk(follower)

    def is_idle() -> bool:
        syncs = device.usage()["synced"]
        time.sleep(_CRASH_WINDOW_S)
        return bool(device.usage()["synced"] == syncs)

    raft.within(is_idle, raft.quiet_s)  # some servers sync periodically


def _kill(raft: TestRaft, node: str) -> None:
    FaultInjector(raft.cluster.inner).inject("kill", node, host=False)


def _crash_in_sync(raft: TestRaft, follower: str, number: int) -> bool:
    """Let a snapshot arrive, and restart the follower in its sync with this number. False if it acknowledges first."""
    acks = f"source {follower} MsgAppResp index > {raft.index}"
    with _slow_syncs(raft, follower, _CRASH_WINDOW_S) as count_syncs:
        allow_snapshot(raft, follower)
        raft.until(
            lambda: count_syncs() >= number or raft.peek(acks, accepted, after=raft.step_ns),
            f"{follower} to store a snapshot",
        )
        if count_syncs() < number:
            return False
        _kill(raft, follower)

    raft.only(f"not (source {follower} or target {follower})", f"{raft.leader}->{follower} MsgHeartbeat")
    raft.cluster.inner.start(follower)
    return True


def _lacks_crashes(adapter: object) -> str | None:
    return why_not_survived(adapter, CRASH)


@pytest.mark.cluster(
    unless=lambda adapter: lacks_snapshots(adapter) or _lacks_crashes(adapter), configure=with_early_snapshots
)
def test_crash_during_snapshot(raft: TestRaft) -> None:
    """A node that crashes at any step of storing a snapshot starts again, and gets the leader's state (5.1).

    The node is killed during each of its first eight syncs. No power cut is simulated.
    """
    follower = raft.nodes[1]
    snapshots = f"target {follower} MsgSnap"
    miss_writes(raft, follower)

    crashes = 0
    while crashes < _MAX_CRASHES and _crash_in_sync(raft, follower, crashes + 1):
        crashes += 1
        snapshot = raft.expect(snapshots, delivered, after=0)
        with explain_failure(f"{follower} crashed in sync {crashes} of a snapshot's installation", snapshot):
            _await_idle(raft, follower)
    if not crashes:
        _end_without_sync(raft)

    occasion = f"{follower} crashed in {counted(crashes, 'sync')} of a snapshot's installation"
    with explain_failure(occasion, snapshot):
        outcome = raft.require_progress()
    if not lacks_stores(raft.cluster.inner.adapter):
        for node in raft.nodes[1:]:
            check_same_store(raft, node, f"after {occasion}", snapshot)
    raft.kept(f"{occasion}; {outcome}", snapshot)


def _tear_append(raft: TestRaft, follower: str) -> tuple[Message, int]:
    """Cut a follower's power between the write of a long entry and its sync. Return the append and the lost bytes."""
    inner = raft.cluster.inner
    raft.need(raft.leader != follower, f"{follower} became the leader")
    _await_idle(raft, follower)
    began_ns = raft.now()
    with _slow_down(raft, follower, disk.DiskBehaviour(write_ms=1000 * _CRASH_WINDOW_S)) as count_writes:
        raft.begin_write(raft.leader, value=_TORN_VALUE)
        raft.until(count_writes, f"{follower} to write an entry")
        _kill(raft, follower)

    lost_bytes = cut_disk(raft, follower, _TORN_PAGES)
    inner.start(follower)
    append = raft.expect(f"target {follower} MsgApp size > {len(_TORN_VALUE)}", after=began_ns)
    return append, lost_bytes


def _lacks_repair(adapter: object) -> str | None:
    if traits_of(adapter).repairs_torn_writes:
        return _lacks_crashes(adapter)
    return "the system does not promise to survive a torn write (trait repairs_torn_writes)"


@pytest.mark.cluster(unless=_lacks_repair)
def test_torn_append_is_repaired(raft: TestRaft) -> None:
    """A node discards an append that a power cut has torn. The entries before and after it stay durable (3.8).

    Pages are torn at random, which may leave nothing to repair.
    """
    follower = raft.nodes[1]
    occasion = f"after a power cut had torn an append of {follower}"
    for _ in range(_MAX_CRASHES):
        append, lost_bytes = _tear_append(raft, follower)
        with explain_failure(occasion, append):
            raft.require_progress()
        if lost_bytes:
            break
    raft.need(lost_bytes, "the power cuts tore no write")

    raft.only()
    _kill(raft, follower)
    raft.cluster.inner.start(follower)
    occasion += ", and it had restarted once more"
    with explain_failure(occasion, append):
        (end,) = raft.stand(follower)
    if end.index < raft.index:
        raft.broken(f"{occasion}, its log ends at entry {end.index}, not at {raft.index}", append, end)
    raft.kept(f"{follower} lost {lost_bytes:,} bytes of a torn append, and no acknowledged entry", append, end)
