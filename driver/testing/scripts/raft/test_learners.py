"""Learners (4.2.1): members that receive the log, but are part of no majority."""

from __future__ import annotations

import pytest

from raftmon.adapters.capabilities import Learners
from raftmon.adapters.raft_traits import lacks_learners
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.members import add_spare
from raftmon.driver.testing.scripts.raft.situations import (
    check_too_few_copies,
    commit_in_new_term,
    need_in_office,
)
from raftmon.driver.testing.scripts.raft.test_reads import Reader
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    accepted,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.pending import Pending

pytestmark = pytest.mark.cluster(nodes=3, spares=1, unless=lacks_learners, thorough=True)

_MISSED_WRITES = 20
_ELECTIONS = 3


def _add_learner(raft: TestRaft) -> str:
    learner = add_spare(raft, learner=True)
    raft.settle()
    return learner


def test_learner_copy_does_not_count(raft: TestRaft) -> None:
    """A learner's copy of an entry does not count for its commit (4.2.1)."""
    learner = _add_learner(raft)
    check_too_few_copies(raft, learner, f"only it and the learner {learner} have")


def test_learner_confirms_no_read(raft: TestRaft) -> None:
    """A learner's response does not confirm the leader for a read (4.2.1, 6.4)."""
    if raft.traits.reads == "local":
        not_applicable("reads may be stale (trait reads)")
    learner = _add_learner(raft)
    old, leader, voter = (node for node in raft.nodes if node != learner)
    key = raft.write(old)
    reader = Reader(raft, old, key)  # it connects, so that the next read arrives while the node still leads
    raft.expect(f"{leader}->{old} MsgAppResp index > {raft.index}", accepted)

    with raft.paused(old):
        commit_in_new_term(raft, leader, voter, key=key, value=2)
        raft.only(replication(old, learner), replication(leader, voter))
        read = reader.begin()

    response = raft.expect(f"{learner}->{old} {FOLLOWS}", delivered)
    reader.check(read, f"while only the learner {learner} confirmed it as the leader", response)
    reader.check_late_result()


def test_learner_does_not_stand(raft: TestRaft) -> None:
    """A learner starts no election (4.2.1)."""
    learner = _add_learner(raft)
    voter = raft.nodes[1]
    raft.only()
    requests = f"{voter}->{raft.leader} {ASKS}"
    last = raft.until(
        lambda: raft.peek(requests, after=raft.step_ns)[_ELECTIONS - 1 :], f"{_ELECTIONS} elections of {voter}"
    )[0]

    if request := raft.sent(f"source {learner} {ASKS}"):
        raft.broken(f"the learner {learner} started an election", request)
    raft.kept(f"the learner {learner} started no election while {voter} started {_ELECTIONS}", last)


def test_learner_catches_up_before_promotion(raft: TestRaft) -> None:
    """A learner gets a vote only when it has caught up with the leader's log (4.2.1)."""
    if not raft.traits.promotes_caught_up:
        not_applicable("the system leaves the time of a promotion to its operator (trait promotes_caught_up)")
    learner = _add_learner(raft)
    leader = raft.leader
    raft.only(f"not target {learner}", raft.heartbeats(leader))
    for _ in range(_MISSED_WRITES):
        raft.write(leader)

    inner = raft.cluster.inner
    host = inner.topology.host

    def begin_promotion() -> Pending:
        return raft.begin(lambda: inner.capability(Learners).promote(host(leader), host(learner), raft.patience_s))

    promotion = begin_promotion()
    missed = raft.expect(f"{leader}->{learner} MsgApp entries > 0")
    what = f"{learner}, which lacks {_MISSED_WRITES} of {raft.index + _MISSED_WRITES} entries"
    if promotion.succeeded(raft.patience_s):
        raft.broken(f"{leader} promoted {what}", missed)
    if change := raft.sent(f"source {leader} MsgApp op = conf_change index >= {raft.index}"):
        raft.broken(f"{leader} did not confirm the promotion of {what}, but appended it", missed, change)
    need_in_office(raft, leader, raft.term, raft.now())
    raft.need_connected(leader, promotion.error)

    # The missing entries were the reason only if the same request succeeds without them.
    raft.allow_all()
    is_promoted = raft.within(
        lambda: promotion.succeeded() or begin_promotion().succeeded(raft.patience_s), raft.patience_s
    )
    raft.need(is_promoted, f"{leader} did not promote {learner} after it could catch up, either: {promotion.error}")
    raft.kept(f"{leader} did not promote {what}, until it had caught up", missed)
