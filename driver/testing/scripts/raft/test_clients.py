"""Clients (chapter 6): requests through followers, and service after an election."""

from __future__ import annotations

import pytest

from raftmon.adapters.base import Definite
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.situations import (
    need_in_office,
    require_late_delivery,
)
from raftmon.driver.testing.steering.conditions import (
    FOLLOWS,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.messages import Message

pytestmark = pytest.mark.cluster(nodes=3)


def _count_entries(appends: list[Message], key: str) -> int:
    """Return how many entries have a key. An append that repeats entries of an earlier one is left out."""
    count = 0
    counted_until = 0
    for append in appends:
        if append.index >= counted_until:
            count += sum(key.encode() in logged for logged in append.head.keys)
            counted_until = append.last_index
    return count


def test_forwarded_write_appended_once(raft: TestRaft) -> None:
    """A follower that forwards a write does not make two commands of it (6.2, 6.3)."""
    leader, follower, _ = raft.nodes

    def find_appends(node: str) -> tuple[int, list[Message]]:
        write = raft.begin_write(node)
        if not write.succeeded(raft.patience_s) and isinstance(write.error, Definite) and node == follower:
            not_applicable("a follower refuses writes")
        raft.need(write.succeeded(), f"the write through {node} failed")
        raft.write(leader)  # a copy would be in the log before this write
        raft.catch_up()
        appends = raft.messages(f'source {leader} MsgApp key has "{write.key}"')
        return _count_entries(appends, write.key), appends

    usual, _ = find_appends(leader)
    if not usual:
        not_applicable("the codec does not show the keys of entries")
    count, appends = find_appends(follower)
    raft.need(count, f"{leader} lost its leadership too early")
    if count > usual:
        raft.broken(f"one write through {follower} became {count} entries", appends[0], appends[-1])
    raft.kept(f"a write through {follower} was appended once", appends[0])


def test_new_leader_serves_reads(raft: TestRaft) -> None:
    """A new leader finds out what is committed without waiting for a client's write (6.4)."""
    old, leader, third = raft.nodes
    key = raft.write(old)
    raft.settle()
    raft.need(raft.leader == old, f"{old} lost its leadership too early")
    term = raft.elect(leader, also=[replication(leader, old, third)])
    raft.allow_all()
    response = raft.expect(f"target {leader} {FOLLOWS}", delivered)

    client = raft.cluster.recorded(leader)
    if not raft.within(lambda: [client.read(key)], raft.patience_s):
        need_in_office(raft, leader, term, raft.now())
        raft.need(not raft.sent(f"MsgApp term = {term} entries > 0", after=0), f"{leader} answered no read")
        raft.broken(
            f"{leader} appended nothing in term {term}, and answered no read for {raft.patience_s:g} s", response
        )
    raft.kept(f"{leader} answered a read before any write in term {term}", response)


def test_read_index_serves_its_own_read(raft: TestRaft) -> None:
    """A follower uses a read index only for the reads that had arrived when it asked for that index (6.4)."""
    require_late_delivery(raft)
    leader, follower, third = raft.nodes
    key = raft.write(leader)
    raft.read(follower, key)
    responses = f"{leader}->{follower} MsgReadIndexResp"
    if not raft.sent(responses):
        not_applicable("a follower does not ask its leader for a read index")

    raft.allow_all()
    late = raft.hold(responses, 1)
    raft.read(follower, key)
    old_index = raft.expect(responses)

    raft.only(raft.heartbeats(leader), replication(leader, third))
    raft.write(leader, key, 2)
    client = raft.cluster.recorded(follower, raft.patience_s)
    read = raft.begin(lambda: client.read(key))
    request = raft.expect(f"{follower}->{leader} MsgReadIndex")
    raft.release(late)

    if read.succeeded(raft.quiet_s) and read.result != 2:
        raft.broken(
            f"{follower} used the index of an earlier read, and missed an acknowledged write", old_index, request
        )
    raft.kept(f"{follower} ignored the late index of an earlier read", old_index, request)
