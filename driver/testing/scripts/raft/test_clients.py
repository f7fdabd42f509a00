"""Clients (chapter 6): requests through followers."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.situations import end_without
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)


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
    """A follower that forwards a write does not turn it into two commands (6.2, 6.3)."""
    leader, follower, _ = raft.nodes
    if not raft.follower_serves(follower, lambda client: client.write(raft.new_key(), 1)):
        end_without(raft, "a follower does not forward writes", is_declared=raft.traits.serves_at_followers)

    def find_appends(node: str) -> tuple[int, list[Message]]:
        write = raft.begin_write(node)
        raft.need(write.succeeded(raft.patience_s), f"the write through {node} failed: {write.error}")
        raft.write(leader)  # a copy would be in the log before this write
        raft.catch_up()
        appends = raft.peek(f'source {leader} MsgApp key has "{write.key}"', after=raft.step_ns)
        return _count_entries(appends, write.key), appends

    usual, _ = find_appends(leader)
    if not usual:
        not_applicable("the codec does not show the keys of entries")
    count, appends = find_appends(follower)
    raft.need(count, f"{leader} lost its leadership too early")
    if count > usual:
        raft.broken(f"one write through {follower} became {count} entries", appends[0], appends[-1])
    raft.kept(f"a write through {follower} was appended once", appends[0])
