"""Snapshots (chapter 5): a snapshot replaces a prefix of the log, and nothing else."""

from __future__ import annotations

import time

import pytest

from raftmon.adapters.raft_traits import lacks_members, lacks_snapshots, traits_of, with_early_snapshots
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.members import add_spare, check_half_elects_nobody
from raftmon.driver.testing.scripts.raft.situations import (
    explain_failure,
    need_in_office,
    require_concurrent_writes,
    require_late_delivery,
)
from raftmon.driver.testing.scripts.raft.stores import check_same_store, lacks_stores
from raftmon.driver.testing.scripts.raft.transfers import fall_behind, miss_writes
from raftmon.driver.testing.server_features.features import pad_past_kept_entries
from raftmon.driver.testing.steering.conditions import (
    LEADS,
    accepted,
    delivered,
)
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, unless=lacks_snapshots, configure=with_early_snapshots, thorough=True)

_OUTDATED_SNAPSHOTS = 3
"""A compaction that was under way explains one outdated snapshot, but not so many in a row."""


def _install_snapshot(raft: TestRaft, follower: str) -> tuple[Message, Message]:
    """Let a follower fall behind and catch up by a snapshot. Return the snapshot and its acknowledgement."""
    leader = raft.leader
    fall_behind(raft, follower)
    snapshot = raft.sent(f"{leader}->{follower} MsgSnap", delivered, within_s=raft.patience_s)
    if snapshot is None:
        refusal = raft.expect(
            f"{follower}->{leader} MsgAppResp", lambda response: response.reject and response.delivered
        )
        resent = raft.sent(f"{leader}->{follower} MsgApp index <= {raft.index}", after=refusal)
        raft.need(not resent, f"{leader} has not compacted its log")
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"{leader} sends {follower} neither entry {raft.index + 1} nor a snapshot", refusal)

    ack = raft.expect(f"{follower}->{leader} MsgAppResp index >= {snapshot.snapshot_index}", accepted, after=snapshot)
    return snapshot, ack


def test_snapshot_brings_state(raft: TestRaft) -> None:
    """A follower that lacks compacted entries gets a snapshot, and replaces its store by it (5.1; figure 5.3)."""
    if reason := lacks_stores(raft.cluster.inner.adapter):
        not_applicable(reason)
    follower, third = raft.nodes[1:]
    first = _check_installed(raft, follower)[0]

    # Once the follower has compacted its own log, an index is no longer a position in that log.
    for _ in range(raft.traits.snapshot_writes or 0):
        raft.write(raft.leader)
    raft.settle()
    if raft.traits.defers_compaction:  # the first snapshot's sender keeps its log for a while
        raft.cluster.move_leader(third)
        raft.settle()
    raft.need(raft.leader != follower, f"{follower} became the leader")

    with explain_failure(f"when {follower} needed a second snapshot", first):
        second, ack = _check_installed(raft, follower)
    raft.kept(f"{follower} installed two snapshots, and has the same store as {raft.leader}", first, second, ack)


def _check_installed(raft: TestRaft, follower: str) -> tuple[Message, Message]:
    """Do ``_install_snapshot``, and compare the follower's store with the leader's."""
    snapshot, ack = _install_snapshot(raft, follower)
    raft.allow_all()
    raft.write(raft.leader)  # the applied index that a node reports may move only with entries
    check_same_store(raft, follower, f"after {follower} installed a snapshot", snapshot, ack)
    return snapshot, ack


def test_snapshot_keeps_last_entry(raft: TestRaft) -> None:
    """A node keeps the index and the term of the last entry of its snapshot, even across a restart (5.1)."""
    follower = raft.nodes[1]
    snapshot, ack = _install_snapshot(raft, follower)
    what = f"a snapshot up to entry {snapshot.snapshot_index} of term {raft.term}"

    def check_end(occasion: str) -> Message:
        with explain_failure(f"after {occasion}", snapshot):
            (end,) = raft.stand(follower)
        raft.need(not raft.sent(f"{LEADS} term > {raft.term}", after=0), "the leader changed too early")
        if end.index < snapshot.snapshot_index or end.log_term != raft.term:
            raft.broken(f"after {occasion}, the log of {follower} ends at {end.index} of term {end.log_term}", ack, end)
        return end

    check_end(what)
    fault = raft.crash(follower)
    end = check_end(f"{what} and a {fault}")
    raft.kept(f"{follower} kept {what} over a {fault}", snapshot, ack, end)


def test_old_snapshot_ignored(raft: TestRaft) -> None:
    """A follower does not go back to a snapshot that is older than what it has committed (figure 5.3)."""
    require_late_delivery(raft)
    leader, follower, _ = raft.nodes
    snapshots = f"{leader}->{follower} MsgSnap"
    late = raft.hold(snapshots, 1)
    fall_behind(raft, follower)
    old = raft.expect(snapshots)

    raft.allow_all()
    write = raft.propose(leader)
    ack = raft.expect(f"{follower}->{leader} MsgAppResp index >= {write.index}", accepted)
    raft.expect(f"{leader}->{follower} {LEADS} commit >= {write.index}", after=ack)
    raft.only(raft.heartbeats(leader))
    raft.release(late)
    time.sleep(raft.quiet_s)
    raft.need(raft.newest_term() == old.term, f"{leader} lost its leadership too early")

    with explain_failure(f"{follower} got a snapshot older than its committed entry {write.index}", old):
        (end,) = raft.stand(follower)
    if end.index < write.index:
        raft.broken(
            f"{follower} went back from entry {write.index} to a snapshot at {old.snapshot_index}", old, ack, end
        )
    raft.kept(f"{follower} kept entry {write.index} after a late snapshot at {old.snapshot_index}", old, ack, end)


def test_old_leaders_snapshot_refused(raft: TestRaft) -> None:
    """A node installs no snapshot from the leader of an earlier term (figure 5.3, step 1)."""
    old, follower, leader = raft.nodes
    snapshots = f"{old}->{follower} MsgSnap"
    late = raft.hold(snapshots)
    fall_behind(raft, follower)
    snapshot = raft.expect(snapshots)

    term = raft.elect(leader, follower)
    raft.release(late)
    time.sleep(raft.quiet_s)
    (end,) = raft.stand(follower)
    if end.index >= snapshot.snapshot_index:
        raft.broken(f"{follower}, in term {term}, installed a snapshot of term {snapshot.term}", snapshot, end)
    raft.kept(f"{follower}, in term {term}, refused a snapshot of term {snapshot.term}", snapshot, end)


def test_snapshot_keeps_later_entries(raft: TestRaft) -> None:
    """A follower whose log has the last entry of a snapshot keeps the entries after it (figure 5.3, step 6)."""
    require_late_delivery(raft)
    require_concurrent_writes(raft)
    leader, follower, third = raft.nodes
    heartbeats = raft.heartbeats(leader)
    responses = f"{follower}->{leader} MsgAppResp"

    raft.only(heartbeats, "MsgApp", f"source {third} MsgAppResp")
    committed = raft.index + pad_past_kept_entries(raft.cluster, leader)
    raft.need(raft.newest_term() == raft.term, f"{leader} lost its leadership too early")

    # The follower gets all entries and one more. It does not learn of their commit, nor the leader of its copies.
    late = raft.hold(f"{third}->{leader} MsgAppResp index > {committed}")
    raft.only(heartbeats, "MsgApp")
    writes = [raft.begin_write(leader) for _ in range(raft.traits.snapshot_writes or 0)]
    raft.expect(f"{third}->{leader} MsgAppResp index >= {committed + len(writes)}", accepted)
    raft.only(heartbeats, f"{leader}->{follower} MsgApp")
    later = raft.propose(leader)
    ack = raft.expect(f"{responses} index >= {later.index}", accepted)

    # A lost entry makes the follower refuse an append. The leader then goes back to entries that it has compacted.
    raft.only(heartbeats)
    lost = raft.propose(leader)
    raft.release(late)
    raft.until(lambda: all(write.succeeded() for write in writes), "the commit of the writes")
    snapshots = f"{leader}->{follower} MsgSnap"
    raft.only(heartbeats, f"{leader}->{follower} MsgApp index >= {lost.index}", f"{responses} reject", snapshots)
    snapshot = raft.expect(snapshots, delivered)
    raft.expect(responses, accepted, after=snapshot)

    (end,) = raft.stand(follower)
    what = f"its entry {later.index} at a snapshot up to entry {snapshot.snapshot_index}"
    if end.index < later.index:
        raft.broken(f"{follower} deleted {what}", ack, snapshot, end)
    raft.kept(f"{follower} kept {what}", ack, snapshot, end)


def _lacks_deferred_compaction(adapter: object) -> str | None:
    if traits_of(adapter).defers_compaction:
        return lacks_snapshots(adapter)
    return "a leader may compact its log while it sends a snapshot (trait defers_compaction)"


@pytest.mark.cluster(unless=_lacks_deferred_compaction)
def test_log_outlasts_snapshot(raft: TestRaft) -> None:
    """A busy leader keeps the entries after a snapshot that it sends, so that one snapshot is enough (5.1)."""
    leader, follower, _ = raft.nodes
    raft.intercept(f"{follower}->{leader} MsgAppResp index > {raft.index} and not reject", "drop")
    snapshots = [_install_snapshot(raft, follower)[0]]

    def is_progress(sent: Message) -> bool:
        installed = snapshots[-1].snapshot_index
        return sent.delivered and (sent.snapshot_index > installed or sent.index <= installed < sent.last_index)

    for _ in range(_OUTDATED_SNAPSHOTS):
        fall_behind(raft, follower)
        sent = raft.expect(f"{leader}->{follower} (MsgApp or MsgSnap) term = {raft.term}", is_progress)
        if sent.kind == "MsgApp":
            writes = raft.traits.snapshot_writes
            raft.kept(f"{leader} still had the entries after its snapshot {writes} writes later", snapshots[-1], sent)
            return
        snapshots.append(sent)

    cause = f"{leader} compacted the entries after each before it was acknowledged"
    raft.broken(f"{follower} needed {len(snapshots)} snapshots in a row: {cause}", *snapshots)


@pytest.mark.cluster(spares=1, unless=lambda adapter: lacks_snapshots(adapter) or lacks_members(adapter))
def test_snapshot_brings_members(raft: TestRaft) -> None:
    """A follower takes the members from a snapshot, because the entries that changed them are gone (5.1)."""
    # The last node stays behind, because a new member may ask the first one for the members.
    leader, _, follower = raft.nodes
    raft.only(f"not (source {follower} or target {follower})", raft.heartbeats(leader))
    if raft.traits.defers_compaction:  # if the new member needs a snapshot, no compaction may follow for a while
        miss_writes(raft, follower)
    add_spare(raft)
    change = raft.expect("MsgApp op = conf_change", lambda append: append.last_index > raft.index, after=0)
    snapshot, _ = _install_snapshot(raft, follower)
    raft.need(snapshot.snapshot_index >= change.last_index, "the snapshot is older than the change of the members")
    raft.settle()
    check_half_elects_nobody(raft, follower, leader, "after a snapshot with an added member")
