"""Changes of members in a directed test."""

from __future__ import annotations

from raftmon.adapters.capabilities import Members
from raftmon.driver.run.faults.base import Unavailable
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.steering.conditions import (
    FOLLOWS,
    LEADS,
    accepted,
    pre_votes,
    votes,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Pending


def add_spare(raft: TestRaft, *, learner: bool = False) -> str:
    """Add the first spare node to the members, start it, wait until it has the log, and return its name."""
    node = start_spare(raft, learner=learner)
    raft.expect(f"source {node} MsgAppResp index > {raft.index}", accepted)
    return node


def start_spare(raft: TestRaft, *, learner: bool = False) -> str:
    """Add the first spare node to the members, start it, wait until it responds to the leader, and return its name."""
    node = raft.cluster.inner.topology.spares[0].name
    try:
        raft.members.add(node, learner=learner)
    except Unavailable as error:
        raise NotSetUp(str(error)) from error

    # A new node may give up if the peer that it asks for the members is behind. That breaks no property of Raft.
    raft.may_exit.add(node)
    raft.expect(f"source {node} {FOLLOWS}")
    raft.may_exit.remove(node)
    return node


def begin_removal(raft: TestRaft, through: str, node: str) -> Pending:
    """Ask ``through`` once to remove a node from the members. The node is left running."""
    inner = raft.cluster.inner
    host = inner.topology.host
    raft.may_exit.add(node)
    return raft.begin(lambda: inner.capability(Members).remove_member(host(through), host(node), raft.patience_s))


def check_half_elects_nobody(raft: TestRaft, candidate: str, voter: str, occasion: str) -> None:
    """Check that a node knows all four members: its own vote and one more must not elect it."""
    others = [node for node in raft.nodes if node != candidate]
    raft.stand(*raft.nodes)
    raft.get_ahead(candidate, *others)
    raft.only(pre_votes(candidate, *others), votes(candidate, voter))
    vote = raft.expect(f"{voter}->{candidate} MsgVoteResp", lambda vote: vote.delivered and not vote.reject)

    if leads := raft.sent(f"source {candidate} {LEADS} term >= {vote.term}", within_s=raft.quiet_s):
        raft.broken(f"{occasion}, {candidate} won with the votes of 2 of 4 members", vote, leads)
    raft.kept(f"{occasion}, {candidate} did not win with the votes of 2 of 4 members", vote)
