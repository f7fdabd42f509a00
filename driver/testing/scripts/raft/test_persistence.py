"""Persistence (3.8): term, vote and log are on the disk before a node acts on them.

Each test stops a node as its message passes the monitor, and then cuts its power. The node is only killed if the system
does not promise to survive power cuts. Without FUSE it is killed too, but the test is then broken or not set up.
"""

from __future__ import annotations

import pytest

from raftmon.adapters.hooks import CRASH, why_not_survived
from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.lifecycle.start import IF_POSSIBLE
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.ballots import Rivals, announcements, check_refused
from raftmon.driver.testing.scripts.raft.situations import (
    await_repair,
    commit_in_new_term,
    explain_failure,
    leave_orphans,
    need_orphans,
    replicate_to,
    require_late_delivery,
    require_pre_vote,
)
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    rejected,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.setup.disks import disk


def _why_not_restartable(adapter: object) -> str | None:
    return why_not_survived(adapter, CRASH)


pytestmark = pytest.mark.cluster(nodes=3, disks=IF_POSSIBLE, unless=_why_not_restartable, thorough=True)

_SLOW_WRITE_MS = 60
_ENOUGH_RESPONSES = 3  # the first ones may belong to earlier requests
_RELEASE_S = 0.5  # from the decision to release a message to its arrival, on a busy machine


def _stop_at(raft: TestRaft, node: str, message: str) -> None:
    """Stop a node when it sends a message. Its disk is slow, so that it cannot finish a write that it began late."""
    if raft.cuts_power:
        raft.cluster.inner.disk(node).behave(disk.DiskBehaviour(write_ms=_SLOW_WRITE_MS))
    raft.intercept(f"source {node} {message}", f"pause {node}")


def _crash(raft: TestRaft, node: str) -> str:
    """Drop all messages, so that the node learns nothing from the others, and crash it. Return the fault's name."""
    raft.only()
    if raft.cuts_power:
        raft.cluster.inner.disk(node).behave(disk.DiskBehaviour())
    return raft.crash(node)


def _first_request(raft: TestRaft, node: str, fault: str) -> Message:
    """Return the first request of a restarted node, which shows its term and its last entry."""
    started_ns = raft.cluster.inner.restarted()[node]
    request = raft.sent(f"source {node} {ASKS}", after=started_ns, within_s=raft.patience_s)
    if request is None:
        # A node that lost its whole log knows no members, and does not campaign. It tells a leader what it has.
        raft.allow_all()
        refusal = raft.expect(f"source {node} MsgAppResp", rejected)
        resent = raft.expect(f"target {node} MsgApp index = 0", after=refusal)
        raft.broken(f"{node} has an empty log after a {fault}", refusal, resent)
    return request


def test_own_term_is_durable(raft: TestRaft) -> None:
    """A candidate stores its new term before it counts its own vote, so a node remembers a term that it won (3.8)."""
    _, candidate, voter = raft.nodes
    leads = f"{LEADS} term > {raft.term}"
    _stop_at(raft, candidate, leads)
    raft.elect(candidate, voter)
    _check_term(raft, candidate, raft.expect(f"source {candidate} {leads}"))


def test_learned_term_is_durable(raft: TestRaft) -> None:
    """A node stores a later term before it responds in it, even if it neither votes nor appends (3.8)."""
    leave_orphans(raft)  # so that the voter refuses
    voter, candidate, third = raft.nodes
    raft.get_ahead(candidate, voter, terms=3)
    # Otherwise the voter may start an election before its crash, and store a term for that reason.
    raft.intercept(f"{voter}->{candidate} MsgVoteResp term > {raft.newest_term(voter, candidate)}", f"pause {voter}")
    raft.only(pre_votes(candidate, third), f"{candidate}->{voter} MsgVote")
    request = raft.expect(f"{candidate}->{voter} MsgVote", delivered)

    # A node that refuses silently shows the term only when it campaigns.
    kinds = "(MsgVoteResp or MsgVote)" if raft.traits.refuses_silently else "MsgVoteResp"
    message = raft.expect(f"source {voter} {kinds} term >= {request.term}")
    if message.kind == "MsgVoteResp":
        has_stood = raft.sent(f"source {voter} MsgVote term >= {request.term}")
        raft.need(message.reject and not has_stood, f"{voter} voted in term {message.term}")
    _check_term(raft, voter, message)


def test_term_of_append_is_durable(raft: TestRaft) -> None:
    """A node stores the term of a new leader before it responds to that leader, even if it appends nothing (3.8)."""
    voter, leader, follower = raft.nodes
    replicate_to(raft, leader)  # so that the follower refuses the appends of the next term
    raft.stand(*raft.nodes)
    raft.get_ahead(leader, follower, terms=3)
    term = raft.elect(leader, voter)

    responses = f"{FOLLOWS} term >= {term}"
    _stop_at(raft, follower, responses)
    appends = f"{leader}->{follower} {LEADS}"
    began_ns = raft.now()
    raft.only(raft.heartbeats(leader, voter), announcements(raft, leader, follower))
    if not raft.sent(appends, delivered, within_s=raft.quiet_s):  # this leader begins with older entries
        raft.only(raft.heartbeats(leader, voter), appends)
    arrived = raft.expect(appends, delivered, after=began_ns)

    def has_responded() -> bool:
        terms = [response.term for response in raft.peek(f"source {follower} {FOLLOWS}", after=arrived)]
        return len(terms) >= _ENOUGH_RESPONSES or max(terms, default=0) >= term

    raft.until(has_responded, f"{follower} to respond to its leader")
    response = raft.sent(f"source {follower} {responses}", after=began_ns)
    if response is None:  # nats-server refuses with the term of its last entry
        not_applicable("a node that refuses an append does not respond with its current term")
    has_stood = raft.sent(f"source {follower} MsgVote term >= {term}", after=0)
    raft.need(not has_stood, f"{follower} reached term {term} as a candidate")
    _check_term(raft, follower, response)


def _check_term(raft: TestRaft, node: str, message: Message) -> None:
    fault = _crash(raft, node)
    request = _first_request(raft, node, fault)

    term = raft.term_before(request)
    # The request does not show the candidate's id that a ranked term included.
    has_forgotten = term < raft.advance_term(message.term, 0)
    if has_forgotten and message.kind == "MsgVote":
        not_applicable("a node does not respond to a candidate that it refuses, and may ask for votes before it stores")
    if has_forgotten:
        raft.broken(f"{node} was in term {message.term}, and is in term {term} after a {fault}", message, request)
    raft.kept(f"{node} remembered term {message.term} after a {fault}", message, request)


def test_vote_is_durable(raft: TestRaft) -> None:
    """A node stores its vote before it responds, so that it cannot vote again in that term after a restart (3.8)."""
    voter, first, second = raft.nodes
    _check_vote(raft, Rivals(raft, voter, first, second, restarts=True))


def test_vote_in_known_term_is_durable(raft: TestRaft) -> None:
    """A node stores its vote even if it already knew the term, and only the vote changes (3.8)."""
    require_pre_vote(raft)
    require_late_delivery(raft)
    voter, first, second = raft.nodes
    if raft.has_calls:
        not_applicable("a held call does not outlast the restart of its server")
    rivals = Rivals(raft, voter, first, second)

    # The voter learns the term from a candidate that refuses it a pre-vote.
    raft.only(pre_votes(voter, first))
    response = raft.expect(f"{first}->{voter} MsgPreVoteResp", delivered)
    if not response.reject or raft.term_before(raft.stand(voter)[0]) != rivals.term:
        raft.need(not raft.traits.always_pre_votes, f"{voter} did not learn term {rivals.term} from a refusal")
        not_applicable("a node does not learn a term from the refusal of a pre-vote")
    _check_vote(raft, rivals)


def _check_vote(raft: TestRaft, rivals: Rivals) -> None:
    voter, first, second = raft.nodes
    _stop_at(raft, voter, f"target {first} MsgVoteResp and not reject")
    vote = rivals.ask(first)
    raft.need(vote.granted, f"{voter} refused the first candidate")

    rivals.forget_connections(second)
    fault = _crash(raft, voter)
    if raft.has_pre_vote:
        _first_request(raft, voter, fault)
        # Some nodes notice a dead connection only when they send. The second message is on a new one.
        started_ns = raft.cluster.inner.restarted()[voter]
        raft.within(lambda: len(raft.peek(f"{second}->{voter} {ASKS}", after=started_ns)) > 1, raft.patience_s)
    elif raft.has_calls:  # the candidate dials for its request
        raft.wait_started(voter)
    else:  # the request must arrive after the voter has its connections, and before its timer starts the next term
        raft.wait_started(voter)
        started_ns = raft.now()
        shortest_s = raft.traits.election_timeout_s[0]
        wait_s = max(shortest_s / 4, shortest_s - _RELEASE_S)
        raft.within(lambda: raft.peek(f"{second}->{voter} MsgVote", after=started_ns), wait_s)

    voted = f"{voter} voted for {first} in term {rivals.term}, had a {fault}"
    check_refused(raft, rivals.ask(second), voted, vote.response)


def test_acknowledged_entry_is_durable(raft: TestRaft) -> None:
    """A follower stores an entry before it acknowledges it, and keeps it although it is not committed (3.8)."""
    leader, follower, third = raft.nodes
    acks = f"MsgAppResp index > {raft.index}"
    _stop_at(raft, follower, acks)
    raft.only(raft.heartbeats(leader, third), f"{leader}->{follower} {LEADS}")
    raft.propose(leader)
    ack = raft.expect(f"source {follower} {acks}", accepted)

    fault = _crash(raft, follower)
    with explain_failure(f"{follower} did not recover the acknowledged entry {ack.index} after a {fault}", ack):
        end = _first_request(raft, follower, fault)
    if end.index < ack.index:
        raft.broken(f"{follower} acknowledged entry {ack.index}, and lacks it after a {fault}", ack, end)
    raft.kept(f"{follower} has the acknowledged entry {ack.index} after a {fault}", ack, end)


def test_leader_counts_only_durable_copy(raft: TestRaft) -> None:
    """A leader counts its own copy of an entry only when it has stored it (3.8, 10.2.1)."""
    leader, follower, _ = raft.nodes
    commits = f"{LEADS} commit > {raft.index}"
    raft.only(raft.heartbeats(leader), replication(leader, follower))
    _stop_at(raft, leader, commits)
    raft.propose(leader)
    commit = raft.expect(f"source {leader} {commits}")

    fault = _crash(raft, leader)
    end = _first_request(raft, leader, fault)
    what = f"{leader} committed entry {commit.commit} with one follower"
    if end.index < commit.commit:
        raft.broken(f"{what}, and lacks it after a {fault}", commit, end)
    raft.kept(f"{what}, and has it after a {fault}", commit, end)


def test_truncation_is_durable(raft: TestRaft) -> None:
    """Entries that a follower replaced do not come back after a restart (3.5, 3.8)."""
    orphans = leave_orphans(raft, 5)
    follower, leader, third = raft.nodes
    append = commit_in_new_term(raft, leader, third, follower)
    ack = await_repair(raft, follower, append)
    need_orphans(raft, orphans)

    fault = _crash(raft, follower)
    end = _first_request(raft, follower, fault)
    if end.log_term <= raft.term:
        state = f"ends in term {end.log_term} again" if end.log_term else "is empty"
        raft.broken(f"the log of {follower} {state} after a {fault}", ack, end)
    last_sent = max(sent.last_index for sent in raft.peek(f"target {follower} MsgApp term > {raft.term}"))
    if end.index > last_sent:
        raft.broken(f"{follower} was sent entries up to {last_sent}, and has {end.index} after a {fault}", ack, end)
    raft.kept(f"the log of {follower} ends with the new leader's entries after a {fault}", ack, end)
