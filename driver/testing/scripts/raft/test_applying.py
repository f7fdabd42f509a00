"""Applying (figure 2, All Servers): a node applies the committed entries, only those, in order, and once."""

from __future__ import annotations

import time

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.capabilities import Inspect
from raftmon.adapters.hooks import hooks
from raftmon.driver.testing.clients.load import has_operation
from raftmon.driver.testing.outcomes import NotSetUp, not_applicable
from raftmon.driver.testing.scripts.raft.situations import (
    count_nodes_with_quorum_of_three,
    leave_orphans,
    need_in_office,
    need_orphans,
    replicate_to,
    require_all_vote,
    suggest_half,
)
from raftmon.driver.testing.scripts.raft.stores import check_same_store, lacks_stores
from raftmon.driver.testing.steering.conditions import (
    LEADS,
    accepted,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_BATCH = 4


@pytest.mark.cluster(nodes=count_nodes_with_quorum_of_three, unless=lacks_stores)
def test_uncommitted_not_applied(raft: TestRaft) -> None:
    """Neither a leader nor a follower applies an entry before it is committed (3.5)."""
    require_all_vote(raft)
    leader, follower, *_ = raft.nodes
    write, ack = replicate_to(raft, follower)

    what = f"entry {write.index}, which 2 of {len(raft.nodes)} nodes have"
    if early := raft.within(
        lambda: [node for node in (leader, follower) if raft.has_applied(node, write.key)], raft.quiet_s
    ):
        raft.broken(f"{' and '.join(early)} applied {what}{suggest_half(raft)}", write.append, ack)
    need_in_office(raft, leader, write.append.term, ack)
    raft.kept(f"neither {leader} nor {follower} applied {what}", write.append, ack)


def test_own_log_is_not_committed(raft: TestRaft) -> None:
    """Neither a restart nor an election commits the entries in a node's log (figure 2, commitIndex; 3.8)."""
    orphans = leave_orphans(raft)
    leader, voter, _ = raft.nodes
    raft.crash(leader)
    term = raft.elect(leader, voter)
    raft.begin_write(leader)  # a heartbeat need not carry the commit index
    append = raft.expect(f"source {leader} MsgApp term >= {term}")
    need_orphans(raft, orphans)

    what = f"entry {orphans.first}, which no follower has"
    if commit := raft.sent(f"source {leader} {LEADS} commit >= {orphans.first}", within_s=raft.quiet_s):
        raft.broken(f"after a restart and an election, {leader} committed {what}", commit)
    raft.kept(f"after a restart and an election, {leader} did not commit {what}", append)


@pytest.mark.cluster(unless=lacks_stores)
def test_applied_in_order(raft: TestRaft) -> None:
    """A node that learns of several committed entries at once applies all of them, in the order of the log (3.5)."""
    leader, follower, third = raft.nodes
    raft.only(raft.heartbeats(leader), replication(leader, third))
    keys = [raft.write(leader) for _ in range(_BATCH)]
    for value in range(2, 2 + _BATCH):
        raft.write(leader, keys[-1], value)

    raft.allow_all()
    ack = raft.expect(f"source {follower} MsgAppResp index >= {raft.index + 2 * _BATCH}", accepted)
    check_same_store(raft, follower, f"after {follower} caught up", ack)
    raft.kept(f"{follower} applied {2 * _BATCH} missed writes with the same result as {leader}", ack)


@pytest.mark.cluster(unless=lacks_stores)
def test_applied_once(raft: TestRaft) -> None:
    """After a restart, a node does not apply an entry that its store already contains (3.8)."""
    leader, follower, _ = raft.nodes
    key = raft.new_key()
    client = raft.client(leader)
    # The first compare-and-set fails, but would succeed if both were applied again. Revisions show a repetition, too.
    changes: tuple[tuple[int | None, int], ...] = ((1, 2), (None, 1)) if has_operation(raft.cluster, "cas") else ()
    if changes and not hooks(raft.cluster.inner.adapter).cas_creates:
        raft.write(leader, key, 0)
        changes = ((1, 2), (0, 1))
    for expected, new in changes:
        try:
            client.cas(key, expected, new)
        except Definite as refusal:
            raft.need_connected(leader, refusal)
        except Indefinite as error:
            raise NotSetUp(f"a compare-and-set has an unknown outcome: {error}") from error
    raft.need(not changes or raft.read(leader, key) == 1, f"{leader} refused a compare-and-set whose condition held")
    raft.write(leader)
    check_same_store(raft, follower, "before the restart")

    time.sleep(raft.quiet_s)  # a store may reach the disk later than the log
    raft.crash(follower)
    restarted_ns = raft.now()
    raft.write(leader)
    ack = raft.expect(f"source {follower} MsgAppResp", accepted, after=restarted_ns)
    check_same_store(raft, follower, f"after a restart of {follower}", ack)
    if not changes and raft.cluster.inner.capability(Inspect) is None:
        not_applicable("without cas, a write that is applied twice leaves the same store")
    raft.kept(f"after a restart, {follower} has the same store as {leader}", ack)
