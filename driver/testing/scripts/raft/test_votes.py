"""Votes (3.4, 3.6.1): one per term, only for a log that is up to date, and a majority makes a leader."""

from __future__ import annotations

import pytest

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.progress.elections import Elections
from raftmon.driver.testing.progress.period import QuorumPeriod
from raftmon.driver.testing.scripts.raft import situations
from raftmon.driver.testing.scripts.raft.ballots import (
    Ballot,
    Rivals,
    announcements,
    ask_free_voter,
    await_response,
    check_refused,
    choose_later_term,
    elect_in_term,
    release_request,
)
from raftmon.driver.testing.steering.conditions import (
    FOLLOWS,
    LEADS,
    accepted,
    delivered,
    pre_votes,
    replication,
    votes,
)
from raftmon.driver.testing.steering.fixture import TestRaft
from raftmon.driver.testing.steering.network import ANY

pytestmark = pytest.mark.cluster(nodes=3, thorough=True)

_ORPHANS = 5  # more than a new leader appends with its first write
_REFUSALS = 3


def test_one_vote(raft: TestRaft) -> None:
    """A node votes for at most one candidate in a term (3.4)."""
    voter, first, second = raft.nodes
    rivals = Rivals(raft, voter, first, second)
    vote = rivals.ask(first)
    raft.need(vote.granted, f"{voter} refused the first candidate")
    check_refused(raft, rivals.ask(second), f"{voter} voted for {first} in term {rivals.term}", vote.response)


def test_candidate_votes_for_itself(raft: TestRaft) -> None:
    """A candidate has voted for itself, so it refuses the other candidates of its term (3.4)."""
    third, voter, rival = raft.nodes
    rivals = Rivals(raft, voter, rival)
    raft.only(f"{pre_votes(voter, third)} term <= {rivals.term}")
    own = raft.expect(f"source {voter} MsgVote term = {rivals.term}")
    check_refused(raft, rivals.ask(rival), f"{voter} became a candidate of term {rivals.term}", own)


def test_vote_outlasts_leader(raft: TestRaft) -> None:
    """A node keeps its vote for the whole term, even when it becomes a follower again (figure 2, votedFor)."""
    _require_follower_to_decide(raft)
    winner, voter, rival = raft.nodes
    ask = _ask_former_follower if raft.has_pre_vote else _ask_follower
    follows, ballot = ask(raft, voter, winner, rival)
    check_refused(raft, ballot, f"{voter} elected and followed {winner} in term {ballot.request.term}", follows)


def _require_follower_to_decide(raft: TestRaft) -> None:
    situations.require_late_delivery(raft)
    if raft.traits.leader_stickiness and not raft.has_pre_vote:
        not_applicable("a follower ignores requests for votes until it leaves its leader's term")


def _put_leader_ahead(raft: TestRaft) -> None:
    """Give the leader an entry that no follower gets, so that they refuse the first appends of its next term."""
    raft.only(raft.heartbeats(raft.leader))
    raft.propose(raft.leader)


def _lose_leader(raft: TestRaft, voter: str, term: int) -> None:
    """Let a follower campaign. Only its vote may keep it from granting a request of this term."""
    (end,) = raft.stand(voter)
    raft.need(end.log_term < term, f"{voter} got an entry of term {term}, so it would refuse a vote for its log")


def _ask_former_follower(raft: TestRaft, voter: str, winner: str, rival: str) -> tuple[Message, Ballot]:
    """With pre-vote, the voter can lose its leader twice and stay in the term."""
    begins_with_entry = raft.expect(f"source {winner} {LEADS} term = {raft.term}", after=0).last_index > 0
    if begins_with_entry:  # all its heartbeats may then carry that entry
        _put_leader_ahead(raft)
    rivals = Rivals(raft, voter, rival)
    raft.need(raft.elect(winner, voter) == rivals.term, f"{winner} won a later term")

    with raft.paused(winner):
        raft.stand(voter)
        raft.only(announcements(raft, winner, voter))
    follows = raft.expect(f"{voter}->{winner} {FOLLOWS}")
    _lose_leader(raft, voter, rivals.term)
    return follows, rivals.ask(rival)


def _ask_follower(raft: TestRaft, voter: str, winner: str, rival: str) -> tuple[Message, Ballot]:
    """Without pre-vote, the voter stays in the term only while it hears its leader."""
    term = choose_later_term(raft, behind=voter)
    requests = f"{rival}->{voter} MsgVote term = {term}"
    late = raft.hold(requests, 1)

    # The winner gets no responses, and may soon give up. So the request is ready before it wins, or nearly:
    # a held call would time out.
    with raft.paused(winner, voter):
        raft.await_term(rival, term - 2 if raft.has_calls else term, may_exceed=False)
    with raft.paused(rival):
        elect_in_term(raft, winner, voter, term, announcements(raft, winner, voter))
        follows = raft.expect(f"{voter}->{winner} {FOLLOWS}")
    raft.wait_held(late)
    return follows, release_request(raft, late, requests)


def test_own_vote_outlasts_candidacy(raft: TestRaft) -> None:
    """A candidate that becomes a follower in its term has still voted for itself (figure 2, votedFor)."""
    _require_follower_to_decide(raft)
    winner, voter, third = raft.nodes if raft.has_pre_vote else reversed(raft.nodes)
    lose = _lose_as_first_candidate if raft.has_pre_vote else _lose_as_late_candidate
    own, late = lose(raft, voter, winner, third)
    term = own.term
    follows = raft.expect(f"{voter}->{winner} {FOLLOWS}")
    if raft.has_pre_vote:
        _lose_leader(raft, voter, term)

    ballot = release_request(raft, late, f"{winner}->{voter} MsgVote term = {term}")
    check_refused(raft, ballot, f"{voter} voted for itself in term {term}, gave up its candidacy", own, follows)


def _lose_as_first_candidate(raft: TestRaft, loser: str, winner: str, third: str) -> tuple[Message, str]:
    """With pre-vote, let a candidate hear the winner of its term. Return its request, and the hold of the winner's."""
    _put_leader_ahead(raft)
    situations.stand_in_one_term(raft)
    term = raft.newest_term() + 1
    late = raft.hold(f"{winner}->{loser} MsgVote term = {term}", 1)

    # The winner's timer may expire meanwhile, so that it wins before the loser starts another election.
    with raft.paused(winner):
        raft.only(f"{pre_votes(loser, third)} term <= {term}")
        own = raft.expect(f"source {loser} MsgVote term = {term}")
        leads = (raft.heartbeats(winner, third), announcements(raft, winner, loser))
        raft.only(pre_votes(winner, third), votes(winner, third), *leads)
    raft.need(raft.expect(f"source {winner} {LEADS}").term == term, f"{winner} won a later term")
    return own, late


def _lose_as_late_candidate(raft: TestRaft, loser: str, winner: str, third: str) -> tuple[Message, str]:
    """The same without pre-vote. A candidate soon leaves its term, so the winner is elected before it campaigns."""
    term = choose_later_term(raft, behind=loser)
    with raft.paused(loser):
        late = raft.hold(f"{winner}->{loser} MsgVote term = {term}", 1)
        elect_in_term(raft, winner, third, term, replication(winner, third))
        raft.only(replication(winner, third))  # responses may have no term, and the winner may resign without them

    own = raft.expect(f"source {loser} MsgVote term = {term}")
    raft.only(replication(winner, third), announcements(raft, winner, loser))
    return own, late


def test_no_vote_for_shorter_log(raft: TestRaft) -> None:
    """A node refuses a candidate whose log ends in the same term as its own, but is shorter (3.6.1)."""
    orphans = situations.leave_orphans(raft, in_one_term=True)
    voter, candidate, third = raft.nodes
    ballot = ask_free_voter(raft, candidate, voter, third)
    situations.need_orphans(raft, orphans)
    _check_log_refused(raft, ballot, f"whose log lacks its entry {orphans.last}", orphans.writes[0].append)


def test_no_pre_vote_for_shorter_log(raft: TestRaft) -> None:
    """A node grants a pre-vote only to a candidate whose log is up to date (4.2.3, 9.6)."""
    situations.require_pre_vote(raft)
    orphans = situations.leave_orphans(raft, in_one_term=True)
    own, *others = raft.stand(*raft.nodes)
    voter = own.source
    candidate = max(others, key=lambda request: request.term).source  # one of them may have ended the leader's term
    raft.only(f"{candidate}->{voter} MsgPreVote")
    request = raft.expect(f"{candidate}->{voter} MsgPreVote", delivered)
    raft.need(request.term >= own.term, f"{voter} was in a later term than {candidate}")
    ballot = await_response(raft, request)
    situations.need_orphans(raft, orphans)
    _check_log_refused(raft, ballot, f"whose log lacks its entry {orphans.last}", own)


def _check_log_refused(raft: TestRaft, ballot: Ballot, log: str, evidence: Message) -> None:
    request = ballot.request
    if ballot.granted:
        verb = "voted for" if request.kind == "MsgVote" else "granted a pre-vote to"
        raft.broken(f"{request.target} {verb} {request.source}, {log}", evidence, request, ballot.response)
    raft.kept(f"{request.target} refused {request.source}, {log}", request, ballot.response)


def test_no_vote_for_longer_older_log(raft: TestRaft) -> None:
    """A node refuses a candidate whose log ends in an earlier term than its own, however long it is (3.6.1)."""
    end = _diverge(raft)
    longer, newer, third = raft.nodes
    ballot = ask_free_voter(raft, longer, newer, third)
    log = f"whose longer log ends in term {raft.term}, before its own term {end.log_term}"
    _check_log_refused(raft, ballot, log, end)


def test_vote_for_shorter_newer_log(raft: TestRaft) -> None:
    """A node that has not voted grants its vote to a log that ends in a later term, however short it is (3.6.1)."""
    end = _diverge(raft)
    longer, newer, third = raft.nodes

    logs = f"{newer}, whose shorter log ends in the later term {end.log_term}"
    for _ in range(_REFUSALS):
        ballot = ask_free_voter(raft, newer, longer, third)
        if ballot.granted:
            raft.kept(f"{longer} voted for {logs}", ballot.request, ballot.response)
            return
    raft.broken(f"{longer} refused {logs}, {_REFUSALS} times", ballot.request, ballot.response)


def _diverge(raft: TestRaft) -> Message:
    """Give the first node a longer log, and the second one a later last term. Return the second one's request."""
    situations.require_concurrent_writes(raft)
    orphans = situations.leave_orphans(raft, _ORPHANS, in_one_term=True)
    _, newer, third = raft.nodes

    raft.elect(newer, third)
    if not raft.sent(f"source {newer} MsgApp entries > 0", within_s=raft.quiet_s / 2):
        raft.propose(newer)  # this system begins a term without an entry
    end, _ = situations.stand_in_one_term(raft, newer, third)
    raft.need(end.log_term > raft.term and end.index < orphans.last, f"{newer} has no shorter log of a later term")
    situations.need_orphans(raft, orphans)
    return end


def test_request_names_last_entry(raft: TestRaft) -> None:
    """A candidate's request has the index and the term of its last entry, committed or not (figure 2, RequestVote)."""
    _, candidate, third = raft.nodes
    write, ack = situations.replicate_to(raft, candidate, is_counted=False)

    # In the second election, the candidate's previous term is no longer that of its last entry.
    raft.only(pre_votes(candidate, third))
    request = raft.expect(f"source {candidate} MsgVote term >= {raft.advance_term(write.append.term, 2)}")
    last_sent = max(append.last_index for append in raft.peek(f"target {candidate} MsgApp"))

    named = f"entry {request.index} of term {request.log_term}"
    if not write.index <= request.index <= last_sent or request.log_term != write.append.term:
        raft.broken(f"{candidate} named {named}, but has entry {write.index} of term {write.append.term}", ack, request)
    raft.kept(f"{candidate} named its uncommitted {named}", ack, request)


def test_refusal_is_no_vote(raft: TestRaft) -> None:
    """A candidate counts only the votes that were granted (3.4)."""
    if raft.traits.refuses_silently:
        not_applicable("a node that refuses a vote sends no response")
    situations.leave_orphans(raft, in_one_term=True)
    voter, candidate, third = raft.nodes
    ballot = ask_free_voter(raft, candidate, voter, third, answered=True)

    leads = situations.find_victory(raft, candidate, ballot.request.term)
    raft.need(not raft.sent(f"target {candidate} MsgVoteResp", accepted), f"{voter} voted for a shorter log")
    if leads:
        raft.broken(f"{candidate} won term {leads.term} by a refusal", ballot.response, leads)
    raft.kept(f"{candidate} did not win by the refusal of {voter}", ballot.request, ballot.response)


def test_pre_vote_is_no_vote(raft: TestRaft) -> None:
    """A candidate does not count a pre-vote that arrives during its election (9.6)."""
    situations.require_pre_vote(raft)
    third, candidate, voter = raft.nodes
    situations.stand_in_one_term(raft)

    delay_s = raft.traits.election_timeout_s[0] / 2
    late = f"{voter}->{candidate} MsgPreVoteResp"
    raft.intercept(late, f"delay {1000 * delay_s:.0f}ms")
    raft.only(pre_votes(candidate, voter, third))
    grant = raft.expect(late, accepted)
    request = raft.expect(f"source {candidate} MsgVote")
    arrival_ns = grant.time_ns + delay_s * situations.NS_PER_S
    raft.need(request.time_ns < arrival_ns, "the pre-vote arrived before the election")

    if leads := situations.find_victory(raft, candidate, request.term):
        raft.broken(f"{candidate} won term {leads.term} by a pre-vote", request, grant, leads)
    raft.require_awaited(late)
    raft.kept(f"{candidate} did not win term {request.term} by a late pre-vote", request, grant)


def test_pre_vote_of_lagging_voter_counts(raft: TestRaft) -> None:
    """A majority of pre-votes starts an election, even if the voter has missed the candidate's last term (9.6)."""
    situations.require_pre_vote(raft)
    _, candidate, voter = raft.nodes
    situations.stand_in_one_term(raft)
    raft.only(pre_votes(candidate, voter))
    lost = raft.expect(f"source {candidate} MsgVote")
    period = QuorumPeriod(
        nodes=frozenset(raft.nodes), began_ns=lost.time_ns, most_voters=len(raft.nodes), traits=raft.traits
    )

    def find_next_election() -> list[Message]:
        for stall in Elections(period.select(raft.peek(ANY, after=raft.step_ns)), period).find_unused_majorities():
            raft.broken(f"after {voter} had missed term {lost.term}, {stall.sentence}", *stall.evidence)
        return raft.peek(f"source {candidate} MsgVote term > {lost.term}", after=raft.step_ns)

    request = raft.until(find_next_election, f"{candidate} to start another election")[0]
    grant = raft.sent(f"{voter}->{candidate} MsgPreVoteResp", accepted, after=lost)
    if grant is None or grant.id > request.id:
        lack = "a candidate repeats its election without another pre-vote"
        situations.end_without(raft, lack, lost, request, is_declared=raft.traits.always_pre_votes)
    raft.kept(f"{candidate} counted the pre-vote of {voter}, which had missed term {lost.term}", lost, grant, request)


@pytest.mark.cluster(nodes=4)
def test_leader_needs_majority(raft: TestRaft) -> None:
    """A candidate needs the votes of more than half of the nodes, all in one term. Each node counts once (3.4)."""
    situations.require_all_vote(raft)
    third, candidate, *voters = raft.nodes
    situations.stand_in_one_term(raft)

    grants = []
    for voter in voters:  # the second vote is a majority for a candidate that remembers the first
        raft.get_ahead(candidate, voter)
        later = f"term > {raft.newest_term(candidate)}"
        responses = f"{voter}->{candidate} MsgVoteResp"
        if "duplicate" not in raft.codec.refuses:
            raft.intercept(responses, "duplicate 2")
        raft.only(pre_votes(candidate, third, *voters), f"{candidate}->{voter} MsgVote {later}", responses)
        grants.append(raft.expect(responses, accepted))

        if leads := situations.find_victory(raft, candidate, grants[-1].term):
            raft.broken(f"{candidate} won term {leads.term} with the votes of 2 of 4 nodes", *grants, leads)
        raft.only()
    raft.kept(f"{candidate} did not win with the votes of 2 of 4 nodes, in two terms", *grants)
