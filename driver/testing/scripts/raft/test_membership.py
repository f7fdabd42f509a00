"""Changes of members (chapter 4): one at a time, and the majority is that of the current members."""

from __future__ import annotations

import time
from functools import partial

import pytest

from raftmon.adapters.raft_traits import lacks_members
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.members import add_spare, begin_removal, check_half_elects_nobody
from raftmon.driver.testing.scripts.raft.situations import (
    check_too_few_copies,
    commit_in_new_term,
    find_commit,
    need_in_office,
    replicate_to,
    suggest_half,
)
from raftmon.driver.testing.steering.conditions import (
    LEADS,
    accepted,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft

pytestmark = pytest.mark.cluster(nodes=3, unless=lacks_members, thorough=True)

_CHANGE = "conf_change"


def _leave_change_open(raft: TestRaft) -> Message:
    """Have the leader append the removal of the last node, which reaches no follower. Return that append."""
    raft.only(raft.heartbeats(raft.leader))
    begin_removal(raft, raft.leader, raft.nodes[-1])
    return raft.expect(f"source {raft.leader} MsgApp op = {_CHANGE}")


def _end_term_with_open_change(raft: TestRaft) -> Message:
    change = _leave_change_open(raft)
    end, *_ = raft.stand(*raft.nodes)
    raft.need(end.index >= change.last_index, f"{raft.leader} did not keep its uncommitted change")
    return change


def _has_change_after(index: int, append: Message) -> bool:
    """Whether an append has a change behind an entry. It may also repeat earlier ones, down to the log's first."""
    later = append.last_index - index
    return later > 0 and _CHANGE in append.head.operations[-later:]


def _check_no_second_change(raft: TestRaft, first: Message, term: int) -> None:
    leader, follower, removed = raft.nodes
    has_second_change = partial(_has_change_after, first.last_index)

    removal = begin_removal(raft, leader, follower)
    what = f"while the change in entry {first.last_index} was not committed"
    if second := raft.sent(f"source {leader} MsgApp", has_second_change, within_s=2 * raft.quiet_s):
        raft.broken(f"{leader}, in term {second.term}, began another membership change {what}", first, second)
    need_in_office(raft, leader, term, raft.now())
    raft.need_connected(leader, removal.error)

    # The open change was the reason only if the same request leads to an entry once that change is committed.
    def request_again() -> Message | None:
        begin_removal(raft, leader, follower)
        return raft.sent(f"source {leader} MsgApp", has_second_change, within_s=raft.quiet_s)

    raft.cluster.kill(removed)
    raft.only(replication(leader, follower))
    raft.expect(f"{follower}->{leader} MsgAppResp index >= {first.last_index}", accepted)
    second = raft.within(request_again, raft.patience_s)
    raft.cluster.kill(follower)
    raft.need(
        second, f"{leader} did not begin the second change after the first, either: {removal.error or 'no answer'}"
    )
    raft.kept(f"{leader}, in term {term}, did not begin a requested membership change {what}", first, second)


def test_one_change_at_a_time(raft: TestRaft) -> None:
    """A leader begins a membership change only when the previous one is committed (4.1)."""
    _check_no_second_change(raft, _leave_change_open(raft), raft.term)


def test_inherited_change_blocks_next(raft: TestRaft) -> None:
    """A new leader begins no membership change while one of an earlier term is not committed (4.1)."""
    leader, follower, _ = raft.nodes
    _check_no_second_change(raft, _end_term_with_open_change(raft), raft.elect(leader, follower))


@pytest.mark.cluster(nodes=4)
def test_replaced_change_is_undone(raft: TestRaft) -> None:
    """A node whose uncommitted membership change is replaced goes back to the previous members (4.1)."""
    old, leader, *others = raft.nodes
    _end_term_with_open_change(raft)
    commit_in_new_term(raft, leader, *others)
    raft.settle()
    check_half_elects_nobody(raft, old, leader, "after its removal of a member was replaced")


@pytest.mark.cluster(spares=1)
def test_added_member_counts(raft: TestRaft) -> None:
    """After a member was added, a commit needs a majority of the new members (4.1)."""
    if raft.traits.commits_with_half:
        not_applicable("2 of 4 members may commit (trait commits_with_half)")
    added = add_spare(raft)
    raft.settle()
    check_too_few_copies(raft, raft.nodes[1], f"2 of 4 members have after {added} was added", suggest_half(raft))


@pytest.mark.cluster(spares=1)
def test_members_are_durable(raft: TestRaft) -> None:
    """After a restart, a node uses the latest members in its log, not those that it first started with (4.1)."""
    voter, node, _ = raft.nodes
    add_spare(raft)
    raft.settle()
    time.sleep(raft.quiet_s)  # the node applies the change, and stores that it has
    raft.crash(node)
    raft.settle()
    check_half_elects_nobody(raft, node, voter, "after a member was added and it restarted")


@pytest.mark.cluster(nodes=4)
def test_removed_member_does_not_count(raft: TestRaft) -> None:
    """After a member was removed, a majority of the remaining members commits an entry (4.1)."""
    removed = raft.nodes[-1]
    raft.until(begin_removal(raft, raft.leader, removed).succeeded, f"the removal of {removed}")
    raft.cluster.kill(removed)
    raft.settle()

    leader, follower, _ = raft.nodes
    write, ack = replicate_to(raft, follower)

    what = f"entry {write.index}, which 2 of 3 members have"
    if not write.succeeded(raft.patience_s) and not find_commit(raft, leader, write):
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"after {removed} was removed, {leader} did not commit {what}", write.append, ack)
    raft.kept(f"after {removed} was removed, {leader} committed {what}", write.append, ack)


def test_removed_leader_steps_down(raft: TestRaft) -> None:
    """A leader steps down when its own removal is committed, and the other members elect a leader (4.2.2)."""
    leader = raft.leader
    begin_removal(raft, leader, leader)
    change = raft.expect(f"MsgApp op = {_CHANGE}")

    successor = raft.sent(f"not source {leader} and {LEADS} term > {raft.term}", within_s=raft.patience_s)
    if successor is None:
        commit = raft.expect(f"source {leader} {LEADS} commit >= {change.last_index}")
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"{leader} still leads {raft.patience_s:g} s after it committed its own removal", change, commit)
    commit = raft.expect(f"{LEADS} commit >= {change.last_index}")
    raft.cluster.kill(leader)
    raft.kept(f"{leader} was removed, and {successor.source} leads term {successor.term}", change, commit, successor)
