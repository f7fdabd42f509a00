"""Brings requests for votes to a voter that no outer guard keeps from deciding.

Pre-vote, a known leader and the voter's own candidacy all make a node refuse, which would hide a wrong decision.
"""

from __future__ import annotations

import time
from dataclasses import dataclass

from raftmon.driver.testing.fixtures.message_log import Message
from raftmon.driver.testing.outcomes import not_applicable
from raftmon.driver.testing.scripts.raft.situations import replicate_to, stand_in_one_term
from raftmon.driver.testing.steering.conditions import (
    ASKS,
    FOLLOWS,
    LEADS,
    delivered,
    pre_votes,
    votes,
)
from raftmon.driver.testing.steering.fixture import TestRaft

_TERMS_AHEAD = 4
_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Ballot:
    """A request for a vote that arrived, and the response. That is None if the system refuses silently."""

    request: Message
    response: Message | None
    arrived_ns: int

    @property
    def granted(self) -> bool:
        """Whether the voter granted the vote."""
        return self.response is not None and not self.response.reject


def await_response(raft: TestRaft, request: Message, released_ns: int = 0) -> Ballot:
    """Wait for the voter's response to a request that has arrived, or that was held until ``released_ns``."""
    arrived_ns = released_ns or request.time_ns
    responses = f"{request.target}->{request.source} {request.kind}Resp"
    if raft.codec.instead_of is not None and not raft.has_pre_vote:
        # A voter that was paused first refuses what it got instead of the dropped requests.
        responses += f" and (not reject or term >= {request.term})"
    if raft.traits.refuses_silently:
        return Ballot(request, raft.sent(responses, after=arrived_ns, within_s=raft.quiet_s), arrived_ns)
    return Ballot(request, raft.expect(responses, after=arrived_ns), arrived_ns)


def _list_earlier_requests(raft: TestRaft, ballot: Ballot) -> list[Message]:
    return raft.peek(f"source {ballot.request.target} {ASKS}", lambda own: own.time_ns < ballot.arrived_ns)


def _had_left_term(raft: TestRaft, ballot: Ballot) -> bool:
    if ballot.response is not None:
        return ballot.response.term > ballot.request.term
    return any(own.kind == "MsgVote" and own.term > ballot.request.term for own in _list_earlier_requests(raft, ballot))


def check_refused(raft: TestRaft, ballot: Ballot, voter: str, *evidence: Message | None) -> None:
    """Check that a node that has voted in a term refuses a second vote. ``voter`` describes it, with its first vote."""
    request = ballot.request
    if ballot.granted:
        raft.broken(f"{voter}, and then voted for {request.source}", *evidence, request, ballot.response)

    # A later term or a better log would be other reasons to refuse.
    raft.need(not _had_left_term(raft, ballot), f"{request.target} had left term {request.term} when it was asked")
    for own in _list_earlier_requests(raft, ballot)[-1:]:
        is_current = (request.log_term, request.index) >= (own.log_term, own.index)
        raft.need(is_current, f"{request.target} had a better log than {request.source}")
    raft.kept(f"{voter}, and then refused {request.source}", *evidence, request, ballot.response)


def ask_free_voter(raft: TestRaft, candidate: str, voter: str, *others: str, answered: bool = False) -> Ballot:
    """Let a candidate ask a voter that has not voted in its term. Only if ``answered``, the response arrives.

    No node may hear a leader. ``others`` grant the pre-votes, so their logs must not be better than the candidate's.
    """
    requests = f"{candidate}->{voter} MsgVote"
    responses = [f"{voter}->{candidate} MsgVoteResp"] if answered else []
    for _ in range(_ATTEMPTS):
        raft.get_ahead(candidate, voter)
        raft.only(pre_votes(candidate, *others), requests, *responses)
        request = raft.expect(requests, delivered)
        ballot = await_response(raft, request)

        own_candidacy = raft.sent(f"source {voter} MsgVote term = {request.term}", after=0)
        if ballot.granted or not (own_candidacy or _had_left_term(raft, ballot)):
            break
    else:
        raft.need(False, f"{voter} was a candidate, or in a later term, whenever {candidate} asked it")
    return ballot


def _require_shared_terms(raft: TestRaft) -> None:
    if raft.has_ranked_terms:
        not_applicable("a term includes its candidate's id, so two candidates never share a term")


def choose_later_term(raft: TestRaft, behind: str) -> int:
    """Commit a write that the follower ``behind`` lacks, and let all nodes campaign.

    Return a term that a node which is paused now does not reach soon after it resumes.
    """
    _require_shared_terms(raft)
    (other,) = set(raft.nodes) - {raft.leader, behind}
    replicate_to(raft, other)
    raft.stand(*raft.nodes)
    return raft.newest_term() + _TERMS_AHEAD


def announcements(raft: TestRaft, leader: str, behind: str) -> str:
    """Return the condition for messages that make the node ``behind`` follow, and add nothing to its log.

    With an entry of the new term, it would refuse every request of that term for the candidate's log.
    """
    # A server may have appended entries of its own since ``raft.index``.
    end = max([raft.index, *(request.index for request in raft.peek(f"source {behind} {ASKS}"))])
    refused = f"{leader}->{behind} (MsgHeartbeat or MsgApp index > {end})"
    return f"({refused} or {behind}->{leader} {FOLLOWS})" if raft.traits.check_quorum else refused


def elect_in_term(raft: TestRaft, winner: str, voter: str, term: int, also: str) -> None:
    """Without pre-vote, let a node campaign alone until it reaches ``term``, and win that term by one vote."""
    raft.only(f"{votes(winner, voter)} term = {term}", f"{also} term = {term}")
    with raft.paused(voter):
        raft.await_term(winner, term - 1, may_exceed=False)
    raft.expect(f"source {winner} {LEADS} term = {term}")


def release_request(raft: TestRaft, hold: str, requests: str) -> Ballot:
    """Let a held request for a vote arrive, and wait for the response."""
    released_ns = raft.now()
    raft.release(hold)
    return await_response(raft, raft.expect(requests, after=0), released_ns)


class Rivals:
    """Candidates of one ``term``, whose requests reach a voter one by one. The voter is in an earlier term.

    The requests are held. If the protocol lets no message arrive late, the candidates themselves are kept back.
    So they are if the voter ``restarts``, and a held call would end with its connection.
    """

    def __init__(self, raft: TestRaft, voter: str, *candidates: str, restarts: bool = False) -> None:
        _require_shared_terms(raft)
        can_hold = not raft.codec.in_order and not (restarts and raft.has_calls)
        self._raft = raft
        self._voter = voter
        self._holds: dict[str, str] = {}
        self._pauses: dict[str, str] = {}
        self._refusals: dict[str, str] = {}
        self._restarted: set[str] = set()

        stand_in_one_term(raft)
        if raft.has_pre_vote:
            self.term = raft.newest_term() + 1
            if can_hold:
                self._hold_requests(candidates)
            return

        if raft.needs_greeting and not can_hold:
            self._outrun_listening_voter(candidates)
            return

        with raft.paused(voter):
            self.term = raft.newest_term() + _TERMS_AHEAD
            if not can_hold:
                self._pause_before_term(candidates)
            elif raft.has_calls:
                # A caller that dials again needs the voter's handshake, so the voter resumes one term earlier.
                self._add_holds(candidates)
                raft.expect(f"source {','.join(candidates)} MsgVote term >= {self.term - 1}")
            else:
                self._hold_requests(candidates)
        for hold in self._holds.values():
            raft.wait_held(hold)

    def _request(self, candidate: str) -> str:
        return f"{candidate}->{self._voter} MsgVote term = {self.term}"

    def _add_holds(self, candidates: tuple[str, ...]) -> None:
        self._holds = {candidate: self._raft.hold(self._request(candidate), 1) for candidate in candidates}

    def _hold_requests(self, candidates: tuple[str, ...]) -> None:
        raft = self._raft
        self._add_holds(candidates)
        raft.only(*(f"{pre_votes(candidate, self._voter)} term <= {self.term}" for candidate in candidates))
        for hold in self._holds.values():
            raft.wait_held(hold)
        raft.only()

    def _outrun_listening_voter(self, candidates: tuple[str, ...]) -> None:
        """Pause the candidates before the term while the voter runs, because only its greeting reveals their terms."""
        raft = self._raft
        for candidate in candidates:
            raft.get_ahead(candidate, self._voter, terms=2 * _TERMS_AHEAD)

        self._refusals = dict(zip(candidates, raft.refuse_connections(*candidates), strict=True))
        self.term = raft.newest_term() + _TERMS_AHEAD
        self._pause_before_term(candidates)

    def _pause_before_term(self, candidates: tuple[str, ...]) -> None:
        raft = self._raft
        for candidate in candidates:
            requests = f"source {candidate} MsgVote term = {self.term - 1}"
            self._pauses[candidate] = raft.intercept(requests, f"pause {candidate}")
        for candidate in candidates:
            raft.expect(f"source {candidate} MsgVote term = {self.term - 1}")

    def ask(self, candidate: str, *also: str) -> Ballot:
        """Let a candidate's request arrive. Besides it, only what ``also`` allows arrives."""
        raft = self._raft
        request = self._request(candidate)
        if not self._holds:
            raft.only(request, pre_votes(candidate, self._voter), *also)
            self._accept_connections(candidate)
            raft.cluster.resume(candidate)
            if candidate in self._restarted and raft.expect(f"source {candidate} MsgVote").term < self.term:
                self._give_head_start(candidate)
            return await_response(raft, raft.expect(request, delivered))

        if also:
            raft.only(*also)
        return release_request(raft, self._holds[candidate], request)

    def _accept_connections(self, candidate: str) -> None:
        """Let the voter dial a candidate. With one-way messages, its response needs a connection of its own."""
        if refusal := self._refusals.pop(candidate, None):
            self._raft.monitor.remove(refusal)

    def _give_head_start(self, candidate: str) -> None:
        """Let a candidate's timer expire and restart the voter, so that it is asked before its own timer expires."""
        raft = self._raft
        raft.cluster.pause(self._voter)
        raft.cluster.pause(candidate)
        time.sleep(raft.traits.election_timeout_s[1])

        raft.crash(self._voter)
        raft.wait_started(self._voter)
        raft.cluster.resume(candidate)

    def forget_connections(self, candidate: str) -> None:
        """Restart a paused candidate, which would otherwise send its only request on a connection that is dead."""
        raft = self._raft
        if not self._holds and not raft.has_pre_vote:
            # It may not have stored the term in which it was paused, and then campaigns in that term again.
            raft.monitor.remove(self._pauses[candidate])
            # A restarted voter may dial at once. After a refusal it would back off, and could not respond in time.
            self._accept_connections(candidate)
            self._restarted.add(candidate)
            raft.crash(candidate)
            raft.wait_started(candidate)
            raft.cluster.pause(candidate)
            # Its timer expires meanwhile, so it asks as soon as it resumes.
            time.sleep(raft.traits.election_timeout_s[1])
