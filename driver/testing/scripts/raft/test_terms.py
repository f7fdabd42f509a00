"""Terms (3.3): a later term wins, and messages of an earlier one have no effect."""

from __future__ import annotations

import time
from typing import NoReturn

import pytest

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import NotSetUp
from raftmon.driver.testing.scripts.raft import situations
from raftmon.driver.testing.scripts.raft.ballots import ask_free_voter, await_response, choose_later_term, elect_in_term
from raftmon.driver.testing.steering.advice import describe_deposed, list_elections
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    replication,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.network import ANY

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_MANY_MESSAGES = 10
_RACE_NS = 40_000_000  # responses that are closer together may have waited in one buffer
_IGNORED_MESSAGES = 6
_MANY_ELECTIONS = 5
_MAX_ROUNDS = 5


def test_leader_steps_down_at_later_term(raft: TestRaft) -> None:
    """A leader that receives a response of a later term becomes a follower (3.3)."""
    leader, ahead, third = raft.nodes
    situations.outrun_leader(raft, ahead, third)

    raft.only(replication(leader, ahead, third))
    raft.begin_write(leader)  # some leaders read the term only in responses to entries
    request = raft.expect(f"{leader}->{ahead} {LEADS}", delivered)
    later_terms = f"{ahead}->{leader} {FOLLOWS} term > {raft.term}"
    if not raft.sent(later_terms, within_s=raft.quiet_s if raft.traits.refuses_silently else raft.patience_s):
        is_silent = raft.traits.refuses_silently or _ignores_leader(raft, ahead)
        raft.need(is_silent, f"{leader} got no response of a later term from {ahead}")
        lack = "a node does not respond to the leader of an earlier term"
        situations.end_without(raft, lack, request, is_declared=raft.traits.answers_old_leader)
    response = raft.expect(later_terms, delivered)

    stood = raft.sent(f"source {leader} {ASKS}", after=response, within_s=raft.patience_s)
    if stood is None:
        if not raft.sent(f"source {leader} {LEADS}", after=raft.now(), within_s=raft.quiet_s):
            _report_missing_timer(raft, response, ahead)
        responses = raft.peek(later_terms, delivered, after=raft.step_ns)
        raft.need(len(responses) >= _MANY_MESSAGES, f"{leader} is neither leader nor candidate")
        raft.broken(f"{leader} still leads term {raft.term} after {len(responses)} responses of a later one", response)
    raft.kept(f"{leader} left term {raft.term} at a response of term {response.term}", request, response, stood)


def _report_missing_timer(raft: TestRaft, response: Message, rival: str) -> NoReturn:
    """End the test for a leader that has been silent since a response. A rival's elections show how long that is."""
    leader = raft.leader
    elections = list_elections(raft.peek(f"{rival}->{leader} {ASKS}", after=response))
    raft.need(len(elections) >= _MANY_ELECTIONS, f"{leader} is neither leader nor candidate")

    raft.allow_all()
    alive = raft.expect(f"source {leader} {ANY}")
    raft.need(alive.kind.endswith("Resp"), f"{leader} was slow")
    silence = f"{describe_deposed(leader, raft.term)} in {raft.patience_s:g} s"
    raft.broken(f"{silence}, while {rival} started {len(elections)}", response, elections[-1], alive)


def _ignores_leader(raft: TestRaft, node: str) -> bool:
    """Whether a node that runs has responded to none of many messages of the leader."""
    arrived = raft.peek(f"{raft.leader}->{node} {LEADS}", delivered, after=raft.step_ns)
    if len(arrived) < _MANY_MESSAGES or raft.peek(f"source {node} {FOLLOWS}", after=raft.step_ns):
        return False
    return bool(raft.peek(f"source {node} {ASKS}", after=arrived[_MANY_MESSAGES - 1]))


def test_leader_follows_later_leader(raft: TestRaft) -> None:
    """A leader that receives an append of a later term adopts that term, and follows (3.3).

    A leader that resigns as soon as it resumes from a pause is tested as a follower.
    """
    old, new, third = raft.nodes
    with raft.paused(old):
        append = situations.commit_in_new_term(raft, new, third)
        raft.only(replication(new, old, third))
    _check_follows(raft, old, new, append.term)


def test_candidate_follows_leader(raft: TestRaft) -> None:
    """A candidate that hears from the leader of its term, or of a later one, becomes a follower (3.4)."""
    # With pre-vote, the steps below stay in one term. Without it, the winner is ahead.
    if not (raft.has_pre_vote or raft.has_ranked_terms):
        _check_follows_in_own_term(raft)
        raft.settle()

    third, candidate, winner = raft.nodes
    raft.stand(*raft.nodes)
    raft.intercept(f"source {candidate} MsgVote", f"pause {candidate}")  # or its next timeout ends its candidacy
    raft.only(pre_votes(candidate, third))
    raft.expect(f"source {candidate} MsgVote")
    with raft.paused(candidate):
        term = raft.elect(winner, third, also=[replication(winner, candidate, third)])
    _check_follows(raft, candidate, winner, term)


def _check_follows_in_own_term(raft: TestRaft) -> None:
    """Let a node campaign in a term that another one has won, and check that the winner ends its candidacy."""
    third, candidate, winner = raft.nodes
    term = choose_later_term(raft, behind=candidate)
    with raft.paused(candidate):
        elect_in_term(raft, winner, third, term, replication(winner, third))
        raft.only(replication(winner, third))  # also responses without a term, or the winner may step down
    own = raft.expect(f"source {candidate} MsgVote term = {term}")
    raft.only(replication(winner, candidate, third))

    shortest_s, longest_s = raft.traits.election_timeout_s
    again = raft.sent(f"source {candidate} MsgVote term > {term}", after=own, within_s=longest_s + raft.quiet_s)
    responses = raft.peek(f"{candidate}->{winner} {FOLLOWS} term <= {term}", after=raft.step_ns)
    raft.need(responses, f"{candidate} did not respond to {winner} in term {term}")
    if again is None:
        return

    # Its timer may have expired as the last message arrived, but the one before must have reset it.
    since_ns = again.time_ns - int(situations.SURE_SHARE * shortest_s * situations.NS_PER_S)
    recent = raft.peek(f"{winner}->{candidate} {LEADS} term = {term}", delivered, after=since_ns)
    answers = [response for response in responses if recent and recent[0].id < response.id < again.id]
    is_certain = len(answers) > 1 and answers[-1].time_ns - answers[0].time_ns > _RACE_NS
    raft.need(is_certain, f"{candidate} left term {term} before it had heard enough of {winner}")
    raft.broken(
        f"{candidate} stayed a candidate although it responded to the leader of its term", own, answers[0], again
    )


def _check_follows(raft: TestRaft, node: str, leader: str, term: int) -> None:
    """Check that a node responds to the leader of a term at once, and acknowledges a new entry."""
    requests = f"{leader}->{node} {LEADS}"
    responses = f"{node}->{leader} {FOLLOWS}"
    first = raft.expect(requests, delivered)
    raft.sent(responses, within_s=raft.patience_s)

    # A node that was only slow responds to all messages in the end.
    def count_ignored() -> int:
        return len(raft.peek(requests, delivered, after=raft.step_ns)) - len(raft.peek(responses, after=raft.step_ns))

    own = raft.peek(f"source {node} ({ASKS} or {LEADS})", after=first)
    if own and not raft.within(lambda: count_ignored() < _IGNORED_MESSAGES, raft.patience_s):
        raft.need(raft.newest_term() == term, f"the term of {leader} ended too early")
        heard_before = [
            request for request in raft.peek(requests, delivered, after=raft.step_ns) if request.id < own[-1].id
        ]
        if len(heard_before) >= _IGNORED_MESSAGES:
            raft.broken(f"{node} ignored {count_ignored()} messages from the leader of term {term}", first, own[-1])

    write = raft.propose(leader)
    ack = raft.expect(f"{node}->{leader} MsgAppResp index >= {write.index}", accepted)
    raft.kept(f"{node} followed {leader} in term {write.append.term}", first, ack)


def test_old_leader_refused(raft: TestRaft) -> None:
    """A node accepts no append and no heartbeat from the leader of an earlier term (figure 2, AppendEntries 1)."""
    leader, ahead, third = raft.nodes
    stood = situations.outrun_leader(raft, ahead, third)

    raft.only(replication(leader, third), f"{leader}->{ahead} {LEADS}")
    write = raft.propose(leader)
    append = raft.expect(
        f"{leader}->{ahead} MsgApp", lambda append: append.delivered and append.last_index >= write.index
    )

    acceptances = f"{ahead}->{leader} (MsgHeartbeatResp or MsgAppResp index >= {write.index})"
    if ack := raft.sent(acceptances, accepted, after=append, within_s=raft.quiet_s):
        raft.broken(f"{ahead}, in term {stood.term}, followed the leader of term {raft.term}", stood, append, ack)
    raft.need(append.index <= stood.index, "the append does not follow the node's last entry")

    (end,) = raft.stand(ahead)
    if end.index >= write.index:
        raft.broken(f"{ahead}, in term {stood.term}, stored an entry from the leader of term {raft.term}", append, end)
    raft.kept(f"{ahead}, in term {stood.term}, refused entry {write.index} from term {raft.term}", stood, append, end)


def test_old_candidate_refused(raft: TestRaft) -> None:
    """A node grants no vote to a request of an earlier term (figure 2, RequestVote 1)."""
    situations.require_late_delivery(raft)
    voter, candidate, behind = raft.nodes
    raft.only(raft.heartbeats(voter), replication(voter, candidate))
    raft.write(voter)
    raft.stand(*raft.nodes)

    is_certain = not raft.traits.refuses_silently  # a silent node may have stalled, and not handled the later term
    for _ in range(_MAX_ROUNDS):
        later = _deliver_old_request(raft, voter, candidate, behind)
        released_ns = raft.now()
        # It is harmless to repeat the vote of the later term.
        repeats = f" term < {later.term}" if later.source == candidate else ""
        if vote := raft.sent(f"{voter}->{candidate} MsgVoteResp{repeats}", accepted, within_s=raft.quiet_s):
            if is_certain:
                raft.broken(f"{voter}, in term {later.term}, granted a request of an earlier term", later, vote)
            is_certain = True
            continue
        refusal = raft.sent(f"{voter}->{candidate} MsgVoteResp")
        if raft.has_calls and not raft.traits.refuses_silently:  # a server may discard a call whose caller has given up
            raft.need(refusal, f"{voter} did not respond to the late request")

        own = raft.sent(f"source {voter} MsgVote term >= {later.term}", after=0)
        if own is None or own.time_ns > (refusal.time_ns if refusal else released_ns):
            raft.kept(f"{voter}, in term {later.term}, did not grant a request of an earlier term", later, refusal)
            return
    raise NotSetUp(f"{voter} had voted for itself whenever the late request arrived")


def _deliver_old_request(raft: TestRaft, voter: str, candidate: str, behind: str) -> Message:
    """Let a candidate's request arrive after one of a later term, and return the latter."""
    late = raft.hold(f"{candidate}->{voter} MsgVote", 1)
    raft.only(pre_votes(candidate, behind))
    raft.wait_held(late)
    old_term = raft.newest_term(candidate)

    # Only the term may be a reason to refuse. So the voter learns a later one from a node whose log it refuses. With
    # pre-vote that node cannot campaign, and the voter votes for the same candidate instead.
    # So it does with ranked terms, which a voter adopts only with its vote.
    herald = candidate if raft.has_pre_vote or raft.has_ranked_terms else behind
    raft.get_ahead(herald, *(node for node in (voter, candidate) if node != herald))
    news = f"{herald}->{voter} MsgVote term > {old_term}"
    raft.only(pre_votes(candidate, behind), news)
    later = raft.expect(news, delivered)
    if raft.traits.refuses_silently:  # it must handle the request, but its timer must not expire
        time.sleep(raft.traits.election_timeout_s[0] / 4)
    else:
        await_response(raft, later)
    raft.only()
    raft.release(late)
    return later


def test_old_vote_not_counted(raft: TestRaft) -> None:
    """A candidate counts only the votes of its current term (3.3, 3.4)."""
    situations.require_late_delivery(raft)
    third, candidate, voter = raft.nodes
    situations.stand_in_one_term(raft)
    late = raft.hold(f"{voter}->{candidate} MsgVoteResp")
    ballot = ask_free_voter(raft, candidate, voter, third)
    raft.need(ballot.granted, f"{voter} refused its vote")

    raft.only(pre_votes(candidate, third))
    raft.catch_up()
    last_asked = raft.peek(f"{candidate}->{voter} MsgVote", delivered)[-1]
    again = raft.expect(f"source {candidate} MsgVote term > {last_asked.term}")
    raft.release(late)

    if leads := situations.find_victory(raft, candidate, again.term):
        raft.broken(
            f"{candidate} won term {leads.term} by a vote of term {ballot.request.term}", ballot.response, leads
        )
    raft.require_awaited(f"{voter}->{candidate} MsgVoteResp")
    raft.kept(
        f"{candidate}, in term {again.term}, ignored a vote of term {ballot.request.term}", ballot.response, again
    )
