"""Leadership transfer (3.10)."""

from __future__ import annotations

import time

import pytest

from raftmon.adapters.base import Definite, Indefinite
from raftmon.adapters.raft_traits import lacks_transfer
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.scripts.raft.situations import (
    NS_PER_S,
    SURE_SHARE,
    need_in_office,
)
from raftmon.driver.testing.scripts.raft.transfers import begin_transfer
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    LEADS,
    accepted,
    delivered,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft

_RETRY_S = 0.02


pytestmark = pytest.mark.cluster(nodes=3, unless=lacks_transfer, thorough=True)


def test_transfer_elects_updated_target(raft: TestRaft) -> None:
    """A leader sends TimeoutNow only to a node that has its whole log, and that node leads the next term (3.10)."""
    leader, target, third = raft.nodes
    orders = f"{leader}->{target} MsgTimeoutNow"
    raft.only(raft.heartbeats(leader), replication(leader, third))
    write = raft.propose(leader)
    raft.until(write.succeeded, "the commit of a write")
    transfer = begin_transfer(raft, target)
    if early := raft.sent(orders, within_s=raft.quiet_s):
        raft.broken(f"{leader} sent TimeoutNow to {target}, which lacks entry {write.index}", write.append, early)
    raft.need_connected(leader, transfer.error)
    need_in_office(raft, leader, raft.term, raft.now())

    def transfer_again() -> Message | None:
        begin_transfer(raft, target)  # the first transfer may have been aborted
        return raft.sent(orders, delivered, within_s=raft.quiet_s)

    raft.allow_all()
    order = raft.until(transfer_again, f"a message {orders}")
    request = raft.sent(f"source {target} {ASKS}", after=order, within_s=raft.patience_s)
    if request is None:
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"{target} started no election after TimeoutNow", order)

    leads = _check_elected(raft, order, request)
    raft.kept(
        f"{leader} waited until {target} had entry {write.index}, and {target} leads term {leads.term}", order, leads
    )


def _check_elected(raft: TestRaft, order: Message, request: Message) -> Message:
    """Check that the election which TimeoutNow has started is won. Return the target's first message as the leader."""
    leader, target = order.source, order.target
    successors = f"{LEADS} term > {raft.term}"

    def find_successor() -> Message | None:
        successor = raft.sent(successors, within_s=raft.quiet_s)
        if successor is None:  # a heartbeat may have ended a round of pre-votes
            begin_transfer(raft, target)
        return successor

    leads = raft.within(find_successor, raft.patience_s)
    if leads is None:
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"{target} did not win after TimeoutNow, and {leader} still leads term {raft.term}", order, request)

    # A repeated order may start another election.
    orders = raft.peek(f"{leader}->{target} MsgTimeoutNow", delivered, after=raft.step_ns)
    later_term = raft.advance_term(raft.term, len(orders) + 1)
    if leads.source != target or leads.term >= later_term:
        _need_free_voters(raft, target, f"term > {raft.term} term < {later_term}")
        raft.broken(f"{target} got no vote after TimeoutNow, and {leads.source} leads term {leads.term}", order, leads)
    return leads


def _need_free_voters(raft: TestRaft, candidate: str, terms: str) -> None:
    """Raise NotSetUp if a busy machine may have made a candidate lose. However slow, a free voter grants its vote."""
    responses = f"target {candidate} MsgVoteResp"
    raft.need(not raft.sent(f"not source {candidate} and MsgVote {terms}"), "another election intervened")
    raft.need(not raft.sent(f"{responses} {terms}", accepted), "the votes were late")
    raft.need(not raft.has_calls or raft.sent(responses), "the calls for votes have timed out")


def test_transfer_pauses_writes(raft: TestRaft) -> None:
    """A leader accepts no write during a transfer, and aborts a transfer that does not complete (3.10)."""
    leader, target, _ = raft.nodes
    raft.hold("MsgTimeoutNow")
    client = raft.client(leader)
    client.write(raft.new_key(), 1)

    def write() -> bool:
        try:
            client.write(raft.new_key(), 1)
        except (Definite, Indefinite) as error:
            raft.need_asked(client, error)
            return False
        raft.need_asked(client, None)
        return True

    # The messages are recorded with a delay, so the writes cannot wait until the transfer shows.
    deadline_ns = raft.now() + SURE_SHARE * raft.traits.election_timeout_s[0] * NS_PER_S
    begin_transfer(raft, target)
    attempts = []
    while (began_ns := raft.now()) < deadline_ns:
        is_accepted = write()
        if not is_accepted or raft.now() < deadline_ns:
            attempts.append((began_ns, is_accepted))
        time.sleep(_RETRY_S)

    order = raft.expect(f"{leader}->{target} MsgTimeoutNow")
    during = [is_accepted for began_ns, is_accepted in attempts if began_ns > order.time_ns]
    raft.need(during, "the transfer began too late")
    if any(during):
        raft.broken(f"{leader} acknowledged {sum(during)} writes during its transfer to {target}", order)

    if not raft.within(write, raft.patience_s):
        need_in_office(raft, leader, raft.term, raft.now())
        raft.broken(f"{leader} still leads and refuses writes, {raft.patience_s:g} s after a lost TimeoutNow", order)
    raft.kept(f"{leader} acknowledged none of {len(during)} writes during a transfer, and one after it", order)
